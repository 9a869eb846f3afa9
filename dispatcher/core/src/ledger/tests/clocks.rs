//! Clocks that are ahead, temporarily or on one side of a split.

use super::merge::split_pair;
use super::queues::{pause, set, submit_to};
use super::*;
use relais_protocol::jobs::spec::{Jitter, OnConflict, Unique};
use relais_protocol::queues::queue::Rate;
use relais_protocol::schedules::schedule::{DueSchedule, FiringOutcome, Missed, Overlap, Schedule, ScheduleSet};

const HOUR: u64 = 3_600_000;
const MINUTE: u64 = 60_000;
const START: u64 = 100 * HOUR;

fn after(ms: u64) -> JobOptions {
    JobOptions { start: StartTime::After(ms), ..JobOptions::default() }
}

/// A cluster at [`START`]. Each entry corrects two jobs.
fn fixture(slots: u32) -> Fixture {
    let mut fixture = Fixture::new(slots);
    fixture.now = START;
    fixture.apply(Record::Tick);
    fixture.ledger.limit_transitions(2);
    fixture
}

impl Fixture {
    /// From now on, the clock is ahead by an hour.
    fn set_clock_ahead(&mut self) {
        self.now += HOUR;
        self.apply(Record::Tick);
    }

    /// Corrects the clock. A replica that restarts before each entry must get the same result.
    fn correct_clock(&mut self) {
        self.now -= HOUR;
        let leap = self.ledger.last_clock_jump().expect("an hour at once");
        assert_eq!(leap.ms, HOUR);
        self.apply_and_compare_with_restarted(Record::CorrectClock { to: UnixMs(self.now), since: leap.since });
        assert_eq!(self.ledger.now(), UnixMs(self.now));
        while self.ledger.is_correcting_jobs() {
            assert!(self.ledger.is_behind(), "the dispatcher goes on at once");
            self.apply_and_compare_with_restarted(Record::Tick);
        }
    }

    fn apply_and_compare_with_restarted(&mut self, record: Record) {
        self.rows.keep(&self.ledger.drain_changes());
        self.ledger.kept();
        let mut restarted = Ledger::load(self.rows.clone(), Index(self.index)).unwrap();
        restarted.limit_transitions(2);
        restarted.apply_batch(Index(self.index + 1), self.batch(vec![record.clone()]));
        self.apply(record);
        assert_eq!(self.ledger.digest(), restarted.digest());
    }

    fn due(&self, id: u128) -> Option<u64> {
        match self.ledger.job(JobId(id)).unwrap().state {
            JobState::Scheduled { at } | JobState::Retrying { at } => Some(at.0),
            _ => None,
        }
    }
}

#[test]
fn delays_and_retries_are_corrected() {
    let mut fixture = fixture(1);
    fixture.apply(submit(1, after(10 * HOUR)));
    fixture.set_clock_ahead();
    let retry = RetryPolicy {
        max_attempts: 2,
        initial_interval_ms: 5 * MINUTE,
        jitter: Jitter::None,
        ..RetryPolicy::default()
    };
    fixture.apply(submit(2, JobOptions { retry, ..JobOptions::default() }));
    fixture.apply(finish(2, fixture.fence(2), AttemptOutcome::Failed));
    for id in 10..50 {
        fixture.apply(submit(id, after(4 * HOUR)));
    }
    fixture.apply(submit(3, JobOptions { start: StartTime::At(UnixMs(START + 7 * HOUR)), ..JobOptions::default() }));
    // The clock is wrong for longer than the hour by which it is ahead.
    for _ in 0..2 * HOUR / MINUTE {
        fixture.now += MINUTE;
        fixture.apply(Record::Tick);
    }
    fixture.apply(submit(4, after(MINUTE)));
    fixture.correct_clock();
    assert_eq!(fixture.due(1), Some(START + 10 * HOUR), "it was submitted before");
    assert!((10..50).all(|id| fixture.due(id) == Some(START + 4 * HOUR)));
    assert_eq!(fixture.due(3), Some(START + 7 * HOUR), "a time that was given stays");
    assert_eq!(fixture.due(4), Some(fixture.now + MINUTE));
    let job = fixture.ledger.job(JobId(2)).unwrap();
    assert_eq!((job.created_at, job.attempts[0].started_at), (UnixMs(START), UnixMs(START)));
    assert_eq!(job.state.name(), StateName::Running, "its retry was due by either time");
}

#[test]
fn jobs_are_corrected_before_they_change() {
    let mut fixture = fixture(1);
    fixture.apply(pause("default", true));
    fixture.set_clock_ahead();
    for id in 1..40 {
        fixture.apply(submit(id, after(0)));
    }
    fixture.now -= HOUR;
    fixture.apply(Record::CorrectClock { to: UnixMs(fixture.now), since: UnixMs(fixture.now + 1) });
    fixture.now += 5;
    fixture.apply(Record::Cancel { job: JobId(1), reason: "".into() });
    let job = fixture.ledger.job(JobId(1)).unwrap();
    assert_eq!((job.created_at, job.finished_at), (UnixMs(START), Some(UnixMs(START + 5))));
    while fixture.ledger.is_behind() {
        fixture.apply(Record::Tick);
    }
    assert_eq!(fixture.ledger.job(JobId(1)).unwrap(), job, "it is not corrected again");
    assert_eq!(fixture.ledger.job(JobId(2)).unwrap().created_at, UnixMs(START));
}

