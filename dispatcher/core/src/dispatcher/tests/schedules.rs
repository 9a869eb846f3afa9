//! Tests of schedules: each scheduled time is fired or counted exactly once, whatever happens to the dispatcher, its
//! proposals and its clock.

use super::*;
use crate::cron::Cron;
use crate::ledger::JobFilter;
use proptest::prelude::*;
use relais_protocol::fields::field;
use relais_protocol::schedules::schedule::{
    CATCH_UP_MAX, DueSchedule, FiringCounts, FiringOutcome, Missed, Overlap, Schedule, ScheduleName, ScheduleSet,
};
use std::collections::BTreeMap;

pub(super) const START: u64 = 1_795_000_000_000;

/// The outcome of the next batch that is proposed.
#[derive(Clone, Copy, Debug, PartialEq)]
enum NextBatch {
    Committed,
    CommittedTwice,
    Lost,
    /// It is committed, but the dispatcher is told that the result is unknown.
    Unknown,
}

/// A dispatcher whose process can die. Then the ledger is loaded from its rows again.
pub(super) struct World {
    pub(super) core: DispatcherCore,
    pub(super) rows: Arc<MemoryRows>,
    pub(super) ledger: Ledger,
    /// Gets the same entries, and never restarts.
    pub(super) replica: Ledger,
    pub(super) index: u64,
    pub(super) mono: u64,
    pub(super) unix: u64,
    pub(super) incarnation: u64,
    next_batch: NextBatch,
}

fn name(text: &str) -> ScheduleName {
    ScheduleName::parse(text).unwrap()
}

pub(super) fn set(text: &str, cron: &str, missed: Missed) -> Record {
    let job = JobSpec {
        kind: "noop".into(),
        queue: QueueName::default(),
        priority: 50,
        name: String::new(),
        payload: "{}".into(),
        options: None,
        fields: Default::default(),
    };
    let (cron, time_zone, overlap) = (cron.to_owned(), "UTC".to_owned(), Overlap::Allow);
    let schedule = Schedule { name: name(text), cron, time_zone, job, missed, overlap, fields: Default::default() };
    Record::ScheduleSet(Box::new(ScheduleSet { schedule, paused: None }))
}

impl World {
    pub(super) fn new() -> Self {
        let rows = Arc::new(MemoryRows::default());
        let mut world = Self {
            core: DispatcherCore::new(DispatcherConfig::default(), NodeId(1), Incarnation(1)),
            ledger: Ledger::new(rows.clone()),
            rows,
            replica: Ledger::new(Arc::new(MemoryRows::default())),
            index: 0,
            mono: 1_000,
            unix: START,
            incarnation: 1,
            next_batch: NextBatch::Committed,
        };
        world.commit(Batch {
            rules: 1,
            generation: Generation(0),
            epoch: Epoch(0),
            stamp: UnixMs(START),
            records: vec![Record::Bootstrap { cluster: ClusterId(1), name: "n1".into() }],
        });
        world.becomes_dispatcher();
        world
    }

    pub(super) fn now(&self) -> Now {
        Now { mono: Mono(self.mono), unix: UnixMs(self.unix) }
    }

    fn commit(&mut self, batch: Batch) -> Committed {
        self.index += 1;
        self.replica.apply_batch(Index(self.index), batch.clone());
        let applied = self.ledger.apply_batch(Index(self.index), batch);
        let effects = self.core.handle(self.now(), &self.ledger, Input::Applied(applied.events));
        assert!(effects.iter().all(|effect| !matches!(effect, Effect::Propose(_))), "only one batch can be in flight");
        Committed { index: Index(self.index), outcomes: applied.outcomes }
    }

    pub(super) fn input(&mut self, input: Input) {
        let mut todo = self.core.handle(self.now(), &self.ledger, input);
        while let Some(at) = todo.iter().position(|effect| matches!(effect, Effect::Propose(_))) {
            let Effect::Propose(batch) = todo.remove(at) else { continue };
            let next_batch = std::mem::replace(&mut self.next_batch, NextBatch::Committed);
            let outcome = match next_batch {
                NextBatch::Lost => Input::Failed(Rejection::NotDispatcher),
                NextBatch::Committed => Input::Committed(self.commit(batch)),
                NextBatch::CommittedTwice => {
                    self.commit(batch.clone());
                    Input::Committed(self.commit(batch))
                }
                NextBatch::Unknown => {
                    self.commit(batch);
                    Input::Failed(Rejection::Unknown)
                }
            };
            todo.extend(self.core.handle(self.now(), &self.ledger, outcome));
        }
    }

    pub(super) fn becomes_dispatcher(&mut self) {
        self.input(Input::Majority(true));
        self.input(Input::MajorityHeard(ALWAYS));
        self.next_batch = NextBatch::Committed;
        self.input(Input::Promote(NodeId(1), Incarnation(self.incarnation)));
        assert!(self.core.dispatcher_term().is_some());
    }

