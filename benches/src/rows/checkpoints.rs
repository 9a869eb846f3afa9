//! W9: W2 while many other jobs run and save checkpoints.
//!
//! External workers hold those jobs, since ten thousand busy processes would measure the machine. They send the same
//! heartbeats in both kinds of rounds: with a new checkpoint each, or without.

use crate::Failed;
use crate::cluster::Node;
use crate::figure::{Aim, Figure};
use crate::open_loop::wait_until;
use crate::run::{RelaisCluster, Run, print_progress};
use crate::workloads::{self, BATCH_CONNECTIONS, BATCH_JOBS, Batches};
use serde_json::json;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::Instant;

const WORKERS: usize = 100;
/// Each job saves a checkpoint twice as often as the journal takes one.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// The journal takes a checkpoint of each job in this time. So it is the time to settle, and the least time of a round.
const CYCLE: Duration = Duration::from_secs(12);

/// Runs W9.
pub(super) fn run(run: &mut Run) -> Result<(), Failed> {
    let (ours, running) = (RelaisCluster::start(run, 1_000)?, run.scale.processes);
    let RelaisCluster { cluster, record, .. } = &ours;
    cluster.set(r#"{"retention_count":"100000000"}"#)?;
    let held =
        Batches { spec: r#"{"kind":"external","payload":{}}"#, jobs: 125, count: running / 125 / BATCH_CONNECTIONS };
    workloads::submit_batches_of(cluster, record, held)?;
    let (saves, ended, mut rates) = (&AtomicBool::new(false), &AtomicBool::new(false), [Vec::new(), Vec::new()]);
    let round = |number: usize| {
        print_progress(&format!("W9, round {}", number + 1));
        // Without, with, with, without, …: the growing record favours neither.
        saves.store(number.div_ceil(2) % 2 == 1, Relaxed);
        std::thread::sleep(CYCLE);
        let (start, before) = (Instant::now(), record.len());
        while start.elapsed() < CYCLE {
            workloads::submit_batches(cluster, record, run.scale.done_jobs / BATCH_JOBS / BATCH_CONNECTIONS)?;
            workloads::await_count(&cluster.nodes[0], (record.len() - running) as u64)?;
        }
        rates[usize::from(saves.load(Relaxed))].push((record.len() - before) as f64 / start.elapsed().as_secs_f64());
        Ok::<_, Failed>(())
    };
    std::thread::scope(|scope| {
        let nodes = cluster.nodes.iter().cycle().take(WORKERS);
        let workers: Vec<_> =
            nodes.map(|node| scope.spawn(move || work(node, running / WORKERS, saves, ended))).collect();
        let measured = (0..2 * run.scale.rounds).try_for_each(round);
        ended.store(true, Relaxed);
        workers.into_iter().try_for_each(|worker| worker.join().expect("no panic")).and(measured)
    })?;
    let [without, with] = rates;
    let figure = Figure::new("W9", format!("W2 while {running} running jobs save checkpoints, jobs/s"), with);
    run.add_figure(figure.beside("while they save none", without).aim(Aim::TimesAtLeast(0.9)));
    ours.finish(run)
}

/// Leases some jobs and sends their heartbeats until the row ends.
fn work(node: &Node, jobs: usize, saves: &AtomicBool, ended: &AtomicBool) -> Result<(), Failed> {
    let mut connection = node.connect()?;
    let mut leases = Vec::new();
    while leases.len() < jobs {
        let request = json!({"max": jobs - leases.len(), "lease": "1h", "wait": "20s"});
        let answer = workloads::call(&mut connection, "POST", "/v1/leases", &request)?;
        let more = answer.json().as_array().filter(|more| !more.is_empty()).cloned();
        leases.extend(more.ok_or_else(|| workloads::unexpected(&answer, "a request for leases"))?);
    }
    let start = Instant::now();
    for beat in (0..).take_while(|_| !ended.load(Relaxed)) {
        wait_until(start + HEARTBEAT_INTERVAL * beat as u32 / jobs as u32);
        let target = format!("/v1/leases/{}:heartbeat", leases[beat % jobs]["lease_id"].as_str().unwrap_or_default());
        let body = if saves.load(Relaxed) { json!({"checkpoint": format!("{beat:0100}")}) } else { json!({}) };
        workloads::call(&mut connection, "POST", &target, &body)?;
    }
    let job = node.read(&format!("/v1/jobs/{}", leases[0]["job"]["id"].as_str().unwrap_or_default()))?;
    if job["checkpoint"].is_null() { Err(Failed::Promise(format!("no checkpoint was stored: {job}"))) } else { Ok(()) }
}
