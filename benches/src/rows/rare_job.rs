//! W14: finds and counts the oldest job of a node, by each filter that has an index. A second node with a tenth of the jobs takes
//! turns with it. The other jobs have 20 names and 4 queues, and each has a label of its own.

use crate::Failed;
use crate::cluster::{Cluster, Node};
use crate::figure::{Aim, Figure, ms, quantile};
use crate::run::{Run, print_progress};
use crate::workloads::{self, BATCH_JOBS};
use serde_json::{Value, json};
use tokio::time::Instant;

const SLOTS: u32 = 256;
/// The requests of one round, for each node.
const TURNS: usize = 21;
const FILTERS: [&str; 6] =
    ["state=cancelled", "queue=rare", "name=rare", "task=rare", "schedule=rare", "label=order:rare"];

/// Runs W14.
pub(super) fn run(run: &mut Run) -> Result<(), Failed> {
    let jobs = run.scale.queued;
    let clusters = [filled(run, jobs)?, filled(run, jobs / 10)?];

    for (verb, path) in [("find", "/v1/jobs"), ("count", "/v1/jobs:count")] {
        for filter in FILTERS {
            let [many, few] = in_turns(run, &clusters, &format!("{path}?{filter}"))?;
            let figure = Figure::new("W14", format!("{verb} {filter} among {jobs}, ms"), many);
            run.add_figure(figure.beside("among a tenth", few).aim(Aim::TimesAtMost(2.0)));
        }
    }

    let memory = workloads::memory_mb(&clusters[0])?;
    run.add_figure(Figure::new("W14", format!("memory of the node with {jobs}, MB"), memory));
    Ok(())
}

fn send(node: &Node, method: &str, path: &str, body: &Value) -> Result<(), Failed> {
    let answer = node.ask(method, path, &body.to_string())?;
    if answer.status < 300 { Ok(()) } else { Err(workloads::unexpected(&answer, path)) }
}

fn filled(run: &Run, jobs: usize) -> Result<Cluster, Failed> {
    print_progress(&format!("W14, {jobs} jobs run"));
    let cluster = Cluster::start_alone(&run.program, &run.folder, SLOTS)?;
    cluster.set(r#"{"retention_count":"100000000"}"#)?;
    let node = &cluster.nodes[0];

    let rare = json!({
        "kind": "external", "payload": {}, "queue": "rare", "name": "rare",
        "requires": {"task": "rare"}, "labels": {"order": "rare"},
    });
    send(node, "PUT", "/v1/schedules/rare", &json!({"cron": "0 0 29 2 *", "job": rare}))?;
    send(node, "POST", "/v1/schedules/rare:trigger", &json!({}))?;
    send(node, "POST", "/v1/jobs:cancel?queue=rare", &json!({}))?;

    let common = |number: usize| {
        let queue = format!("queue-{}", number % 4);
        let name = format!("shop.task_{}", number % 20);
        json!({"kind": "noop", "payload": {}, "queue": queue, "name": name, "labels": {"order": number.to_string()}})
    };
    for first in (0..jobs).step_by(BATCH_JOBS) {
        send(node, "POST", "/v1/jobs:batch", &(first..jobs.min(first + BATCH_JOBS)).map(common).collect())?;
    }
    workloads::await_count(node, jobs as u64)?;
    Ok(cluster)
}

/// Returns the median of each round, for each cluster.
fn in_turns(run: &Run, clusters: &[Cluster; 2], target: &str) -> Result<[Vec<f64>; 2], Failed> {
    let mut medians = [Vec::new(), Vec::new()];
    for _ in 0..run.scale.rounds {
        let mut times = [Vec::new(), Vec::new()];
        for _ in 0..TURNS {
            for (cluster, times) in clusters.iter().zip(&mut times) {
                times.push(find_one(&cluster.nodes[0], target)?);
            }
        }
        for (medians, times) in medians.iter_mut().zip(times) {
            medians.push(quantile(&times, 0.5));
        }
    }
    Ok(medians)
}

/// Returns the time of a request that must find exactly one job, in ms.
fn find_one(node: &Node, target: &str) -> Result<f64, Failed> {
    let start = Instant::now();
    let answer = node.ask("GET", target, "")?;
    let took = start.elapsed();

    let body = answer.json();
    let is_listed = body["jobs"].as_array().is_some_and(|jobs| jobs.len() == 1) && body["next_cursor"].is_null();
    if is_listed || body["total"] == 1 { Ok(ms(took)) } else { Err(workloads::unexpected(&answer, target)) }
}
