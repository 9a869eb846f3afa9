//! F1 to F3: processes killed by kill -9.

use super::pause::place;
use super::{Fault, InjectedFault, Run, Scenario, ScenarioResult, Variant};
use crate::cluster::Options;
use crate::cluster::jobs::{Attempt, Job};
use serde_json::{Value, json};
use std::time::Duration;

/// The time limit for the failover after a kill.
const FAILOVER_LIMIT: Duration = Duration::from_millis(500);
/// The time limit for jobs of a dead node to run elsewhere: its lease, a second, and the way.
const RESTART_LIMIT: Duration = Duration::from_secs(6);

/// Repeated kills of the dispatcher.
pub(crate) const F1: Fault =
    Fault { id: "F1", title: "kill -9 the dispatcher, again and again", variants: &[Variant::timed("", dispatcher)] };

/// A kill of a worker with running jobs.
pub(crate) const F2: Fault =
    Fault { id: "F2", title: "kill -9 a worker in mid-job", variants: &[Variant::timed("", worker)] };

/// A kill of a dispatcher that also runs jobs.
pub(crate) const F3: Fault = Fault {
    id: "F3",
    title: "dispatcher and its worker role die at once",
    variants: &[Variant::timed("", both_roles)],
};

/// Returns the errors other than a 503 or a broken connection, which submits may see. Outside a long run they may
/// time out, too.
fn unexpected<'a>(run: &Run, troubles: &'a [String]) -> Vec<&'a String> {
    let excused = |text: &&String| {
        let what = text.split_once(": ").map_or("", |(_, what)| what);
        match what.split(' ').next().and_then(|word| word.parse::<u16>().ok()) {
            Some(status) => status == 503,
            // This is the error of a read that timed out.
            None => !run.is_long() || !what.contains("temporarily unavailable"),
        }
    };
    troubles.iter().filter(|text| !excused(text)).collect()
}

fn dispatcher(run: &mut Run) {
    let mut scenario = Scenario::start(run, 3, Options { slots: 16, ..Options::default() });
    let mut gaps = Vec::new();
    for _ in 0..run.size(1, 2) {
        scenario.await_work_everywhere();
        let (old, epoch) = scenario.cluster.dispatcher();
        let fault = scenario.inject(old, |node| node.kill());
        gaps.push(scenario.gap(&fault));
        let (new, after) = scenario.cluster.successor(old, epoch);
        scenario.cluster.nodes[old].start();
        let whole = scenario.cluster.await_whole();
        scenario.declare_outage(&fault);
        assert_eq!((whole.dispatcher, whole.epoch), (Some(new), after), "the role stays where it is");
    }
    scenario.heal();
    run.note(format!("gaps {gaps:?}"));
    let closed = scenario.close(run);
    for sent in &closed.sent {
        let wrong = unexpected(run, &sent.troubles);
        assert!(wrong.is_empty(), "{}: {wrong:?}", sent.key);
    }
    gaps.into_iter().for_each(|gap| run.assert_within("the failover", gap, FAILOVER_LIMIT));
}

/// Returns the job's first attempt, if there is one.
fn first_attempt(scenario: &Scenario, reader: usize, id: &str) -> Option<Attempt> {
    scenario.cluster.nodes[reader].job(id)?.attempts.into_iter().next()
}

/// Submits a job for each node and waits until they run, at least one of them on `needed`. Returns each with the
/// number of its node.
fn spread(scenario: &mut Scenario, reader: usize, spec: &Value, needed: usize) -> Vec<(String, usize)> {
    let count = scenario.cluster.nodes.len();
    let ids: Vec<String> = (0..count).map(|_| scenario.submit(reader, spec)).collect();
    let placed = |scenario: &Scenario, id: &String| {
        let attempt = scenario.cluster.until("a job to run", |_| first_attempt(scenario, reader, id));
        scenario.cluster.nodes.iter().position(|node| node.name == attempt.node).expect("a node of ours")
    };
    let mut jobs: Vec<(String, usize)> = ids.into_iter().map(|id| (id.clone(), placed(scenario, &id))).collect();
    if !jobs.iter().any(|(_, node)| *node == needed) {
        jobs.push((place(scenario, reader, needed, spec), needed));
    }
    jobs
}

