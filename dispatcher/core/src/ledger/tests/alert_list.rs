//! The list of alerts: what mends what, floods, dismissals, silences, merges and the upgrade.

use super::merge::split_pair;
use super::schedules::name;
use super::*;
use relais_protocol::alerts::alert::Subject;
use relais_protocol::alerts::alert_state::{AlertState, WorkKind};
use relais_protocol::alerts::silence::Silence;
use relais_protocol::fields::{Fields, field};
use relais_protocol::schedules::schedule::Overlap;

use AttemptOutcome::{Failed, Succeeded};

const MINUTE_MS: u64 = 60_000;
const NOTHING: [&str; 0] = [];

impl Fixture {
    pub(super) fn with_channel() -> Self {
        let mut fixture = Self::new(4);
        fixture.set_default_channel();
        fixture.schedule(Overlap::Allow, |_| {});
        fixture
    }

    fn start_named(&mut self, queue: &str, name: &str) -> u128 {
        let id = u128::from(self.now) << 32 | u128::from(self.index);
        let spec =
            JobSpec { name: name.into(), queue: QueueName::parse(queue).unwrap(), ..spec(JobOptions::default()) };
        self.apply_unchecked(Record::Submit(Box::new(Submit {
            id: JobId(id),
            spec,
            body_hash: 0,
            submitted_by: "t".into(),
        })));
        id
    }

    fn run_named(&mut self, queue: &str, name: &str, outcome: AttemptOutcome) {
        let id = self.start_named(queue, name);
        assert_eq!(self.apply_unchecked(finish(id, self.fence(id), outcome)), Outcome::Done);
    }

    pub(super) fn run_for_time(&mut self, time: u64, outcome: AttemptOutcome) {
        self.now += 1;
        let job = JobId::v7(self.now, self.index.into());
        self.apply(Record::ScheduleTriggered {
            name: name("s"),
            job,
            by: "t".into(),
            fields: Fields::of(field::Time(UnixMs(time))),
        });
        self.end(job.0, outcome);
    }

    pub(super) fn open_alerts(&self) -> Vec<String> {
        let mut open: Vec<String> =
            self.ledger.alerts().filter(|state| state.is_open()).map(AlertState::summary).collect();
        open.sort();
        open
    }

    pub(super) fn dismiss_all(&mut self) {
        let ids = self.ledger.alerts().map(AlertState::id).collect();
        self.apply(Record::AlertsDismissed { ids, by: "ops".into(), note: "known".into() });
    }

    pub(super) fn silence(&mut self, target: Subject, ms: u64) {
        let silence = Silence { target, until: UnixMs(self.now + ms), by: "ops".into(), note: String::new() };
        self.apply(Record::Silenced(Box::new(silence)));
    }
}

#[test]
fn only_the_same_name_in_the_same_queue_mends_a_job() {
    let mut fixture = Fixture::with_channel();
    fixture.run_named("a", "flaky", Failed);
    fixture.run_named("a", "payroll", Failed);
    assert_eq!(fixture.after(1_000), ["job flaky in queue a failed", "job payroll in queue a failed"]);

    fixture.run_named("a", "flaky", Succeeded);
    fixture.run_named("b", "payroll", Succeeded);
    assert_eq!(fixture.after(100 * 24 * 60 * MINUTE_MS), ["job flaky in queue a recovered"]);
    assert_eq!(fixture.open_alerts(), ["job payroll in queue a failed"]);
}

#[test]
fn a_later_scheduled_run_mends_and_names_the_times_that_have_no_success() {
    let mut fixture = Fixture::with_channel();
    (0..3).for_each(|_| drop(fixture.run(Failed)));
    fixture.run_for_time(3_000, Succeeded);
    assert_eq!(fixture.open_alerts(), ["schedule s failed"]);

    let run = fixture.fire();
    fixture.end(run, Succeeded);
    let expected = format!("these times still have no successful run: {}, {}", UnixMs(2_000), UnixMs(4_000));
    assert_eq!(fixture.messages()[0].alert.cause.text.text(), expected);
}

#[test]
fn a_run_for_its_own_time_is_mended_only_by_that_time() {
    let mut fixture = Fixture::with_channel();
    fixture.run_for_time(100, Failed);
    fixture.run_for_time(200, Succeeded);
    fixture.run(Succeeded);
    assert_eq!(fixture.status(), ScheduleStatus::Failing);

    fixture.run_for_time(100, Succeeded);
    assert_eq!(fixture.status(), ScheduleStatus::Ok);
}

