//! Schedules: their records, their scheduled times, and the laws of their joins.

use super::super::merge::join::{join_logs, join_schedules};
use super::join_laws::Step;
use super::*;
use crate::ledger::merge::MergeOrder;
use proptest::test_runner::TestCaseError;
use relais_protocol::cluster::history::Stamp;
use relais_protocol::schedules::schedule::{
    DueSchedule, FIRINGS_KEPT, FiringLog, FiringOutcome, Missed, Overlap, Schedule, ScheduleRow, ScheduleSet,
};

pub(super) fn name(text: &str) -> ScheduleName {
    ScheduleName::parse(text).unwrap()
}

pub(super) fn set(text: &str, cron: &str, overlap: Overlap) -> Record {
    let schedule = Schedule {
        name: name(text),
        cron: cron.to_owned(),
        time_zone: "UTC".to_owned(),
        job: spec(JobOptions::default()),
        missed: Missed::Skip,
        overlap,
        fields: Default::default(),
    };
    Record::ScheduleSet(Box::new(ScheduleSet { schedule, paused: None }))
}

pub(super) fn fire(ledger: &Ledger, text: &str, scheduled_at: u64) -> DueSchedule {
    let of = ledger.schedule(&name(text)).map_or((Generation(0), Index(0)), |(row, _)| row.defined);
    DueSchedule { name: name(text), of, scheduled_at: UnixMs(scheduled_at), fields: Default::default() }
}

/// Returns a random record about one of three schedules. The scheduled times are the same on every side.
pub(super) fn step(ledger: &Ledger, side: u128, now: u64, (kind, a, b): Step) -> Record {
    let text = format!("s{}", a % 3);
    let fire = fire(ledger, &text, now / 1_000 * 1_000);
    match (kind, b) {
        (14, 0..=3) => set(&text, &format!("{b} {} * * *", a + side as u8), Overlap::ALL[usize::from(a % 3)]),
        (14, _) => Record::ScheduleRemoved(name(&text)),
        (15, 5) => Record::ScheduleMissed(Box::new(fire), u64::from(a) + 1),
        (17, 0) => Record::SchedulePaused { name: name(&text), on: a > 5 },
        (17, 1) => {
            let job = JobId(u128::from(now) * 100 + side);
            Record::ScheduleTriggered { name: name(&text), job, by: format!("side {side}"), fields: Default::default() }
        }
        _ => Record::ScheduleFired(Box::new(fire)),
    }
}

/// Returns the schedules without the parts that depend on the direction of a merge: one side may already have noticed
/// that a job ended.
pub(super) fn visible_state(ledger: &Ledger) -> Vec<(ScheduleRow, FiringLog)> {
    let none: Stamp = (Generation(0), Index(0));
    let goes_on = |id: &JobId| ledger.job(*id).is_some_and(|job| !job.state.is_terminal());
    let face = |(row, log): (&ScheduleRow, &FiringLog)| {
        let open = log.open.iter().copied().filter(goes_on).collect();
        (ScheduleRow { changed: none, ..row.clone() }, FiringLog { changed: none, open, ..log.clone() })
    };
    ledger.schedules().map(face).collect()
}

/// The joins of schedules are commutative, associative and idempotent.
pub(super) fn check_join_laws(sides: [&Ledger; 3]) -> Result<(), TestCaseError> {
    let join_schedules = |a: &ScheduleRow, b: &ScheduleRow| join_schedules(a, b, MergeOrder::WorkFirst);
    for text in ["s0", "s1", "s2"] {
        let [Some((a, log_a)), Some((b, log_b)), Some((c, log_c))] = sides.map(|side| side.schedule(&name(text)))
        else {
            continue;
        };
        prop_assert_eq!(join_schedules(a, b), join_schedules(b, a));
        prop_assert_eq!(join_schedules(&join_schedules(a, b), c), join_schedules(a, &join_schedules(b, c)));
        prop_assert_eq!(&join_schedules(a, a), a);
        prop_assert_eq!(join_logs(log_a, log_b), join_logs(log_b, log_a));
        let left = join_logs(&join_logs(log_a, log_b), log_c);
        prop_assert_eq!(left, join_logs(log_a, &join_logs(log_b, log_c)));
        prop_assert_eq!(&join_logs(log_a, log_a), log_a);
    }
    Ok(())
}