    pub(super) fn commit_record(&mut self, record: Record) {
        self.next_batch = NextBatch::Committed;
        self.input(Input::Propose(Ticket(1), vec![record]));
    }

    /// Advances both clocks, with a tick every 20 ms.
    pub(super) fn advance(&mut self, ms: u64) {
        let until = self.mono + ms;
        while self.mono < until {
            let step = (until - self.mono).min(20);
            (self.mono, self.unix) = (self.mono + step, self.unix + step);
            self.input(Input::Tick);
        }
    }

    /// The process dies and starts again after `ms`.
    pub(super) fn restart_after(&mut self, ms: u64) {
        self.rows.keep(&self.ledger.drain_changes());
        self.ledger = Ledger::load(self.rows.clone(), Index(self.index)).unwrap();
        (self.mono, self.unix) = (self.mono + ms, self.unix + ms);
        self.incarnation += 1;
        self.core = DispatcherCore::new(DispatcherConfig::default(), NodeId(1), Incarnation(self.incarnation));
        self.becomes_dispatcher();
    }

    fn counts(&self, text: &str) -> FiringCounts {
        self.ledger.schedule(&name(text)).unwrap().1.counts
    }

    /// Returns the number of jobs for each scheduled time.
    fn jobs_by_time(&self, text: &str) -> BTreeMap<UnixMs, usize> {
        let jobs = self.ledger.list(&JobFilter::default(), None, usize::MAX, usize::MAX).0;
        let mut jobs_by_time = BTreeMap::new();
        for job in jobs.iter().filter(|job| job.submitted_by == format!("schedule/{text}")) {
            *jobs_by_time.entry(UnixMs(job.id.unix_ms())).or_default() += 1;
        }
        jobs_by_time
    }

    /// Returns all times of `cron` that must have been handled by now.
    fn times(&self, cron: &str, text: &str) -> Vec<UnixMs> {
        let settled = self.ledger.schedule(&name(text)).unwrap().1.settled;
        let cron = Cron::parse(cron, "UTC").unwrap();
        let all = std::iter::successors(cron.next_after(UnixMs(START)), |scheduled_at| cron.next_after(*scheduled_at));
        all.take_while(|scheduled_at| *scheduled_at <= settled).collect()
    }
}

#[test]
fn schedules_fire_on_time() {
    let mut world = World::new();
    world.commit_record(set("a", "* * * * * *", Missed::Skip));
    world.commit_record(set("b", "*/5 * * * * *", Missed::Skip));
    world.advance(10_040);
    assert_eq!((world.counts("a").fired, world.counts("b").fired), (10, 2));
    let (_, log) = world.ledger.schedule(&name("a")).unwrap();
    assert!(log.firings.iter().all(|firing| firing.at.since(firing.scheduled_at) <= 40), "{:?}", log.firings);
    world.commit_record(Record::SchedulePaused { name: name("a"), on: true });
    world.advance(5_000);
    world.commit_record(Record::SchedulePaused { name: name("a"), on: false });
    world.advance(2_000);
    assert_eq!(world.counts("a"), FiringCounts { fired: 12, ..FiringCounts::default() });
    world.commit_record(Record::ScheduleRemoved(name("b")));
    world.advance(10_000);
    assert!(world.ledger.schedule(&name("b")).is_none());
}

#[test]
fn missed_times_follow_the_policy_of_the_schedule() {
    let mut world = World::new();
    for (text, missed) in [("skip", Missed::Skip), ("once", Missed::Once), ("all", Missed::All)] {
        world.commit_record(set(text, "* * * * * *", missed));
    }
    world.advance(3_000);
    world.restart_after(10_000);
    world.advance(100);
    let counts = |fired, missed| FiringCounts { fired, missed, ..FiringCounts::default() };
    // The schedule was due at seconds 4 to 13. The last two are not late.
    assert_eq!(world.counts("skip"), counts(3 + 2 + 5, 3));
    assert_eq!(world.counts("once"), counts(3 + 2 + 1, 7));
    assert_eq!(world.counts("all"), counts(13, 0));
}

/// Returns how many times are fired and missed when a schedule with `missed: skip` sits out an outage.
fn after_outage(cron: &str, outage_ms: u64, change: impl FnOnce(&mut Schedule)) -> (u64, u64) {
    let Record::ScheduleSet(mut set) = set("a", cron, Missed::Skip) else { unreachable!() };
    change(&mut set.schedule);

    let mut world = World::new();
    world.commit_record(Record::ScheduleSet(set));
    world.restart_after(outage_ms);
    world.advance(100);
    let counts = world.counts("a");
    assert_eq!(counts.skipped, 0);
    (counts.fired, counts.missed)
}

