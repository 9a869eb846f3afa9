//! Job groups.

use super::*;
use relais_protocol::jobs::group::{GroupId, GroupSize, GroupSubmit, completion_of};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::Origin;

pub(super) fn group(number: u128) -> GroupId {
    GroupId::of(JobId(number << 20))
}

pub(super) fn submit_group(number: u128, size: GroupSize, options: JobOptions) -> Record {
    submit_limited(number, size, options, None, 1_000)
}

pub(super) fn submit_limited(
    number: u128,
    size: GroupSize,
    options: JobOptions,
    max_failures: Option<u32>,
    window: u32,
) -> Record {
    let submitted_by = "t".to_owned();
    Record::SubmitGroup(Box::new(GroupSubmit {
        id: group(number),
        spec: spec(options),
        size,
        first: 0,
        window,
        max_failures,
        body_hash: 7,
        submitted_by,
    }))
}

fn with_on_complete() -> JobOptions {
    JobOptions { on_complete: Some(Box::new(spec(JobOptions::default()))), ..JobOptions::default() }
}

/// The part of the groups that does not depend on the direction of a merge.
pub(super) fn visible_state(ledger: &Ledger) -> String {
    let face = |id| {
        let view = ledger.group(id).unwrap();
        let row = &view.row;
        let halt = row.halt.as_ref().map(|halt| (halt.aborted, halt.wish.at));
        format!("{id} {} {halt:?} {:?} {:?} {}", row.made, view.counts, view.state, row.completed)
    };
    ledger.groups().map(face).collect::<Vec<_>>().join("; ")
}

/// Returns a random record about groups and their members.
pub(super) fn step(ledger: &Ledger, side: u128, (kind, a, b): (u8, u8, u8)) -> Record {
    // The same id has the same body on every side. Some groups exist on one side only.
    let number = u128::from(a % 4) * 10 + 10 + if b % 2 == 0 { 0 } else { side };
    let members = ledger.jobs_between(group(number).as_job(), group(number).last(), 10);
    let member = members.get(usize::from(b) % members.len().max(1));
    let running = member.and_then(|job| Some((job.id.0, job.attempts.last()?.fence)));
    match (kind, running) {
        (0 | 1, _) => {
            let on_complete = (a % 2 == 0).then(|| Box::new(spec(JobOptions::default())));
            let retry = RetryPolicy { max_attempts: u16::from(a % 3) + 1, ..RetryPolicy::default() };
            let idempotency_key = (a % 4 == 3).then(|| "g".to_owned());
            let options = JobOptions { on_complete, retry, idempotency_key, ..JobOptions::default() };
            let limit = (a % 3 == 1).then_some(0);
            submit_limited(number, GroupSize::Count(u32::from(a % 4) * 2 + 1), options, limit, u32::from(a % 3) + 1)
        }
        (2, Some((id, fence))) => finish(id, fence, AttemptOutcome::Succeeded),
        (3, Some((id, fence))) => finish(id, fence, AttemptOutcome::Failed),
        (4, _) if b > 2 => Record::CancelGroup { group: group(number), reason: format!("by side {side}").into() },
        (5, _) => match member {
            Some(job) if b % 3 == 0 => Record::retry(job.id),
            Some(job) if b % 3 == 1 => Record::Cancel { job: job.id, reason: "".into() },
            Some(job) => Record::Delete { job: job.id },
            None => Record::Tick,
        },
        _ => Record::Tick,
    }
}

impl Fixture {
    fn view(&self, number: u128) -> GroupView {
        self.ledger.group(group(number)).unwrap()
    }

    fn count(&self, number: u128, state: StateName) -> u64 {
        self.view(number).counts[state as usize]
    }

    fn running_jobs(&self) -> Vec<Job> {
        self.jobs().into_iter().filter(|job| matches!(job.state, JobState::Running { .. })).collect()
    }

    /// Ends all running jobs in one entry.
    fn end_running_jobs(&mut self, outcome: AttemptOutcome) -> usize {
        let running = self.running_jobs();
        let ends: Vec<Record> =
            running.iter().map(|job| finish(job.id.0, job.attempts.last().unwrap().fence, outcome)).collect();
        self.index += 1;
        let batch = self.batch(ends);
        self.ledger.apply_batch(Index(self.index), batch);
        running.len()
    }

