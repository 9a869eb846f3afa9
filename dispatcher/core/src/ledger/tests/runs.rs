//! The runs of schedules: how they wait for each other, and how the schedule fares.

use super::schedules::{fire, name, set};
use super::*;
use relais_protocol::fields::field;
use relais_protocol::jobs::group::{GroupId, completion_of};
use relais_protocol::schedules::run::{GroupSize, RunArray};
use relais_protocol::schedules::schedule::{FiringOutcome, Overlap, Schedule};

impl Fixture {
    /// Sets the schedule `s`.
    pub(super) fn schedule(&mut self, overlap: Overlap, change: impl FnOnce(&mut Schedule)) {
        let Record::ScheduleSet(mut set) = set("s", "* * * * * *", overlap) else { unreachable!() };
        change(&mut set.schedule);
        assert_eq!(self.apply(Record::ScheduleSet(set)), Outcome::Done);
    }

    /// Fires `s` a second later. Returns its job or group, or the earlier one for which it was skipped.
    pub(super) fn fire(&mut self) -> u128 {
        self.now += 1_000;
        self.apply(Record::ScheduleFired(Box::new(fire(&self.ledger, "s", self.now))));
        match self.ledger.schedule(&name("s")).unwrap().1.firings.last().unwrap().outcome {
            FiringOutcome::Job(id) | FiringOutcome::Skipped(id) => id.0,
            ref other => panic!("{other:?}"),
        }
    }

    pub(super) fn end(&mut self, job: u128, outcome: AttemptOutcome) {
        assert_eq!(self.apply(finish(job, self.fence(job), outcome)), Outcome::Done);
    }

    /// Continues with a ledger that has read all from its rows.
    pub(super) fn restart(&mut self) {
        self.rows.keep(&self.ledger.drain_changes());
        self.ledger = Ledger::load(self.rows.clone(), Index(self.index)).unwrap();
    }

    pub(super) fn status(&self) -> ScheduleStatus {
        let (row, log) = self.ledger.schedule(&name("s")).unwrap();
        self.ledger.schedule_status(row, log)
    }
}

fn with_follow_up(schedule: &mut Schedule) {
    schedule.job =
        spec(JobOptions { on_complete: Some(Box::new(spec(JobOptions::default()))), ..JobOptions::default() });
}

#[test]
fn queued_runs_start_one_after_the_other_whatever_becomes_of_them() {
    let mut fixture = Fixture::new(4);
    fixture.schedule(Overlap::Queue, |_| {});
    let runs = [(); 4].map(|()| fixture.fire());
    fixture.restart();
    let states = |fixture: &Fixture| runs.map(|run| fixture.state(run).as_str());
    assert_eq!(
        (states(&fixture), fixture.status()),
        (["running", "blocked", "blocked", "blocked"], ScheduleStatus::New)
    );
    fixture.apply(Record::Cancel { job: JobId(runs[1]), reason: "".into() });
    assert_eq!(states(&fixture), ["running", "cancelled", "blocked", "blocked"]);
    fixture.end(runs[0], AttemptOutcome::Failed);
    assert_eq!(states(&fixture), ["failed", "cancelled", "running", "blocked"]);
    fixture.apply(Record::ScheduleRemoved(name("s")));
    assert_eq!(states(&fixture), ["failed", "cancelled", "running", "cancelled"]);
}

#[test]
fn a_run_lasts_until_its_follow_up_has_ended_and_fails_with_it() {
    let mut fixture = Fixture::new(4);
    fixture.schedule(Overlap::Forbid, with_follow_up);
    let first = fixture.fire();
    fixture.end(first, AttemptOutcome::Succeeded);
    assert_eq!(fixture.status(), ScheduleStatus::New);
    assert_eq!((fixture.fire(), fixture.status()), (first, ScheduleStatus::New));
    fixture.end(completion_of(JobId(first)).0, AttemptOutcome::Failed);
    assert_eq!(fixture.status(), ScheduleStatus::Failing);

    // A follow-up that reports a failure does not make a success of it.
    let second = fixture.fire();
    fixture.end(second, AttemptOutcome::Failed);
    fixture.end(completion_of(JobId(second)).0, AttemptOutcome::Succeeded);
    assert_eq!(fixture.ledger.schedule(&name("s")).unwrap().1.health().failures, 2);
    fixture.apply(Record::retry(JobId(second)));
    fixture.end(second, AttemptOutcome::Succeeded);
    assert_eq!(fixture.status(), ScheduleStatus::Ok);
}

