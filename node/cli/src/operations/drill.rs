//! `relais drill`: injects faults into a running cluster while clients submit jobs, and reports what the clients saw.
//!
//! ```text
//!   clients ──jobs with idempotency keys──► all nodes in turn      their observations ─► report
//!   injector ──POST /v1/nodes/NODE:drill──► one node ─► waits until the cluster is healthy again
//! ```
//!
//! The drill fails if a job was lost or duplicated, or if submits were not possible for too long. The cluster must
//! allow drills. The `noop` jobs have a label of their own and are not deleted, so that the result can be checked.

mod clients;
mod faults;
mod report;

use crate::operations::bench::set_retention;
use crate::shared::args::{self, ClientOptions};
use crate::shared::failure::Failure;
use crate::shared::output::humanize::plural;
use crate::shared::peers::Peers;
use clients::LoadClients;
use faults::FaultInjector;
use relais_client::{Client, Request, types};
use report::Report;
use std::time::Duration;

/// The fault to inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum FaultKind {
    /// Kill the dispatcher's process, as `kill -9` would, and then restart it
    Kill,
    /// Suspend the dispatcher's process, as SIGSTOP would, and then resume it
    Pause,
    /// Cut the dispatcher off from all other nodes
    Cut,
    /// Hand the dispatcher role over to another node
    Handover,
    /// Restart all nodes gracefully, one at a time
    Rolling,
}

/// Test failover by injecting faults while clients submit jobs, and report the impact
#[derive(clap::Args)]
#[command(after_help = "\
The cluster must allow drills: `relais cluster set drill=on`.

Examples:
  relais drill kill
  relais drill pause --for 10s --rounds 5 --max-gap 1s
  relais drill cut --node n2
  relais drill rolling --yes -o json")]
pub(crate) struct Drill {
    /// The fault to inject
    #[arg(value_enum)]
    kind: FaultKind,
    /// The node to inject the fault into [default: the dispatcher]
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// How long each fault lasts
    #[arg(long = "for", value_name = "DURATION", default_value = "5s", value_parser = args::duration)]
    duration: Duration,
    /// How many times to inject the fault
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
    /// The number of clients that submit jobs
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=64))]
    clients: u16,
    /// Fail the drill if job submission is unavailable for longer than this
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = args::duration)]
    max_gap: Duration,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    options: ClientOptions,
}

impl Drill {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        if self.kind == FaultKind::Rolling && self.node.is_some() {
            return Err(Failure::Usage("`rolling` restarts all nodes, so it can't be combined with --node".to_owned()));
        }
        let printer = self.options.printer();
        let client = self.options.client_without_warning()?;
        let cluster = check_cluster(&client).await?;
        if !self.yes && !printer.confirm(&format!("cluster {}: {}; continue?", cluster.id, self.description()))? {
            return Err(Failure::Usage("nothing was done; pass --yes to start without confirmation".to_owned()));
        }
        let injector = FaultInjector::new(&client, self.kind, self.node.clone(), self.duration, printer);
        let peers = Peers::of(&self.options, &client, &injector.nodes().await?).await?;
        set_retention(&client, clients::QUEUE, None).await?;
        let clients = LoadClients::start(&peers, self.clients)?;
        let faults = clients.run_during(injector.run(self.rounds)).await;
        let observations = clients.finish().await;
        let report = Report::new(&client, faults?, observations, self.max_gap).await?;
        report.print(printer)?;
        // The jobs of a bad drill stay, so that somebody can look at them.
        if report.is_good() {
            set_retention(&client, clients::QUEUE, Some("1s")).await?;
        }
        Ok(u8::from(!report.is_good()))
    }

    /// Describes the drill for the confirmation.
    fn description(&self) -> String {
        let duration = u64::try_from(self.duration.as_millis()).unwrap_or(u64::MAX);
        let duration = relais_protocol::time::duration_text(duration);
        let target = self.node.as_deref().unwrap_or("the dispatcher");
        let times = plural(self.rounds, "time");
        match self.kind {
            FaultKind::Kill => format!("kill {target} {times}, keeping it down for {duration} each time"),
            FaultKind::Pause => format!("suspend {target} {times}, for {duration} each time"),
            FaultKind::Cut => format!("cut {target} off from the other nodes {times}, for {duration} each time"),
            FaultKind::Handover => format!("transfer the dispatcher role {times}"),
            FaultKind::Rolling => format!("restart every node {times}"),
        }
    }
}

/// Checks that the cluster allows drills and is healthy.
async fn check_cluster(client: &Client) -> Result<types::Cluster, Failure> {
    let settings: serde_json::Value = client.send(&Request::get("/v1/cluster/settings")).await?.json()?;
    let allowed = settings.get("drill").is_some_and(|on| on == "on" || on == true);
    if !allowed {
        return Err(Failure::Local(
            "this cluster does not allow drills; allow them with `relais cluster set drill=on`".to_owned(),
        ));
    }
    let cluster: types::Cluster = client.send(&Request::get("/v1/cluster")).await?.json()?;
    if cluster.status != "running" {
        let reason = &cluster.reason;
        return Err(Failure::Local(format!(
            "the cluster is `{}` ({reason}), but a drill requires a healthy cluster; see `relais cluster status`",
            cluster.status
        )));
    }
    Ok(cluster)
}