    fn run_to_end(&mut self) {
        while self.end_running_jobs(AttemptOutcome::Succeeded) > 0 || self.ledger.next_due() == Some(self.ledger.now())
        {
            self.apply(Record::Tick);
        }
    }
}

#[test]
fn members_are_created_in_steps_and_run_once() {
    let mut fixture = Fixture::new(400);
    let inputs: Vec<String> = (0..5_000).map(|n| format!("\"in {n}\"")).collect();
    let made = fixture.apply(submit_group(1, GroupSize::Inputs(inputs.join("\n")), with_on_complete()));
    assert_eq!(made, Outcome::Grouped { id: group(1), count: 5_000, deduplicated: false });
    assert_eq!((fixture.view(1).row.made, fixture.running_jobs().len()), (1_000, 400), "a window of them is there");
    assert_eq!(fixture.count(1, StateName::Queued), 4_600, "those to be made are counted");
    let unmade = fixture.ledger.job(group(1).member(4_321)).unwrap();
    let origin = Some(Origin::Member { index: 4_321, input: Some("\"in 4321\"".into()) });
    assert_eq!((unmade.state, unmade.spec.options().origin.clone()), (JobState::Queued, origin.clone()));
    let refused = fixture.apply(Record::Cancel { job: group(1).member(4_321), reason: "".into() });
    assert_eq!(refused, Outcome::Refused(Refusal::MemberNotCreated(group(1))));
    fixture.run_to_end();
    let view = fixture.view(1);
    assert_eq!(
        (view.state, view.ended(), fixture.count(1, StateName::Succeeded)),
        (StateName::Succeeded, 5_000, 5_000)
    );
    let jobs = fixture.jobs();
    assert_eq!(jobs.len(), 5_001, "one each, and what follows");
    assert!(jobs.iter().all(|job| job.attempts.len() == 1));
    assert_eq!(fixture.ledger.job(group(1).member(4_321)).unwrap().spec.options().origin, origin);
    let order = fixture.ledger.start_order(JobId(0), Fence::default());
    assert!(order.is_none());
}

#[test]
fn idempotency_keys_apply_to_groups() {
    let mut fixture = Fixture::new(1);
    let keyed = || JobOptions { idempotency_key: Some("k".into()), ..JobOptions::default() };
    fixture.apply(submit_group(1, GroupSize::Count(3), keyed()));
    let again = fixture.apply(submit_group(2, GroupSize::Count(3), keyed()));
    assert_eq!(again, Outcome::Grouped { id: group(1), count: 3, deduplicated: true });
    let same_id = fixture.apply(submit_group(1, GroupSize::Count(3), JobOptions::default()));
    assert_eq!(same_id, Outcome::Grouped { id: group(1), count: 3, deduplicated: true });
    let Record::Submit(mut other) = submit(9, keyed()) else { unreachable!() };
    other.body_hash = 8;
    assert_eq!(fixture.apply(Record::Submit(other)), Outcome::Refused(Refusal::KeyReused(group(1).as_job())));
}

#[test]
fn too_many_failures_abort_the_group() {
    let mut fixture = Fixture::new(2);
    fixture.apply(submit_limited(1, GroupSize::Count(3_000), with_on_complete(), Some(3), 1_000));
    fixture.end_running_jobs(AttemptOutcome::Failed);
    fixture.end_running_jobs(AttemptOutcome::Succeeded);
    let running = fixture.running_jobs();
    let fence = |n: usize| (running[n].id.0, running[n].attempts.last().unwrap().fence);
    fixture.apply(finish(fence(0).0, fence(0).1, AttemptOutcome::Failed));
    assert_eq!(fixture.view(1).row.halt, None, "three failures are allowed");
    fixture.apply(finish(fence(1).0, fence(1).1, AttemptOutcome::Failed));
    assert!(fixture.view(1).row.halt.is_some_and(|halt| halt.aborted));
    while fixture.ledger.next_due() == Some(fixture.ledger.now()) {
        fixture.apply(Record::Tick);
    }
    fixture.end_running_jobs(AttemptOutcome::Cancelled);
    fixture.apply(Record::Tick);
    let view = fixture.view(1);
    assert_eq!((view.state, view.ended()), (StateName::Failed, 3_000));
    assert_eq!((fixture.count(1, StateName::Failed), fixture.count(1, StateName::Succeeded)), (4, 2));
    assert_eq!(fixture.count(1, StateName::Cancelled), 2_994, "also those that were never made");
    let follows = fixture.ledger.job(completion_of(group(1).as_job())).unwrap();
    let of = Some(Origin::Completion { of: group(1).as_job(), state: StateName::Failed });
    assert_eq!(follows.spec.options().origin, of);
}