#[test]
fn the_outcome_of_a_run_outlives_its_job() {
    let mut fixture = Fixture::new(1);
    fixture.schedule(Overlap::Allow, |_| {});
    let run = fixture.fire();
    fixture.now += 250;
    fixture.end(run, AttemptOutcome::Failed);
    fixture.apply(Record::Delete { job: JobId(run) });
    fixture.restart();
    let end = *fixture.ledger.schedule(&name("s")).unwrap().1.firings[0].fields.ended().unwrap();
    assert_eq!((end.state, end.finished_at.since(end.started_at.unwrap())), (StateName::Failed, 250));
    assert_eq!(fixture.status(), ScheduleStatus::Failing);
}

#[test]
fn a_schedule_whose_runs_replace_each_other_is_not_ok() {
    let mut fixture = Fixture::new(0);
    fixture.schedule(Overlap::Replace, |_| {});
    assert_ne!(fixture.fire(), fixture.fire());
    assert_eq!(fixture.status(), ScheduleStatus::Cancelled);
}

#[test]
fn a_run_that_misses_its_deadline_counts_as_failed() {
    let mut fixture = Fixture::new(0);
    fixture.schedule(Overlap::Allow, |schedule| {
        schedule.fields.set(field::StartDeadline(5_000));
        schedule.fields.set(field::RandomDelay(2_000));
    });
    let run = fixture.fire();
    let JobState::Scheduled { at } = fixture.ledger.job(JobId(run)).unwrap().state else { panic!("no delay") };
    assert!(at.since(UnixMs(fixture.now)) <= 2_000);
    fixture.now += 5_000;
    fixture.apply(Record::Tick);
    assert_eq!((fixture.state(run), fixture.status()), (StateName::Expired, ScheduleStatus::Failing));
}

#[test]
fn a_run_can_be_an_array_that_the_next_one_waits_for() {
    let mut fixture = Fixture::new(4);
    let array = RunArray { size: GroupSize::Count(2), first: 0, max_failures: None };
    fixture.schedule(Overlap::Queue, |schedule| schedule.fields.set(field::Array(array)));
    let [first, second] = [(); 2].map(|()| GroupId::of(JobId(fixture.fire())));
    fixture.end(first.member(0).0, AttemptOutcome::Succeeded);
    assert_eq!(fixture.state(second.member(0).0), StateName::Blocked);
    fixture.end(first.member(1).0, AttemptOutcome::Failed);
    assert_eq!((fixture.state(second.member(1).0), fixture.status()), (StateName::Running, ScheduleStatus::Failing));
}

#[test]
fn a_job_waits_for_a_whole_group_and_learns_its_id() {
    let mut fixture = Fixture::new(4);
    fixture.apply(groups::submit_group(9, GroupSize::Count(2), JobOptions::default()));
    let group = groups::group(9);
    let depends_on = vec![Dependency { job: group.as_job(), on: Condition::Succeeded }];
    fixture.apply(submit(1, JobOptions { depends_on, ..JobOptions::default() }));
    fixture.end(group.member(0).0, AttemptOutcome::Succeeded);
    fixture.restart();
    assert_eq!(fixture.state(1), StateName::Blocked);
    fixture.end(group.member(1).0, AttemptOutcome::Failed);
    assert_eq!(fixture.state(1), StateName::Cancelled);
    fixture.apply(Record::retry(group.member(1)));
    assert_eq!(fixture.apply(Record::retry(JobId(1))), Outcome::Done);
    fixture.end(group.member(1).0, AttemptOutcome::Succeeded);
    assert_eq!(fixture.state(1), StateName::Running);
}

#[test]
fn a_paused_cluster_starts_nothing() {
    let mut fixture = Fixture::new(1);
    let pause = |on: bool| Record::Setting { key: "paused".into(), value: on.to_string() };
    fixture.apply(pause(true));
    fixture.apply(submit(1, JobOptions::default()));
    assert_eq!(fixture.state(1), StateName::Queued);
    fixture.apply(pause(false));
    assert_eq!(fixture.state(1), StateName::Running);
}