impl Fixture {
    fn log(&self, text: &str) -> FiringLog {
        self.ledger.schedule(&name(text)).unwrap().1.clone()
    }

    fn fires(&mut self, text: &str, scheduled_at: u64) -> Outcome {
        self.now = self.now.max(scheduled_at);
        let fire = fire(&self.ledger, text, scheduled_at);
        self.apply(Record::ScheduleFired(Box::new(fire)))
    }

    fn made(&self, text: &str) -> usize {
        let from = format!("schedule/{text}");
        self.jobs().iter().filter(|job| job.submitted_by == from).count()
    }
}

fn settled(outcome: &Outcome) -> bool {
    *outcome == Outcome::Refused(Refusal::ScheduledTimeHandled)
}

#[test]
fn scheduled_times_create_one_job() {
    let mut fixture = Fixture::new(9);
    fixture.apply(set("a", "* * * * * *", Overlap::Allow));
    let told = fire(&fixture.ledger, "a", 5_000);
    let Outcome::Submitted { id, .. } = fixture.fires("a", 5_000) else { panic!("not fired") };
    assert_eq!((id, id.unix_ms()), (name("a").job_of(UnixMs(5_000)), 5_000));
    assert!(settled(&fixture.fires("a", 5_000)) && settled(&fixture.fires("a", 4_000)));
    fixture.apply(Record::Promote { node: NodeId(1), incarnation: Incarnation(1) });
    assert!(settled(&fixture.apply(Record::ScheduleFired(Box::new(told)))));
    assert!(settled(&fixture.fires("nobody", 9_000)));
    assert_eq!(fixture.made("a"), 1);
    let log = fixture.log("a");
    assert_eq!((log.counts.fired, log.firings.len(), log.settled), (1, 1, UnixMs(5_000)));
}

#[test]
fn times_of_an_outdated_schedule_are_ignored() {
    let mut fixture = Fixture::new(9);
    fixture.apply(set("a", "* * * * * *", Overlap::Allow));
    let before = fire(&fixture.ledger, "a", 2_000);
    fixture.now = 4_500;
    // Only the overlap policy changes, so the time 2,000 is still valid.
    assert_eq!(fixture.apply(set("a", "* * * * * *", Overlap::Forbid)), Outcome::Done);
    assert!(settled(&fixture.apply(Record::ScheduleFired(Box::new(before)))));
    assert!(!settled(&fixture.fires("a", 2_000)));
    let defined = fixture.ledger.schedule(&name("a")).unwrap().0.defined;
    fixture.apply(set("a", "* * * * * *", Overlap::Forbid));
    assert_eq!(fixture.ledger.schedule(&name("a")).unwrap().0.defined, defined, "nothing was changed");
    fixture.apply(set("a", "*/2 * * * * *", Overlap::Forbid));
    assert_eq!(fixture.log("a").settled, UnixMs(4_500), "other times begin now");
}

#[test]
fn paused_schedules_miss_nothing() {
    let mut fixture = Fixture::new(9);
    fixture.apply(set("a", "* * * * * *", Overlap::Allow));
    assert_eq!(fixture.apply(Record::SchedulePaused { name: name("a"), on: true }), Outcome::Done);
    assert!(settled(&fixture.fires("a", 2_000)));
    let by_hand =
        Record::ScheduleTriggered { name: name("a"), job: JobId(77), by: "ops".into(), fields: Default::default() };
    assert!(matches!(fixture.apply(by_hand.clone()), Outcome::Submitted { id: JobId(77), deduplicated: false, .. }));
    assert!(matches!(fixture.apply(by_hand), Outcome::Submitted { id: JobId(77), deduplicated: true, .. }));
    fixture.now = 9_000;
    fixture.apply(Record::SchedulePaused { name: name("a"), on: false });
    assert!(settled(&fixture.fires("a", 9_000)));
    assert!(!settled(&fixture.fires("a", 10_000)));
    let log = fixture.log("a");
    assert_eq!((log.counts.fired, log.counts.by_hand, log.counts.missed), (1, 1, 0));
    let nobody = Record::SchedulePaused { name: name("b"), on: true };
    assert_eq!(fixture.apply(nobody), Outcome::Refused(Refusal::NoSuchSchedule));
}