#[test]
fn expired_members_count_as_failed_and_cancelled_ones_do_not() {
    let mut fixture = Fixture::new(1);
    let options = JobOptions { expires_at: Some(UnixMs(5_000)), ..JobOptions::default() };
    fixture.apply(submit_limited(1, GroupSize::Count(3), options, Some(0), 1_000));
    fixture.apply(Record::Cancel { job: group(1).member(2), reason: "".into() });
    assert_eq!((fixture.count(1, StateName::Cancelled), fixture.view(1).row.halt), (1, None));
    fixture.now = 5_000;
    fixture.apply(Record::Tick);
    assert!(fixture.view(1).row.halt.is_some_and(|halt| halt.aborted));
}

#[test]
fn retried_members_reopen_a_cancelled_group() {
    let mut fixture = Fixture::new(2);
    fixture.apply(submit_group(1, GroupSize::Count(10), with_on_complete()));
    let cancel = Record::CancelGroup { group: group(1), reason: "enough".into() };
    assert_eq!(fixture.apply(cancel.clone()), Outcome::Cancelled { now: false }, "two run");
    assert_eq!(fixture.running_jobs().iter().filter(|job| job.cancel.is_some()).count(), 2);
    fixture.end_running_jobs(AttemptOutcome::Cancelled);
    fixture.apply(Record::Tick);
    assert_eq!((fixture.view(1).state, fixture.view(1).ended()), (StateName::Cancelled, 10));
    assert_eq!(fixture.apply(cancel), Outcome::Refused(Refusal::GroupEnded(StateName::Cancelled)));
    let follows = completion_of(group(1).as_job());
    let follows = |fixture: &Fixture| fixture.jobs().iter().filter(|job| job.id == follows).count();
    assert_eq!(follows(&fixture), 1);
    assert_eq!(fixture.apply(Record::retry(group(1).member(3))), Outcome::Done);
    assert_eq!(fixture.view(1).state, StateName::Running);
    fixture.run_to_end();
    assert_eq!((fixture.view(1).state, fixture.count(1, StateName::Succeeded)), (StateName::Cancelled, 1));
    assert_eq!(follows(&fixture), 1, "only the first end counts");
}

#[test]
fn groups_and_members_are_deleted_together() {
    let mut fixture = Fixture::new(1);
    fixture.apply(submit_group(1, GroupSize::Count(2), JobOptions::default()));
    fixture.end_running_jobs(AttemptOutcome::Succeeded);
    let first = group(1).member(0);
    assert_eq!(fixture.apply(Record::Delete { job: first }), Outcome::Refused(Refusal::GroupNotEnded(group(1))));
    let forget = |now: u64| Record::Forget { from: JobId(0), before: UnixMs(now), surplus: 0 };
    fixture.now += 100_000;
    assert_eq!(fixture.apply(forget(fixture.now)), Outcome::Forgot { count: 0, next: None });
    fixture.run_to_end();
    let ended = fixture.now;
    fixture.now += 100_000;
    assert_eq!(fixture.apply(forget(ended)), Outcome::Forgot { count: 0, next: None }, "the group's end counts");
    fixture.apply(Record::Delete { job: first });
    assert_eq!((fixture.view(1).forgotten, fixture.view(1).ended()), (1, 2));
    assert_eq!(fixture.apply(forget(ended + 1)), Outcome::Forgot { count: 1, next: None });
    assert!(fixture.ledger.group(group(1)).is_none() && fixture.ledger.job(group(1).member(1)).is_none());
    let left: Vec<u8> =
        fixture.ledger.drain_changes().iter().filter(|(_, row)| row.is_some()).map(|(k, _)| k[0]).collect();
    assert!(![tables::GROUP, tables::GROUP_SPEC, tables::JOB].iter().any(|table| left.contains(table)), "{left:?}");
}

