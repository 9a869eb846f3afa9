//! `relais bench`: measures how fast a running cluster accepts and finishes jobs, as seen from this machine. To compare
//! Relais with other systems, use the benchmark in the source tree.
//!
//! ```text
//!   clients ──noop jobs──► all nodes in turn      in batches, one per request, one at a time
//!   queue `relais-bench`, one label per run       acknowledged jobs ─► compared with the stored ones
//! ```
//!
//! The jobs are in a queue of their own with the lowest weight, and are deleted a minute after they end. The command
//! cancels its remaining jobs when it ends, also after Ctrl-C or SIGTERM. Only one can run at a time.

mod clients;
mod report;

use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use crate::shared::output::Printer;
use crate::shared::output::progress::Progress;
use crate::shared::peers::Peers;
use crate::shared::signals::StopSignals;
use clients::LoadClients;
use relais_client::{Client, Request, types};
use report::{Measurements, Report};
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const QUEUE: &str = "relais-bench";
/// The time after which ended jobs in the queue are deleted.
const RETENTION: &str = "1m";
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// If no job ends for this long, the benchmark fails.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Benchmark a running cluster with no-op jobs
#[derive(clap::Args)]
#[command(after_help = "\
The results include network latency between this machine and the nodes. The jobs run in a dedicated
queue, and each job briefly uses a slot.

Examples:
  relais bench
  relais bench --jobs 100000 --clients 8
  relais bench --jobs 1000 -o json")]
pub(crate) struct Bench {
    /// The number of jobs to submit in batches. The benchmark also submits a tenth as many jobs individually
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(10..=1_000_000))]
    jobs: u32,
    /// The number of jobs per batch
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    batch: u32,
    /// The number of jobs to run one at a time, each after the previous one finishes
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    one_at_a_time: u32,
    /// The number of concurrent clients
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=64))]
    clients: u16,
    #[command(flatten)]
    options: ClientOptions,
}

impl Bench {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let (printer, client) = (self.options.printer(), self.options.client()?);
        let before = running_cluster(&client).await?;
        if unfinished_jobs(&client).await? > 0 {
            return Err(Failure::Local(format!(
                "another benchmark is using queue {QUEUE}; wait for it to finish, or stop it with `relais cancel --queue {QUEUE}`"
            )));
        }
        let mut signals = StopSignals::listen()?;
        set_retention(&client, QUEUE, None).await?;
        let peers = Peers::of(&self.options, &client, &online_nodes(&client).await?).await?;
        let clients = LoadClients::new(&peers, self.options.retry_for, self.clients)?;
        let measurements = tokio::select! {
            measurements = self.measure(printer, &client, &clients) => measurements,
            () = signals.recv() => Err(Failure::Local("interrupted; the remaining jobs were cancelled".to_owned())),
        };
        let cancelled = cancel_remaining(&client, clients.label()).await;
        let report = match measurements {
            Ok(measurements) => Report::new(&client, &clients, measurements, before).await,
            Err(failure) => Err(failure),
        };
        set_retention(&client, QUEUE, Some(RETENTION)).await?;
        let (mut report, cancelled) = (report?, cancelled?);
        report.set_cancelled(cancelled);
        report.print(printer)?;
        Ok(u8::from(!report.is_good()))
    }

    async fn measure(&self, printer: Printer, client: &Client, clients: &LoadClients) -> Result<Measurements, Failure> {
        let progress = Progress::spinner(printer);
        progress.message("jobs in batches");
        let start = Instant::now();
        clients.submit_batches(self.jobs, self.batch).await?;
        let batches_submitted = start.elapsed();
        until_finished(client).await?;
        let batches_finished = start.elapsed();
        progress.message("one job per request");
        let start = Instant::now();
        let submit_latencies = clients.submit_singles(self.jobs / 10).await?;
        let singles_submitted = start.elapsed();
        until_finished(client).await?;
        progress.message("one job at a time");
        let job_latencies = clients.run_one_at_a_time(self.one_at_a_time).await?;
        Ok(Measurements {
            batched_jobs: self.jobs,
            batches_submitted,
            batches_finished,
            submit_latencies,
            singles_submitted,
            job_latencies,
        })
    }
}

/// Returns the state of the cluster.
///
/// # Errors
/// If the cluster does not run.
async fn running_cluster(client: &Client) -> Result<types::Cluster, Failure> {
    let cluster: types::Cluster = client.send(&Request::get("/v1/cluster")).await?.json()?;
    if cluster.status.starts_with("running") {
        return Ok(cluster);
    }
    let reason = &cluster.reason;
    Err(Failure::Local(format!("the cluster is `{}` ({reason}); see `relais cluster status`", cluster.status)))
}

/// Sets how long ended jobs stay in the queue; `None` means as long as in other queues. While a tool runs, none
/// may be deleted, because the report needs them.
pub(crate) async fn set_retention(client: &Client, queue: &str, age: Option<&str>) -> Result<(), Failure> {
    let body = json!({"weight": 1, "retention": {"age": age}}).to_string();
    client.send(&Request::put(format!("/v1/queues/{queue}"), body)).await?;
    Ok(())
}

/// Returns the number of jobs in the queue that have not ended.
async fn unfinished_jobs(client: &Client) -> Result<u64, Failure> {
    let queues = client.send(&Request::get("/v1/queues")).await?.rows::<types::Queue>("queues")?;
    let queue = queues.into_iter().find(|queue| queue.name == QUEUE);
    Ok(queue.map_or(0, |queue| queue.queued + queue.running + queue.scheduled + queue.retrying))
}

async fn until_finished(client: &Client) -> Result<(), Failure> {
    let (mut fewest, mut last_progress) = (u64::MAX, Instant::now());
    loop {
        let unfinished = unfinished_jobs(client).await?;
        if unfinished == 0 {
            return Ok(());
        }
        if unfinished < fewest {
            (fewest, last_progress) = (unfinished, Instant::now());
        }
        if last_progress.elapsed() > STALL_TIMEOUT {
            return Err(Failure::Local(format!(
                "{unfinished} jobs are stuck; list them with `relais jobs --queue {QUEUE}`, and run `relais explain ID` to see why"
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn online_nodes(client: &Client) -> Result<Vec<types::Node>, Failure> {
    let nodes: Vec<types::Node> = client.send(&Request::get("/v1/nodes")).await?.rows("nodes")?;
    Ok(nodes.into_iter().filter(|node| node.status == "online").collect())
}

/// Cancels the jobs of this run that have not ended. Returns their number.
async fn cancel_remaining(client: &Client, label: &str) -> Result<u64, Failure> {
    let path = format!("/v1/jobs:cancel?queue={QUEUE}&label=bench:{label}");
    let body = json!({"reason": "the benchmark finished"}).to_string();
    let result: serde_json::Value = client.send(&Request::post(path, body)).await?.json()?;
    Ok(result["changed"].as_u64().unwrap_or(0))
}
