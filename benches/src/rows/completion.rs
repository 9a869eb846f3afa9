//! W2 and W3: the time from a submit until the job's end is journaled, with many jobs at once and one at a time.

use super::throughput::Throughput;
use crate::Failed;
use crate::figure::Aim;
use crate::run::{Comparison, RelaisCluster, Run, print_progress};
use crate::workloads;

/// Slots of each node. It is the number of messages that a JetStream worker requests at once, so that jobs never wait
/// for a slot.
const SLOTS: u32 = 1_000;

/// Runs W2.
pub(super) fn many(run: &mut Run) -> Result<(), Failed> {
    let jobs = run.scale.done_jobs;
    let what = &format!("submit to succeeded, {jobs} jobs, jobs/s");
    Throughput { work: "W2", what, jobs, slots: SLOTS, syncs_aim: None }.run(
        run,
        |ours| workloads::submit_to_done(&ours.cluster, &ours.record, jobs),
        |servers| servers.publish_to_ack(jobs),
    )
}

/// Runs W3.
pub(super) fn one_by_one(run: &mut Run) -> Result<(), Failed> {
    let (ours, theirs) = (RelaisCluster::start(run, SLOTS)?, run.servers()?);
    let dispatcher = ours.dispatcher();
    let other = (dispatcher + 1) % ours.cluster.nodes.len();
    let (mut p50, mut p99, mut other_p50, mut other_p99) =
        (Comparison::default(), Comparison::default(), Comparison::default(), Comparison::default());
    for number in 1..=run.scale.rounds {
        print_progress(&format!("W3, round {number}"));
        run.measure_disk()?;
        for (node, p50, p99) in [(dispatcher, &mut p50, &mut p99), (other, &mut other_p50, &mut other_p99)] {
            let each = workloads::one_at_a_time(&ours.cluster.nodes[node], &ours.record, run.scale.waits)?;
            p50.ours.push(each.at(0.5));
            p99.ours.push(each.at(0.99));
        }
        if let Some(servers) = &theirs {
            for (at_leader, p50, p99) in [(true, &mut p50, &mut p99), (false, &mut other_p50, &mut other_p99)] {
                let each = servers.one_at_a_time(run.scale.waits, at_leader)?;
                p50.theirs.push(each.at(0.5));
                p99.theirs.push(each.at(0.99));
            }
        }
    }
    run.add_comparison("W3", "one at a time by the dispatcher, p50, ms", p50, Some(Aim::TimesAtMost(0.5)));
    run.add_comparison("W3", "one at a time by the dispatcher, p99, ms", p99, Some(Aim::TimesAtMost(0.7)));
    run.add_comparison("W3", "one at a time by another node, p50, ms", other_p50, Some(Aim::TimesAtMost(0.5)));
    run.add_comparison("W3", "one at a time by another node, p99, ms", other_p99, Some(Aim::TimesAtMost(0.7)));
    ours.finish(run)
}
