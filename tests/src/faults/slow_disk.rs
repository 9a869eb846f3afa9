//! F14: slow disks, on which each sync takes 200 ms longer.

use super::{Fault, Run, Scenario, Variant};
use crate::cluster::Options;
use crate::cluster::wait::stays;
use crate::load_generator::SentJob;
use std::time::Duration;
use tokio::time::Instant;

const DELAY: (&str, &str) = ("RELAIS_TEST_SYNC_DELAY_MS", "200");
const DELAYED: Duration = Duration::from_millis(200);
/// How long latencies are measured. Only a long run does that.
const MEASURE_TIME: Duration = Duration::from_secs(3);
/// The average number of records in a batch with which a slow disk can keep up.
const BATCH_MIN: u64 = 4;
/// How long the role must stay on its new node.
const STABLE_TIME: Duration = Duration::from_secs(4);

/// A slow disk on a follower, and on the dispatcher.
pub(crate) const F14: Fault = Fault {
    id: "F14",
    title: "slow disk (200 ms fsync) on a follower, on the dispatcher",
    variants: &[Variant::timed("follower", follower), Variant::timed("dispatcher", dispatcher)],
};

/// Returns a percentile of the acknowledgement times of jobs that were sent in this period.
fn percentile(sent: &[SentJob], from: Instant, to: Instant, of: f64) -> Duration {
    let within = sent.iter().filter(|sent| sent.at >= from && sent.at < to);
    let mut waits: Vec<Duration> = within.filter_map(|sent| Some(sent.acked.as_ref()?.0 - sent.at)).collect();
    waits.sort();
    assert!(waits.len() > 50, "only {} jobs were sent in that time", waits.len());
    waits[((waits.len() - 1) as f64 * of) as usize]
}

fn follower(run: &mut Run) {
    let mut scenario = Scenario::start(run, 3, Options { slots: 16, ..Options::default() });
    let measure_time = run.size(Duration::ZERO, MEASURE_TIME);
    let before = Instant::now();
    scenario.run_load_for(measure_time);
    let between = Instant::now();
    let (dispatcher, epoch) = scenario.cluster.dispatcher();
    let slow = scenario.cluster.others(dispatcher)[run.number % 2];
    let fault = scenario.inject(slow, |node| {
        node.kill();
        node.env.push((DELAY.0.to_owned(), DELAY.1.to_owned()));
        node.start();
    });
    scenario.cluster.await_whole();
    scenario.declare_outage(&fault);
    let after = Instant::now();
    scenario.run_load_for(measure_time);
    scenario.await_acknowledged(200);
    let end = Instant::now();
    assert_eq!(scenario.cluster.dispatcher(), (dispatcher, epoch), "there was no other election");
    scenario.heal();
    let sent = scenario.close(run).sent;
    if run.is_long() {
        let figures = |of| (percentile(&sent, before, between, of), percentile(&sent, after, end, of));
        let (p50, p99) = (figures(0.5), figures(0.99));
        run.note(format!("p50 {:.0?} became {:.0?}, p99 {:.0?} became {:.0?}", p50.0, p50.1, p99.0, p99.1));
        // If acknowledgements waited for the follower's syncs, all of them would be slow.
        assert!(p50.1 < DELAYED, "half of the submits waited for {:?}", p50.1);
        assert!(p99.1 < DELAYED.max(p99.0 * 2), "p99 was {:?}, beside a slow follower {:?}", p99.0, p99.1);
    }
}

fn dispatcher(run: &mut Run) {
    let env = vec![(0, DELAY.0, DELAY.1.to_owned())];
    let scenario = Scenario::start(run, 3, Options { slots: 16, env, ..Options::default() });
    let (slow, epoch) = scenario.cluster.dispatcher();
    let mut scenario = scenario;
    if slow == 0 {
        let figure = |name: &str| scenario.cluster.nodes[0].figure(name).unwrap_or(0);
        let before = (figure("relais_records_total"), figure("relais_batches_total"));
        scenario.await_acknowledged(200);
        let after = (figure("relais_records_total"), figure("relais_batches_total"));
        let batch = (after.0 - before.0) / (after.1 - before.1).max(1);
        run.note(format!("{batch} records in a batch"));
        assert!(batch >= BATCH_MIN, "batches do not grow: {batch} records in each");
        let began = Instant::now();
        let (new, _) = scenario.cluster.successor(slow, epoch);
        run.note(format!("handed over to n{} after {:.0} s", new + 1, began.elapsed().as_secs_f64()));
    } else {
        run.note("handed over while the cluster came up");
    }
    let now = scenario.cluster.dispatcher();
    assert_ne!(now.0, 0, "the role is not on the slow disk");
    stays("the role moves again", STABLE_TIME, || {
        let seen = scenario.cluster.view(now.0)?;
        (seen.epoch != now.1).then(|| format!("{seen:?}"))
    });
    let causes = scenario.cluster.nodes[now.0].read("/v1/cluster/failovers").unwrap_or_default();
    let records = causes["failovers"].as_array().cloned().unwrap_or_default();
    let cause = records.iter().find(|record| record["epoch"].as_u64() == Some(now.1)).map(|record| &record["cause"]);
    assert!(cause.is_none_or(|cause| cause == "handover"), "{causes}");
    scenario.heal();
    let _ = scenario.close(run);
}
