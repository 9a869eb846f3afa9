//! The result of a lost attempt overrules the failure of its job, however late it arrives.

use super::groups::{group, submit_group};
use super::leases::{asks, completed, external};
use super::schedules::name;
use super::*;
use relais_protocol::jobs::group::{GroupSize, completion_of};
use relais_protocol::jobs::lease::{LeaseEnd, LeaseOutcome};
use relais_protocol::jobs::spec::Origin;
use relais_protocol::jobs::webhook::{DeliveryResult, DeliveryState, Webhook};
use relais_protocol::schedules::schedule::Overlap;

use AttemptOutcome::{Failed, Lost, Succeeded};

const DAY_MS: u64 = 86_400_000;

impl Fixture {
    /// Returns a cluster that gave up the only attempt of job 1 a day ago. `others` are submitted before that.
    fn with_lost_job(options: JobOptions, others: Vec<Record>) -> Self {
        let mut fixture = Self::new(1);
        fixture.set_default_channel();
        fixture.apply(submit(1, options));
        others.into_iter().for_each(|record| _ = fixture.apply(record));
        fixture.give_up(1);
        fixture.now += DAY_MS;
        fixture.restart();
        fixture
    }

    fn report(&mut self, job: u128, outcome: AttemptOutcome) -> Outcome {
        self.apply(finish(job, self.fence(job), outcome))
    }

    /// Returns the count and the next command of each open alert about a job.
    fn open_failures(&self) -> Vec<(u64, String)> {
        let open = self.ledger.alerts().filter(|state| state.is_open() && state.alert.cause.job.is_some());
        open.map(|state| (state.alert.count, self.ledger.next_command_for(state).unwrap())).collect()
    }
}

fn after(job: u128, on: Condition) -> JobOptions {
    JobOptions { depends_on: vec![Dependency { job: JobId(job), on }], ..JobOptions::default() }
}

#[test]
fn a_late_success_replaces_an_unknown_outcome() {
    let lost_too_often = JobOptions { retry: RetryPolicy { max_lost: 0, ..RetryPolicy::default() }, ..at_most_once() };
    for options in [at_most_once(), lost_too_often] {
        let mut fixture = Fixture::with_lost_job(options, Vec::new());
        let error = fixture.ledger.job(JobId(1)).unwrap().error.unwrap();
        assert!(error.message.text().starts_with("outcome unknown: "), "{error:?}");
        assert_eq!(fixture.open_failures(), [(1, format!("relais explain {}", JobId(1)))]);

        assert_eq!(fixture.report(1, Lost), Outcome::Refused(Refusal::JobEnded(StateName::Failed)));
        assert_eq!(fixture.report(1, Succeeded), Outcome::Done);
        let job = fixture.ledger.job(JobId(1)).unwrap();
        assert_eq!((&job.state, &job.error, job.duplicate_executions()), (&JobState::Succeeded, &None, 0));
        assert_eq!(fixture.open_failures(), []);
        assert_eq!(fixture.report(1, Failed), Outcome::Refused(Refusal::JobEnded(StateName::Succeeded)));
    }
}

#[test]
fn a_cancellation_that_never_reached_the_node_leaves_the_outcome_unknown() {
    for (options, is_unknown) in [(at_most_once(), true), (JobOptions::default(), false)] {
        let mut fixture = Fixture::new(1);
        fixture.apply(submit(1, options));
        fixture.apply(Record::Cancel { job: JobId(1), reason: "".into() });
        fixture.give_up(1);
        assert_eq!(fixture.state(1), StateName::Cancelled);
        assert_eq!(fixture.ledger.unknown_outcome_in(JobId(1)).is_some(), is_unknown);

        assert_eq!(fixture.report(1, Failed), Outcome::Refused(Refusal::JobEnded(StateName::Cancelled)));
        fixture.report(1, Succeeded);
        assert_eq!(fixture.state(1), if is_unknown { StateName::Succeeded } else { StateName::Cancelled });
        assert_eq!(fixture.ledger.unknown_outcome_in(JobId(1)), None);
    }
}

#[test]
fn a_late_failure_is_final_and_counts_once() {
    let retry = RetryPolicy { max_attempts: 3, ..at_most_once().retry };
    let mut fixture = Fixture::with_lost_job(JobOptions { retry, ..JobOptions::default() }, Vec::new());
    assert_eq!(fixture.report(1, Failed), Outcome::Done);

    let job = fixture.ledger.job(JobId(1)).unwrap();
    assert_eq!((job.state.name(), job.error.unwrap().kind), (StateName::Failed, ErrorKind::Exit));
    assert_eq!(fixture.open_failures(), [(1, format!("relais retry {}", JobId(1)))]);
    assert_eq!(fixture.report(1, Failed), Outcome::Refused(Refusal::JobEnded(StateName::Failed)));
}

#[test]
fn a_late_result_is_refused_once_a_retry_has_started_and_by_the_rules_of_0_8_0() {
    let mut fixture = Fixture::with_lost_job(at_most_once(), Vec::new());
    let result = finish(1, fixture.fence(1), Succeeded);
    fixture.index += 1;
    fixture.ledger.apply_batch(Index(fixture.index), Batch { rules: 8, ..fixture.batch(vec![result.clone()]) });
    assert_eq!(fixture.state(1), StateName::Failed);

    fixture.apply(up(1, 1, 1));
    fixture.apply(Record::retry(JobId(1)));
    fixture.give_up(1);
    assert_eq!(fixture.apply(result), Outcome::Refused(Refusal::JobEnded(StateName::Failed)));
}