/// Waits until the jobs of the killed node are recorded as lost and run elsewhere, and returns the time that this took.
fn moved(scenario: &Scenario, reader: usize, jobs: &[(String, usize)], fault: &InjectedFault) -> Duration {
    for (id, _) in jobs.iter().filter(|(_, node)| *node == fault.node) {
        scenario.cluster.until("a lost attempt and the next one elsewhere", |cluster| {
            let job = cluster.nodes[reader].job(id)?;
            let lost = job.attempts.first()?.outcome.as_deref() == Some("lost");
            (lost && job.attempts.get(1)?.node != cluster.nodes[fault.node].name).then_some(())
        });
    }
    fault.at.elapsed()
}

fn worker(run: &mut Run) {
    let mut scenario = Scenario::start(run, 3, Options { slots: 16, ..Options::default() });
    let (reader, epoch) = scenario.cluster.dispatcher();
    let hit = scenario.cluster.others(reader)[run.number % 2];
    let gate = scenario.cluster.gate("end");
    let long = scenario.marked(&gate);
    let jobs = spread(&mut scenario, reader, &long, hit);
    let mut once = long.clone();
    once["retry"] = json!({"on_lost": "fail"});
    let singles = spread(&mut scenario, reader, &once, hit);
    let fault = scenario.inject(hit, |node| node.kill());
    let took = moved(&scenario, reader, &jobs, &fault);
    gate.open();
    for (id, _) in singles.iter().filter(|(_, node)| *node == hit) {
        let job = scenario.cluster.until("the end of a job that is not retried", |cluster| {
            cluster.nodes[reader].job(id).filter(Job::has_ended)
        });
        assert_eq!((job.state.as_str(), job.attempts.len()), ("failed", 1), "its policy is to fail: {job:?}");
        scenario.expect_failed(id);
    }
    if !run.is_long() {
        // A busy machine can stall a healthy node for longer than its lease.
        singles.iter().for_each(|(id, _)| scenario.expect_failed(id));
    }
    run.note(format!("lost and run elsewhere after {} ms", took.as_millis()));
    scenario.declare_outage(&fault);
    scenario.cluster.nodes[hit].start();
    scenario.cluster.await_whole();
    scenario.heal();
    assert_eq!(scenario.cluster.dispatcher(), (reader, epoch), "there was no other election");
    let closed = scenario.close(run);
    assert_single_attempts(run, &closed, &jobs, hit);
    run.assert_within("the start elsewhere", took, RESTART_LIMIT);
}

/// Checks that jobs on other nodes have a single attempt. Only a long run can count on nodes that never stall.
fn assert_single_attempts(run: &Run, closed: &ScenarioResult, jobs: &[(String, usize)], hit: usize) {
    for (id, _) in jobs.iter().filter(|(_, node)| *node != hit) {
        let job = closed.jobs.iter().find(|job| job.id == *id).expect("it is in the record");
        assert!(!run.is_long() || job.attempts.len() == 1, "its node was well: {job:?}");
    }
}

fn both_roles(run: &mut Run) {
    let mut scenario = Scenario::start(run, 3, Options { slots: 16, ..Options::default() });
    let (old, epoch) = scenario.cluster.dispatcher();
    let reader = scenario.cluster.others(old)[0];
    let gate = scenario.cluster.gate("end");
    let long = scenario.marked(&gate);
    let jobs = spread(&mut scenario, reader, &long, old);
    let fault = scenario.inject(old, |node| node.kill());
    let gap = scenario.gap(&fault);
    let (new, after) = scenario.cluster.successor(old, epoch);
    let took = moved(&scenario, reader, &jobs, &fault);
    gate.open();
    run.note(format!("followed after {} ms, its jobs run elsewhere after {} ms", gap.as_millis(), took.as_millis()));
    scenario.declare_outage(&fault);
    scenario.cluster.nodes[old].start();
    let whole = scenario.cluster.await_whole();
    scenario.heal();
    assert_eq!((whole.dispatcher, whole.epoch), (Some(new), after), "the role stays where it is");
    let closed = scenario.close(run);
    assert_single_attempts(run, &closed, &jobs, old);
    run.assert_within("the failover", gap, FAILOVER_LIMIT);
    run.assert_within("the start elsewhere", took, RESTART_LIMIT);
}