/// A daily schedule that is due 20 s after [`START`].
const DAILY: &str = "0 7 11 * * *";

#[test]
fn a_time_that_is_less_than_a_minute_late_still_runs() {
    assert_eq!(after_outage(DAILY, 20_000 + 59_000, |_| {}), (1, 0));
    assert_eq!(after_outage(DAILY, 20_000 + 61_000, |_| {}), (0, 1));
}

#[test]
fn a_time_past_its_start_deadline_is_missed() {
    let with_deadline = |schedule: &mut Schedule| schedule.fields.set(field::StartDeadline(10_000));
    assert_eq!(after_outage(DAILY, 20_000 + 9_000, with_deadline), (1, 0));
    assert_eq!(after_outage(DAILY, 20_000 + 11_000, with_deadline), (0, 1));
}

#[test]
fn late_times_cause_no_burst() {
    let every_five_seconds = "*/5 * * * * *";
    assert_eq!(after_outage(every_five_seconds, 53_000, |_| {}), (5, 5));

    for overlap in [Overlap::Forbid, Overlap::Replace] {
        // Only the newest time runs, whether it is late or not.
        for outage_ms in [51_000, 53_000] {
            assert_eq!(after_outage(every_five_seconds, outage_ms, |schedule| schedule.overlap = overlap), (1, 9));
        }
    }
}

#[test]
fn a_time_during_a_pause_of_the_cluster_is_missed() {
    let mut world = World::new();
    world.commit_record(set("a", DAILY, Missed::Skip));
    for (paused, ms) in [("true", 30_000), ("false", 100)] {
        world.commit_record(Record::Setting { key: "paused".into(), value: paused.into() });
        world.advance(ms);
    }
    assert_eq!(world.counts("a"), FiringCounts { missed: 1, ..FiringCounts::default() });
}

#[test]
fn after_a_long_outage_only_the_newest_thousand_times_are_fired() {
    let mut world = World::new();
    world.commit_record(set("all", "* * * * * *", Missed::All));
    world.commit_record(set("skip", "* * * * * *", Missed::Skip));
    world.restart_after(20_000_000);
    world.advance(500);
    let (jobs_by_time, counts) = (world.jobs_by_time("all"), world.counts("all"));
    assert_eq!(counts.fired + counts.missed, 20_000);
    assert!((CATCH_UP_MAX as u64..CATCH_UP_MAX as u64 + 10).contains(&counts.fired), "{counts:?}");
    assert_eq!(jobs_by_time.last_key_value().map(|(scheduled_at, _)| *scheduled_at), Some(UnixMs(START + 20_000_000)));
    assert!(jobs_by_time.values().all(|jobs| *jobs == 1));
    let counts = world.counts("skip");
    assert_eq!(counts.fired + counts.missed, 20_000);
    assert!(counts.fired <= 5 + 5);
}

#[test]
fn schedules_neither_repeat_nor_run_early_when_the_clock_is_changed() {
    let mut world = World::new();
    world.commit_record(set("a", "* * * * * *", Missed::All));
    world.input(Input::Clock(ClockStatus::Unknown));
    world.advance(3_000);
    assert_eq!(world.counts("a").fired, 0, "the clock was not compared yet");
    world.input(Input::Clock(ClockStatus::Right(world.now())));
    world.advance(20);
    assert_eq!(world.counts("a").fired, 3);

    world.unix -= 3_600_000;
    world.advance(5_000);
    world.input(Input::Clock(ClockStatus::Wrong));
    world.advance(5_000);
    assert_eq!(world.counts("a").fired, 3, "a wrong clock fires nothing");
    world.unix += 3_600_000;
    world.input(Input::Clock(ClockStatus::Right(world.now())));
    world.advance(20);
    assert_eq!(world.counts("a").fired, 13);

    let before = world.ledger.now();
    world.unix += 3_600_000;
    world.advance(900);
    world.input(Input::Clock(ClockStatus::Wrong));
    world.advance(1_000);
    assert_eq!((world.counts("a").fired, world.counts("a").missed), (13, 0));
    world.input(Input::Propose(Ticket(1), vec![Record::Tick]));
    assert!(world.ledger.now().since(before) < 2_000, "no entry has the wrong time");
}

#[test]
fn a_restarted_node_does_not_use_its_clock_before_it_is_compared() {
    let mut world = World::new();
    world.input(Input::Clock(ClockStatus::Unknown));
    world.ledger = Ledger::new(Arc::new(MemoryRows::default()));
    let config = DispatcherConfig { clock_compared: true, ..DispatcherConfig::default() };
    world.core = DispatcherCore::new(config, NodeId(1), Incarnation(2));
    world.unix += 3_600_000;
    let effects = world.core.handle(world.now(), &world.ledger, Input::Promote(NodeId(1), Incarnation(2)));
    let stamps = effects.iter().filter_map(|effect| match effect {
        Effect::Propose(batch) => Some(batch.stamp),
        _ => None,
    });
    assert_eq!(stamps.collect::<Vec<_>>(), [UnixMs(0)]);
}