#[test]
fn groups_wait_for_dependencies_and_fail_with_them() {
    let mut fixture = Fixture::new(1);
    for (parent, outcome) in [(1, AttemptOutcome::Succeeded), (2, AttemptOutcome::Failed)] {
        fixture.apply(submit(parent, JobOptions::default()));
        let depends_on = vec![Dependency { job: JobId(parent), on: Condition::Succeeded }];
        fixture.apply(submit_group(
            parent,
            GroupSize::Count(2_000),
            JobOptions { depends_on, ..JobOptions::default() },
        ));
        assert_eq!(fixture.count(parent, StateName::Blocked), 2_000);
        let fence = fixture.fence(parent);
        fixture.apply(finish(parent, fence, outcome));
        while fixture.ledger.next_due() == Some(fixture.ledger.now()) {
            fixture.apply(Record::Tick);
        }
        if outcome == AttemptOutcome::Succeeded {
            assert_eq!((fixture.running_jobs().len(), fixture.count(parent, StateName::Blocked)), (1, 0));
            fixture.apply(Record::CancelGroup { group: group(parent), reason: "".into() });
            fixture.end_running_jobs(AttemptOutcome::Cancelled);
            fixture.apply(Record::Tick);
        }
    }
    assert_eq!((fixture.view(2).state, fixture.view(2).ended()), (StateName::Failed, 2_000));
}

#[test]
fn on_complete_jobs_are_submitted_once() {
    let mut fixture = Fixture::new(1);
    fixture.apply(submit(1, with_on_complete()));
    fixture.apply(submit(2, with_on_complete()));
    fixture.apply(Record::Cancel { job: JobId(2), reason: "".into() });
    let state = |fixture: &Fixture, of: u128| fixture.ledger.job(completion_of(JobId(of))).map(|job| job.state.name());
    assert_eq!((state(&fixture, 1), state(&fixture, 2)), (None, Some(StateName::Queued)));
    fixture.end_running_jobs(AttemptOutcome::Failed);
    fixture.run_to_end();
    fixture.apply(Record::retry(JobId(1)));
    fixture.run_to_end();
    assert_eq!((state(&fixture, 1), state(&fixture, 2)), (Some(StateName::Succeeded), Some(StateName::Succeeded)));
    assert_eq!(fixture.jobs().len(), 4);
    assert_eq!(fixture.apply(Record::Delete { job: completion_of(JobId(1)) }), Outcome::Done);
    fixture.apply(Record::Tick);
    assert_eq!(fixture.jobs().len(), 3);
}

#[test]
fn every_node_runs_one_member() {
    let mut fixture = Fixture::pair();
    fixture.apply(Record::Drain { node: NodeId(1), on: true });
    let refused = JobOptions {
        requires: relais_protocol::jobs::spec::Requires { slots: 99, ..Default::default() },
        ..JobOptions::default()
    };
    let refused = fixture.apply(submit_group(1, GroupSize::EveryNode, refused));
    assert_eq!(refused, Outcome::Refused(Refusal::NoNodeMatches));
    fixture.apply(Record::Drain { node: NodeId(1), on: false });
    let made = fixture.apply(submit_group(2, GroupSize::EveryNode, JobOptions::default()));
    assert_eq!(made, Outcome::Grouped { id: group(2), count: 2, deduplicated: false });
    let mut nodes: Vec<NodeId> = fixture.running_jobs().iter().map(|job| job.attempts[0].node).collect();
    nodes.sort_unstable();
    assert_eq!(nodes, [NodeId(1), NodeId(2)]);
}

#[test]
fn groups_continue_after_a_restart() {
    let mut fixture = Fixture::new(300);
    fixture.apply(submit_group(1, GroupSize::Count(2_500), with_on_complete()));
    for _ in 0..3 {
        fixture.end_running_jobs(AttemptOutcome::Succeeded);
    }
    fixture.rows.keep(&fixture.ledger.drain_changes());
    fixture.ledger = Ledger::load(fixture.rows.clone(), Index(fixture.index)).unwrap();
    fixture.ledger.check_invariants().unwrap();
    fixture.run_to_end();
    assert_eq!((fixture.view(1).state, fixture.jobs().len()), (StateName::Succeeded, 2_501));
}