#[test]
fn a_dismissal_is_no_recovery_and_hides_no_later_failure() {
    let mut fixture = Fixture::with_channel();
    fixture.run(Failed);
    fixture.dismiss_all();
    assert_eq!(fixture.after(MINUTE_MS), ["the alert for schedule s was dismissed by ops"]);
    assert_eq!(fixture.status(), ScheduleStatus::Dismissed);
    assert_eq!(fixture.run(Failed), ["schedule s failed"]);
}

#[test]
fn a_silence_tells_afterwards_what_is_still_wrong() {
    for is_lifted in [false, true] {
        let mut fixture = Fixture::with_channel();
        fixture.silence(Subject::Queue("a".into()), 10 * MINUTE_MS);
        fixture.run_named("a", "passing", Failed);
        fixture.run_named("a", "lasting", Failed);
        fixture.run_named("b", "other", Failed);
        fixture.run_named("a", "passing", Succeeded);
        assert_eq!(fixture.after(MINUTE_MS), ["job other in queue b failed"]);

        if is_lifted {
            fixture.silence(Subject::Queue("a".into()), 0);
        }
        assert_eq!(fixture.after(if is_lifted { 0 } else { 9 * MINUTE_MS }), ["job lasting in queue a failed"]);
    }
}

#[test]
fn a_flood_is_counted_in_few_messages_and_delays_no_other_queue() {
    for names in [1, 2_000] {
        let mut fixture = Fixture::with_channel();
        for number in 0..2_000 {
            fixture.now += 30;
            fixture.run_named("shop", &format!("receipt-{}", number % names), Failed);
        }
        let mut flood = fixture.messages();
        fixture.run_named("bank", "payroll", Failed);
        assert_eq!(fixture.told(), ["job payroll in queue bank failed"]);

        fixture.now += 5 * MINUTE_MS;
        fixture.apply(Record::Tick);
        flood.extend(fixture.messages());
        assert!(flood.len() <= 10, "{} messages", flood.len());
        assert_eq!(flood.iter().map(|message| message.contents.new_failures).sum::<u64>(), 2_000);
        assert!(fixture.ledger.alerts().count() <= 1_002);

        fixture.dismiss_all();
        fixture.now += 5 * MINUTE_MS;
        fixture.apply(Record::Tick);
        let resolved: Vec<String> =
            fixture.messages().into_iter().flat_map(|message| message.contents.resolved_keys).collect();
        for contents in flood.into_iter().map(|message| message.contents) {
            assert!(resolved.contains(&contents.shared_key.unwrap_or_else(|| contents.named[0].id())));
        }
    }
}

#[test]
fn a_merge_keeps_an_end_only_if_it_has_followed_the_last_failure() {
    let trouble = |queue: &str, text: Option<&str>| {
        Record::AlertCondition(Box::new(Subject::Queue(queue.into())), WorkKind::Worker, text.map(str::to_owned))
    };
    for failing_side in [0, 1] {
        let mut sides = split_pair(|fixture| {
            fixture.apply(trouble("ended", Some("none")));
            fixture.apply(trouble("again", Some("none")));
        });
        sides[failing_side].now += 1_000;
        sides[failing_side].apply(trouble("again", None));
        sides[failing_side].apply(trouble("again", Some("none")));
        sides[1 - failing_side].now += 2_000;
        sides[1 - failing_side].dismiss_all();

        let [loser, mut winner] = sides;
        winner.merge_with(&loser);
        assert_eq!(winner.open_alerts(), ["no worker is available for tasks in queue again"]);
    }
}

#[test]
fn an_incident_of_earlier_rules_becomes_the_alert_of_its_last_failure() {
    let mut fixture = Fixture::with_channel();
    let id = fixture.start_named("a", "payroll");
    let batch = Batch { rules: 6, ..fixture.batch(vec![finish(id, fixture.fence(id), Failed)]) };
    fixture.index += 1;
    fixture.ledger.apply_batch(Index(fixture.index), batch);
    assert_eq!(fixture.told(), ["a job in queue a failed"]);

    fixture.run_named("a", "other", Succeeded);
    assert_eq!(fixture.after(MINUTE_MS), NOTHING);
    fixture.run_named("a", "payroll", Succeeded);
    assert_eq!(fixture.told(), ["job payroll in queue a recovered"]);
}

#[test]
fn a_clock_that_was_ahead_holds_back_no_message() {
    let mut fixture = Fixture::with_channel();
    fixture.now += 1_000 * MINUTE_MS;
    fixture.run_named("a", "early", Failed);
    fixture.told();

    let since = UnixMs(fixture.now);
    fixture.now = 5_000;
    fixture.apply(Record::CorrectClock { to: UnixMs(fixture.now), since });
    fixture.run_named("a", "payroll", Failed);
    assert_eq!(fixture.told(), ["job payroll in queue a failed"]);
}