#[test]
fn schedules_wait_during_a_handover_and_fire_afterwards() {
    let mut world = World::new();
    world.commit_record(set("a", "* * * * * *", Missed::All));
    world.input(Input::Hold(true));
    world.advance(5_000);
    assert_eq!(world.counts("a").fired, 0);
    world.input(Input::Hold(false));
    world.advance(20);
    assert_eq!(world.counts("a").fired, 5);
}

/// Version 0.1.0 reads some expressions differently. Its dispatcher runs this one on Thursday, 19 November, because that
/// is an odd day or a weekday. Cron and this version want both, and a Tuesday or Friday: 27 November.
#[test]
fn dispatchers_that_read_an_expression_differently_agree_on_what_was_fired() {
    let mut world = World::new();
    let time = |text: &str| UnixMs::parse_rfc3339(text).unwrap();
    world.commit_record(set("a", "0 0 */2 * 2,5", Missed::All));
    let (old, new) = (time("2026-11-19T00:00:00Z"), time("2026-11-27T00:00:00Z"));
    world.restart_after(old.0 - START + 500);
    world.advance(100);
    assert_eq!(world.counts("a"), FiringCounts::default());
    let of = world.ledger.schedule(&name("a")).unwrap().0.defined;
    let fired = || {
        Record::ScheduleFired(Box::new(DueSchedule {
            name: name("a"),
            of,
            scheduled_at: old,
            fields: Default::default(),
        }))
    };
    world.commit_record(fired());
    world.commit_record(fired());
    world.restart_after(new.0 - old.0);
    world.advance(100);
    assert_eq!(world.jobs_by_time("a"), BTreeMap::from([(old, 1), (new, 1)]));
    assert_eq!(world.counts("a"), FiringCounts { fired: 2, ..FiringCounts::default() });
    assert_eq!(world.ledger.digest(), world.replica.digest());
}

#[test]
fn a_schedule_that_is_never_due_does_nothing() {
    let mut world = World::new();
    world.commit_record(set("never", "0 0 30 2 *", Missed::All));
    world.advance(1_000);
    let (_, log) = world.ledger.schedule(&name("never")).unwrap();
    assert_eq!((log.counts, log.firings.len()), (FiringCounts::default(), 0));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]

    /// Dispatchers die, clocks are changed, and proposals are lost, repeated, or have unknown results.
    #[test]
    fn each_scheduled_time_is_handled_exactly_once(
        missed in prop::sample::select(Missed::ALL.to_vec()),
        cron in prop::sample::select(vec!["* * * * * *", "*/3 * * * * *", "7,8,50 * * * * *"]),
        acts in proptest::collection::vec((0u8..8, 1u64..6_000), 1..30),
    ) {
        let mut world = World::new();
        world.commit_record(set("a", cron, missed));
        for (act, ms) in acts {
            match act {
                0 => world.restart_after(ms * 2),
                1 => world.unix = (world.unix - ms * 100).max(START),
                2 => world.next_batch = NextBatch::CommittedTwice,
                3 => world.next_batch = NextBatch::Lost,
                4 => world.next_batch = NextBatch::Unknown,
                5 => world.commit_record(Record::Promote { node: NodeId(1), incarnation: Incarnation(world.incarnation) }),
                _ => {}
            }
            world.advance(ms);
            world.ledger.check_invariants().unwrap();
        }
        world.next_batch = NextBatch::Committed;
        world.advance(3_000);
        let (times, jobs_by_time, counts) = (world.times(cron, "a"), world.jobs_by_time("a"), world.counts("a"));
        prop_assert!(jobs_by_time.values().all(|jobs| *jobs == 1), "two jobs for one scheduled time: {jobs_by_time:?}");
        prop_assert!(jobs_by_time.keys().all(|scheduled_at| times.contains(scheduled_at)), "a job without a scheduled time");
        prop_assert_eq!(counts.fired, jobs_by_time.len() as u64);
        prop_assert_eq!(counts.fired + counts.missed, times.len() as u64, "{:?}", counts);
        prop_assert!(missed != Missed::All || counts.missed == 0);
        let effects = world.ledger.schedule(&name("a")).unwrap().1.firings.clone();
        let told_right = effects.iter().all(|firing| match firing.outcome {
            FiringOutcome::Job(id) => id.unix_ms() == firing.scheduled_at.0,
            FiringOutcome::Missed(count) => count > 0,
            _ => false,
        });
        prop_assert!(told_right, "{effects:?}");
        prop_assert_eq!(world.ledger.digest(), world.replica.digest());
    }
}