#[test]
fn rates_keys_and_retention_are_corrected() {
    let mut fixture = fixture(9);
    let key = JobOptions { idempotency_key: Some("k".into()), ..JobOptions::default() };
    let unique = Unique { key: "u".into(), for_ms: Some(MINUTE), on_conflict: OnConflict::Return };
    let unique = JobOptions { unique: Some(unique), ..JobOptions::default() };
    fixture.apply(set("slow", |config| config.rate = Some(Rate { count: 1, per_ms: MINUTE })));
    fixture.set_clock_ahead();
    fixture.apply(submit_to("slow", 50, 1, JobOptions::default()));
    fixture.apply(submit_to("slow", 50, 2, JobOptions::default()));
    fixture.apply(submit(3, unique.clone()));
    fixture.apply(finish(3, fixture.fence(3), AttemptOutcome::Succeeded));
    fixture.apply(submit(4, key.clone()));
    fixture.correct_clock();
    assert_eq!(fixture.state(2), StateName::Queued);
    assert_eq!(fixture.ledger.job(JobId(3)).unwrap().finished_at, Some(UnixMs(START)));
    fixture.now += 2 * MINUTE;
    fixture.apply(Record::Tick);
    assert_eq!(fixture.state(2), StateName::Running, "its queue was open again after a minute");
    fixture.apply(submit(5, unique));
    assert!(fixture.ledger.job(JobId(5)).is_some(), "the unique key was free after a minute");
    fixture.now = START + 24 * HOUR + 1;
    fixture.apply(submit(6, key));
    assert!(fixture.ledger.job(JobId(6)).is_some(), "the key was free after a day");
}

#[test]
fn scheduled_times_create_one_job_despite_a_wrong_clock() {
    let mut fixture = fixture(9);
    let name = ScheduleName::parse("s").unwrap();
    let schedule = Schedule {
        name: name.clone(),
        cron: "*/10 * * * *".into(),
        time_zone: "UTC".into(),
        job: spec(JobOptions::default()),
        missed: Missed::Skip,
        overlap: Overlap::Allow,
        fields: Default::default(),
    };
    fixture.apply(Record::ScheduleSet(Box::new(ScheduleSet { schedule, paused: None })));
    let of = fixture.ledger.schedule(&name).unwrap().0.defined;
    let fire = |minutes: u64| {
        Box::new(DueSchedule {
            name: name.clone(),
            of,
            scheduled_at: UnixMs(START + minutes * MINUTE),
            fields: Default::default(),
        })
    };
    fixture.set_clock_ahead();
    fixture.apply(Record::ScheduleMissed(fire(50), 5));
    assert!(matches!(fixture.apply(Record::ScheduleFired(fire(60))), Outcome::Submitted { .. }));
    fixture.correct_clock();
    for minutes in [10, 20, 30, 40, 50, 60, 70] {
        fixture.now = START + minutes * MINUTE;
        let outcome = fixture.apply(Record::ScheduleFired(fire(minutes)));
        assert_eq!(matches!(outcome, Outcome::Submitted { .. }), minutes != 60, "{minutes}: {outcome:?}");
    }
    let log = &fixture.ledger.schedule(&name).unwrap().1;
    let fired = log.firings.iter().filter(|firing| matches!(firing.outcome, FiringOutcome::Job(_))).count();
    assert_eq!((log.counts.fired, fired), (7, 7));
}

/// The entries of release 0.1.0 are applied like this.
#[test]
fn earlier_rules_never_set_the_time_back() {
    let mut fixture = fixture(1);
    fixture.set_clock_ahead();
    fixture.now -= HOUR;
    for rules in [1, 2] {
        fixture.index += 1;
        let record = Record::CorrectClock { to: UnixMs(fixture.now), since: UnixMs(0) };
        fixture.ledger.apply_batch(Index(fixture.index), Batch { rules, ..fixture.batch(vec![record]) });
        assert_eq!(fixture.ledger.now(), UnixMs(START + HOUR));
    }
}

#[test]
fn merged_rows_are_corrected_if_their_clock_was_ahead() {
    let [mut ahead, mut winner] = split_pair(|_| {});
    ahead.now += HOUR;
    ahead.apply(submit(7, after(500)));
    let now = winner.now;
    winner.merge_with(&ahead);
    assert_eq!(winner.ledger.now(), UnixMs(now));
    assert_eq!(winner.due(7), Some(now + 500));
    winner.merge_with(&ahead);
    assert_eq!(winner.due(7), Some(now + 500), "the same again changes nothing");
    winner.now = now + 500;
    winner.apply(Record::Tick);
    assert_eq!(winner.due(7), None);
}