#[test]
fn an_external_worker_can_report_after_its_lease_expired() {
    let mut fixture = Fixture::new(1);
    fixture.apply(external("default", 50, 1, at_most_once()));
    fixture.apply(Record::Lease(Box::new(asks(1, &[]))));
    assert_eq!(fixture.end_lease(1, LeaseOutcome::Expired), Outcome::LeaseEnded(StateName::Failed));
    assert_eq!(fixture.end_lease(1, LeaseOutcome::Released), Outcome::Refused(Refusal::LeaseOver));

    for _ in 0..2 {
        assert_eq!(fixture.end_lease(1, completed("7")), Outcome::LeaseEnded(StateName::Succeeded));
    }
    assert_eq!(fixture.ledger.job(JobId(1)).unwrap().result.as_deref(), Some("7"));
}

#[test]
fn a_late_success_of_an_external_worker_counts_until_the_next_attempt_starts() {
    for is_replaced in [false, true] {
        let mut fixture = Fixture::new(1);
        fixture.apply(external("default", 50, 1, JobOptions::default()));
        fixture.apply(Record::Lease(Box::new(asks(1, &[]))));
        let fence = fixture.fence(1);
        assert_eq!(fixture.end_lease(1, LeaseOutcome::Expired), Outcome::LeaseEnded(StateName::Queued));
        if is_replaced {
            fixture.apply(Record::Lease(Box::new(asks(1, &[]))));
        }

        let late = fixture.apply(Record::LeaseEnd(Box::new(LeaseEnd { job: JobId(1), fence, how: completed("7") })));
        let expected = match is_replaced {
            true => (Outcome::Refused(Refusal::LeaseOver), StateName::Running),
            false => (Outcome::LeaseEnded(StateName::Succeeded), StateName::Succeeded),
        };
        assert_eq!((late, fixture.state(1)), expected);
    }
}

#[test]
fn dependent_jobs_follow_a_late_success() {
    let on_complete = Some(Box::new(spec(JobOptions::default())));
    let mut others: Vec<Record> = (2..=6).map(|id| submit(id, after(1, Condition::Succeeded))).collect();
    others.extend([submit(7, after(2, Condition::Succeeded)), submit(8, after(1, Condition::Failed))]);
    others.push(Record::Cancel { job: JobId(6), reason: "".into() });

    let mut fixture = Fixture::with_lost_job(JobOptions { on_complete, ..at_most_once() }, others);
    assert_eq!([2, 7, 8].map(|id| fixture.state(id)), [StateName::Cancelled, StateName::Cancelled, StateName::Queued]);

    fixture.ledger.limit_transitions(3);
    fixture.report(1, Succeeded);
    while fixture.ledger.next_due().is_some_and(|at| at <= fixture.ledger.now()) {
        fixture.apply(Record::Tick);
    }

    assert_eq!([2, 3, 4, 5].map(|id| fixture.state(id)), [StateName::Queued; 4]);
    assert_eq!([6, 7, 8].map(|id| fixture.state(id)), [StateName::Cancelled, StateName::Blocked, StateName::Cancelled]);
    let completion = fixture.ledger.job(completion_of(JobId(1))).unwrap();
    assert_eq!(
        completion.spec.options().origin,
        Some(Origin::Completion { of: JobId(1), state: StateName::Succeeded })
    );
}

#[test]
fn a_group_and_its_dependents_follow_the_late_success_of_a_member() {
    let mut fixture = Fixture::new(2);
    fixture.set_default_channel();
    fixture.apply(submit_group(1, GroupSize::Count(2), at_most_once()));
    fixture.apply(submit(2, after(group(1).as_job().0, Condition::Succeeded)));
    fixture.give_up(1);

    let [first, second] = [0, 1].map(|index| group(1).member(index));
    fixture.report(first.0, Succeeded);
    assert_eq!(
        (fixture.ledger.group(group(1)).unwrap().state, fixture.state(2)),
        (StateName::Failed, StateName::Cancelled)
    );
    assert_eq!(fixture.open_failures(), [(1, format!("relais explain {second}"))]);

    fixture.report(second.0, Succeeded);
    assert_eq!(
        (fixture.ledger.group(group(1)).unwrap().state, fixture.state(2)),
        (StateName::Succeeded, StateName::Queued)
    );
    assert_eq!(fixture.open_failures(), []);
}

#[test]
fn the_health_of_a_schedule_follows_a_late_result() {
    for (outcome, failures) in [(Succeeded, 0), (Failed, 1)] {
        let mut fixture = Fixture::new(1);
        fixture.schedule(Overlap::Allow, |schedule| schedule.job = spec(at_most_once()));
        let run = fixture.fire();
        fixture.give_up(1);
        fixture.report(run, outcome);

        assert_eq!(fixture.ledger.schedule(&name("s")).unwrap().1.health().failures, failures);
        assert_eq!(fixture.open_failures().iter().map(|(count, _)| count).sum::<u64>(), u64::from(failures));
    }
}

#[test]
fn a_late_result_gets_a_webhook_with_another_id() {
    let notify = Some(Webhook { url: "http://127.0.0.1:1/".into(), secret: None, fields: Default::default() });
    let mut fixture = Fixture::with_lost_job(JobOptions { notify, ..at_most_once() }, Vec::new());
    let of_failure = fixture.ledger.job(JobId(1)).unwrap().webhook_number();
    fixture.report(1, Succeeded);

    let state = DeliveryState::Delivered { status: 204 };
    fixture.apply(Record::Delivered(Box::new(DeliveryResult { job: JobId(1), rerun: of_failure, state })));
    assert!(fixture.ledger.pending_webhooks().eq([JobId(1)]));
}
