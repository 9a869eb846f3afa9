//! W8: three voters and many workers on one machine. Measures what a job costs the dispatcher, compared with three
//! nodes that have as many slots in all, and what the idle cluster uses. W13: whether a far larger cluster works well.

use crate::Failed;
use crate::cluster::{Node, VOTERS};
use crate::failover::{self, Fault};
use crate::figure::{Aim, Figure, quantile};
use crate::load::Load;
use crate::process;
use crate::run::{RelaisCluster, Run, print_progress};
use crate::workloads::{self, BATCH_CONNECTIONS, Batches};
use tokio::time::Instant;

/// Slots of each node in the large cluster.
const SLOTS: u32 = 4;
/// A job that runs until all others are placed.
const LONG_JOB: &str = r#"{"kind":"noop","payload":{"sleep":"2s"},"queue":"bench"}"#;

/// Runs W8.
pub(super) fn run(run: &mut Run) -> Result<(), Failed> {
    let nodes = VOTERS + run.scale.workers;
    let narrow_slots = SLOTS * u32::try_from(nodes / VOTERS).unwrap_or(1);
    let mut ours = RelaisCluster::start(run, narrow_slots)?;
    // No worker may become a voter.
    ours.cluster.set(r#"{"voters":"3"}"#)?;
    let narrow = rounds(run, &ours, "three nodes")?;
    ours.cluster.set_slots(0..VOTERS, SLOTS)?;
    print_progress(&format!("W8, {} workers join", run.scale.workers));
    let start = Instant::now();
    ours.cluster.grow(run.scale.workers, SLOTS)?;
    let joined = start.elapsed().as_secs_f64();
    run.add_figure(Figure::new("W8", format!("{} workers started and joined, s", run.scale.workers), vec![joined]));
    let wide = rounds(run, &ours, &format!("{nodes} nodes"))?;
    let what = format!("the dispatcher's CPU per job with {nodes} nodes, µs");
    run.add_figure(Figure::new("W8", what, wide).beside("with three", narrow).aim(Aim::TimesAtMost(1.5)));
    print_progress("W8, idle");
    let used = process::percent_of_a_core(&ours.cluster.pids(), run.scale.idle)?.iter().sum();
    run.add_figure(Figure::new("W8", format!("{nodes} idle nodes, all, % of a core"), vec![used]));
    ours.finish(run)
}

/// Runs W13.
pub(super) fn largest(run: &mut Run) -> Result<(), Failed> {
    let (mut ours, workers) = (RelaisCluster::start(run, SLOTS)?, run.scale.most_workers);
    ours.cluster.set(r#"{"voters":"3"}"#)?;
    let start = Instant::now();
    ours.cluster.grow(workers, SLOTS)?;
    let mut figures = vec![("started and joined, s", start.elapsed().as_secs_f64(), 60.0)];
    let dispatcher = ours.cluster.pids()[ours.cluster.await_whole()?.dispatcher];
    let idle = process::percent_of_a_core(&[dispatcher], run.scale.idle)?;
    run.add_figure(Figure::new("W13", format!("{workers} workers, idle dispatcher, % of a core"), idle));

    print_progress("W13, two jobs for each node");
    let count = (2 * ours.cluster.nodes.len()).div_ceil(BATCH_CONNECTIONS);
    workloads::submit_batches_of(&ours.cluster, &ours.record, Batches { spec: LONG_JOB, jobs: count, count: 1 })?;
    workloads::await_done(&ours.cluster.nodes[0], &ours.record)?;
    let ran = |node: &Node| {
        let counts = ours.cluster.nodes[0].read(&format!("/v1/jobs:count?node={}", node.name));
        counts.map(|counts| counts["total"].as_f64().unwrap_or(0.0))
    };
    // The released program can't count by node.
    if let Ok(ran) = ours.cluster.nodes.iter().map(ran).collect::<Result<Vec<_>, _>>() {
        figures.push((
            "jobs of the busiest node less those of the idlest",
            quantile(&ran, 1.0) - quantile(&ran, 0.0),
            1.0,
        ));
    }

    print_progress("W13, the dispatcher is killed");
    let load = Load::start(&ours.cluster);
    let gap = failover::round(&mut ours.cluster, &load, Fault::Kill)?;
    load.finish(&ours.record)?;
    figures.push(("kill -9 of the dispatcher, next acknowledgement, ms", gap.acknowledged, 300.0));
    figures.push(("kill -9 of the dispatcher, next completion, ms", gap.done, 500.0));
    for (what, value, aim) in figures {
        run.add_figure(Figure::new("W13", format!("{workers} workers, {what}"), vec![value]).aim(Aim::AtMost(aim)));
    }
    ours.finish_after_faults(run)
}

/// Returns the dispatcher's CPU time per job for each round, in microseconds.
fn rounds(run: &Run, ours: &RelaisCluster, what: &str) -> Result<Vec<f64>, Failed> {
    let dispatcher = ours.cluster.pids()[ours.dispatcher()];
    let mut costs = Vec::new();
    for number in 1..=run.scale.rounds {
        print_progress(&format!("W8, {what}, round {number}"));
        let before = process::cpu_seconds(dispatcher)?;
        workloads::submit_to_done(&ours.cluster, &ours.record, run.scale.short_jobs)?;
        costs.push(1e6 * (process::cpu_seconds(dispatcher)? - before) / run.scale.short_jobs as f64);
    }
    Ok(costs)
}