#[test]
fn overlapping_jobs_are_skipped_or_replaced() {
    let mut fixture = Fixture::new(2);
    fixture.apply(set("f", "* * * * * *", Overlap::Forbid));
    let Outcome::Submitted { id: first, .. } = fixture.fires("f", 2_000) else { panic!("not fired") };
    assert_eq!(fixture.fires("f", 3_000), Outcome::Done);
    let by_hand =
        Record::ScheduleTriggered { name: name("f"), job: JobId(77), by: "ops".into(), fields: Default::default() };
    assert_eq!(fixture.apply(by_hand), Outcome::Refused(Refusal::Overlaps(first)));
    assert_eq!(fixture.log("f").firings.last().unwrap().outcome, FiringOutcome::Skipped(first));
    fixture.apply(finish(first.0, fixture.fence(first.0), AttemptOutcome::Succeeded));
    assert!(matches!(fixture.fires("f", 4_000), Outcome::Submitted { .. }));
    assert_eq!((fixture.log("f").counts.fired, fixture.log("f").counts.skipped), (2, 1));

    fixture.apply(set("r", "* * * * * *", Overlap::Replace));
    let Outcome::Submitted { id: old, .. } = fixture.fires("r", 5_000) else { panic!("not fired") };
    assert_eq!(fixture.state(old.0), StateName::Running);
    let Outcome::Submitted { id: new, .. } = fixture.fires("r", 6_000) else { panic!("not fired") };
    let wish = fixture.ledger.job(old).unwrap().cancel.expect("a wish to cancel it is kept");
    assert_eq!(wish.reason, "replaced by a newer run of schedule r");
    fixture.apply(finish(old.0, fixture.fence(old.0), AttemptOutcome::Cancelled));
    assert_eq!((fixture.state(old.0), fixture.log("r").open.contains(&new)), (StateName::Cancelled, true));
}

#[test]
fn missed_times_are_counted_and_old_log_entries_removed() {
    let mut fixture = Fixture::new(1);
    fixture.apply(set("a", "* * * * * *", Overlap::Allow));
    let missed = Record::ScheduleMissed(Box::new(fire(&fixture.ledger, "a", 90_000)), 88);
    fixture.now = 99_000;
    assert_eq!(fixture.apply(missed.clone()), Outcome::Done);
    assert!(settled(&fixture.apply(missed)) && settled(&fixture.fires("a", 90_000)));
    for second in 100..=100 + FIRINGS_KEPT as u64 {
        fixture.fires("a", second * 1_000);
    }
    let log = fixture.log("a");
    assert_eq!((log.counts.missed, log.counts.fired), (88, FIRINGS_KEPT as u64 + 1));
    assert_eq!((log.firings.len(), log.firings[0].scheduled_at), (FIRINGS_KEPT, UnixMs(101_000)));
}

#[test]
fn schedules_can_be_removed_and_created_again() {
    let mut fixture = Fixture::new(9);
    fixture.apply(set("a", "* * * * * *", Overlap::Allow));
    fixture.fires("a", 2_000);
    assert_eq!(fixture.apply(Record::ScheduleRemoved(name("a"))), Outcome::Done);
    assert_eq!(fixture.apply(Record::ScheduleRemoved(name("a"))), Outcome::Refused(Refusal::NoSuchSchedule));
    assert!(settled(&fixture.fires("a", 3_000)));
    fixture.apply(set("a", "* * * * * *", Overlap::Allow));
    assert_eq!((fixture.log("a").counts.fired, fixture.log("a").settled), (0, UnixMs(fixture.now)));
    assert_eq!(fixture.made("a"), 1, "its jobs stay");
    // After a restart, there are both rows of each schedule, and none of a removed one.
    fixture.apply(set("b", "* * * * * *", Overlap::Allow));
    fixture.apply(Record::ScheduleRemoved(name("b")));
    let rows = Arc::new(MemoryRows::default());
    rows.keep(&fixture.ledger.drain_changes());
    let mut loaded = Ledger::load(rows, fixture.ledger.applied()).unwrap();
    assert_eq!(visible_state(&loaded), visible_state(&fixture.ledger));
    assert_eq!(loaded.digest(), fixture.ledger.digest());
}
