//! The checkers of sick nodes find their violations, and know their exceptions.

use super::*;
use crate::history::{Ended, JobFacts, Troubles};
use relais_protocol::nodes::failure_streak::Verdict;
use relais_protocol::time::UnixMs;
use std::collections::BTreeMap;

const FIRST: NodeId = NodeId(1);
const SECOND: NodeId = NodeId(2);

fn room(node: NodeId) -> NodeCapacity {
    NodeCapacity {
        index: Index(1),
        node,
        slots: 2,
        cpu_millis: 0,
        memory_bytes: 0,
        labels: Labels::new(),
        takes_jobs: true,
        held_back: BTreeMap::new(),
        only_suspected: Default::default(),
    }
}

fn submit(history: &mut History, job: JobId, slots: u32) {
    let requires = Requires { slots, ..Requires::default() };
    history.requirements.push(JobRequirements { job, requires, priority: 50, has_start_time: false });
    history.limits.push(JobLimits { job, queue: QueueName::default(), concurrency: None, unique: None });
    history.facts.insert(job, JobFacts::default());
}

fn start(history: &mut History, job: JobId, node: NodeId) {
    history.started.push(Started { index: Index(6), job, node });
    history.steps.push(StateChange { index: Index(6), job, state: StateName::Running });
}

fn end(outcome: AttemptOutcome) -> Ended {
    Ended { index: Index(4), at: At(300_000), job: JOB, fence: Fence::new(Epoch(1), 1), node: FIRST, outcome }
}

/// Returns a history in which a job for two slots has failed on the first of two nodes, and has waited for 999 of 1,000 ms.
fn waiting_retry() -> History {
    let mut history = History {
        capacities: vec![room(FIRST), room(SECOND)],
        ended: vec![end(AttemptOutcome::Failed)],
        steps: vec![step(5, StateName::Queued)],
        stamps: vec![(Index(5), UnixMs(0)), (Index(6), UnixMs(999))],
        retry_waits: vec![(Index(1), 1_000)],
        ..History::default()
    };
    submit(&mut history, JOB, 2);
    history
}

fn hold_back_second(history: &mut History, verdict: Verdict) {
    history.capacities[1].held_back.insert(QueueName::default(), verdict);
}

#[test]
fn a_retry_may_return_only_after_its_wait_or_without_a_choice() {
    let may_start = |node: NodeId, change: fn(&mut History)| {
        let mut history = waiting_retry();
        change(&mut history);
        start(&mut history, JOB, node);
        crate::sick_nodes::retries_go_elsewhere(&history).is_empty()
    };

    assert!(may_start(SECOND, |_| {}));
    assert!(!may_start(SECOND, |history| hold_back_second(history, Verdict::Probation)));
    assert!(!may_start(FIRST, |_| {}));
    assert!(!may_start(FIRST, |history| start(history, JobId(2), SECOND)), "a busy node is worth the wait");

    assert!(may_start(FIRST, |history| history.stamps[1].1 = UnixMs(1_000)));
    assert!(may_start(FIRST, |history| history.retry_waits.push((Index(6), 0))));
    assert!(may_start(FIRST, |history| {
        history.retry_waits[0].1 = 300_000;
        history.stamps[1].1 = UnixMs(15_000);
    }));
    assert!(may_start(FIRST, |history| history.ended[0].outcome = AttemptOutcome::Lost));
    assert!(may_start(FIRST, |history| history.capacities[1].takes_jobs = false));
    assert!(may_start(FIRST, |history| history.capacities[1].slots = 1));
    assert!(may_start(FIRST, |history| hold_back_second(history, Verdict::Probation)));
}

#[test]
fn a_later_job_may_pass_a_large_retry_only_on_the_node_that_the_retry_avoids() {
    let may_pass_on = |node: NodeId| {
        let mut history = waiting_retry();
        start(&mut history, JobId(2), SECOND);
        submit(&mut history, JobId(3), 1);
        start(&mut history, JobId(3), node);
        crate::starvation::large_jobs_get_room(&history).is_empty()
    };

    assert!(may_pass_on(FIRST));
    assert!(!may_pass_on(SECOND));
}

#[test]
fn a_loss_needs_a_crash_or_a_long_cut_of_its_own_node() {
    let explains = |troubles: Troubles| {
        let history = History {
            executions: vec![execution(1, 10_000, 290_000)],
            ended: vec![end(AttemptOutcome::Lost)],
            troubles: Some(troubles),
            ..History::default()
        };
        crate::sick_nodes::connected_nodes_keep_their_attempts(&history).is_empty()
    };
    let crash = |node, at| Troubles { crashes: vec![(node, At(at))], ..Troubles::default() };
    let cut = |from, until| Troubles { cuts: vec![(FIRST, At(from)..At(until))], ..Troubles::default() };

    assert!(explains(crash(FIRST, 290_000)));
    assert!(explains(cut(280_000, 299_000)));

    assert!(!explains(Troubles::default()));
    assert!(!explains(crash(SECOND, 290_000)));
    assert!(!explains(crash(FIRST, 5_000)));
    assert!(!explains(cut(1_000, 5_000)));
    assert!(!explains(cut(280_000, 285_000)));
}

#[test]
fn the_suspension_of_a_healthy_node_is_found() {
    let is_just = |verdict: Verdict, sick: NodeId| {
        let mut history = waiting_retry();
        history.troubles = Some(Troubles { sick: BTreeSet::from([sick]), ..Troubles::default() });
        hold_back_second(&mut history, verdict);
        crate::sick_nodes::only_sick_nodes_are_suspended(&history).is_empty()
    };

    assert!(is_just(Verdict::Suspended, SECOND));
    assert!(is_just(Verdict::Probation, FIRST));
    assert!(!is_just(Verdict::Suspended, FIRST));
}
