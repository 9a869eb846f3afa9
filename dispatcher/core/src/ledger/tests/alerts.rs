//! Alerts: which changes make a message.

use super::schedules::name;
use super::*;
use relais_protocol::alerts::alert_message::AlertMessage;
use relais_protocol::alerts::alert_rule::AlertRule;
use relais_protocol::fields::field;
use relais_protocol::schedules::run::GroupSize;
use relais_protocol::schedules::schedule::Overlap;

use AttemptOutcome::{Failed, Succeeded};

const HOUR_MS: u64 = 3_600_000;
const NOTHING: [&str; 0] = [];

fn rule(late_ms: Option<u64>) -> field::Alert {
    field::Alert(AlertRule { to: Some(vec!["ops".into()]), late_ms })
}

impl Fixture {
    /// Takes the waiting messages, as the dispatcher does.
    pub(super) fn messages(&mut self) -> Vec<AlertMessage> {
        let names: Vec<String> = self.ledger.message_names().cloned().collect();
        let take = |name: String| {
            let message = self.ledger.message(&name).unwrap();
            self.apply_unchecked(AlertMessage::remove(&name));
            message
        };
        names.into_iter().map(take).collect()
    }

    /// Takes the waiting messages after a restart, and returns their headlines.
    pub(super) fn told(&mut self) -> Vec<String> {
        self.restart();
        let headline = |message: AlertMessage| {
            if message.is_reminder {
                format!("{}, {} times", message.summary(), message.alert.count)
            } else {
                message.summary()
            }
        };
        self.messages().into_iter().map(headline).collect()
    }

    pub(super) fn after(&mut self, ms: u64) -> Vec<String> {
        self.now += ms;
        self.apply(Record::Tick);
        self.told()
    }

    pub(super) fn run(&mut self, outcome: AttemptOutcome) -> Vec<String> {
        let run = self.fire();
        self.end(run, outcome);
        self.told()
    }

    pub(super) fn set_default_channel(&mut self) {
        self.apply(Record::Setting { key: "alert_to".into(), value: "ops".into() });
    }
}

#[test]
fn repeats_become_a_count_with_one_reminder_a_day() {
    let mut fixture = Fixture::new(1);
    fixture.schedule(Overlap::Allow, |schedule| schedule.fields.set(rule(Some(HOUR_MS))));
    assert_eq!(fixture.run(Succeeded), NOTHING);
    assert_eq!(fixture.run(Failed), ["schedule s failed"]);
    assert_eq!([fixture.run(Failed), fixture.run(Failed), fixture.after(60_000)].concat(), NOTHING);
    assert_eq!(fixture.after(60_000), ["schedule s failed, 3 times"]);
    assert_eq!(fixture.after(23 * HOUR_MS), NOTHING);
    assert_eq!(fixture.after(HOUR_MS), ["schedule s failed, 3 times"]);
    assert_eq!(fixture.run(Succeeded), ["schedule s recovered"]);
    assert_eq!([fixture.run(Succeeded), fixture.after(48 * HOUR_MS)].concat(), NOTHING);
    assert_eq!((fixture.ledger.next_due(), fixture.ledger.documents.all_rows().len()), (None, 0));
}

#[test]
fn a_run_that_hangs_is_late_but_the_times_skipped_for_it_are_not() {
    let mut fixture = Fixture::new(1);
    fixture.schedule(Overlap::Forbid, |schedule| schedule.fields.set(rule(Some(5_000))));
    let hangs = fixture.fire();
    fixture.fire();
    assert_eq!((fixture.after(3_999), fixture.after(1)), (vec![], vec!["schedule s is late".to_owned()]));
    fixture.now += 10_000;
    fixture.end(hangs, Succeeded);
    assert_eq!(fixture.told(), ["schedule s recovered"]);
    assert_eq!(fixture.after(HOUR_MS), NOTHING);

    fixture.fire();
    assert_eq!(fixture.after(5_000), ["schedule s is late"]);
    fixture.apply(Record::SchedulePaused { name: name("s"), on: true });
    assert_eq!(fixture.after(60_000), ["the alert for schedule s was closed"]);
    assert_eq!(fixture.after(48 * HOUR_MS), NOTHING);
}

#[test]
fn a_schedule_that_flaps_does_not_flood_its_channel() {
    let mut fixture = Fixture::new(1);
    fixture.schedule(Overlap::Allow, |schedule| schedule.fields.set(rule(None)));
    let told: Vec<String> = (0..50).flat_map(|_| [fixture.run(Failed), fixture.run(Succeeded)].concat()).collect();
    assert_eq!((told.len(), told[6].as_str()), (7, "schedule s failed"), "{told:?}");
    assert_eq!(fixture.after(HOUR_MS), ["schedule s recovered"]);
}

#[test]
fn only_the_final_failure_of_a_job_is_told() {
    let mut fixture = Fixture::new(1);
    fixture.set_default_channel();
    fixture.apply(submit(
        1,
        JobOptions { retry: RetryPolicy { max_attempts: 2, ..RetryPolicy::default() }, ..JobOptions::default() },
    ));
    fixture.end(1, Failed);
    assert_eq!(fixture.after(1_000), NOTHING);
    fixture.end(1, Failed);
    assert_eq!(fixture.told(), ["job noop in queue default failed"]);
    fixture.apply(Record::retry(JobId(1)));
    fixture.end(1, Succeeded);
    assert_eq!(fixture.after(1_000), ["job noop in queue default recovered"]);
}

#[test]
fn an_array_is_late_once_and_fails_once() {
    let mut fixture = Fixture::new(3);
    let Record::SubmitGroup(mut array) = groups::submit_group(9, GroupSize::Count(3), JobOptions::default()) else {
        unreachable!()
    };
    array.spec.name = "parts".into();
    array.spec.fields.set(rule(Some(5_000)));
    fixture.apply(Record::SubmitGroup(array));
    assert_eq!(fixture.after(5_000), ["job parts is late"]);
    (0..3).for_each(|index| fixture.end(groups::group(9).member(index).0, Failed));
    assert_eq!(fixture.after(1_000), ["job parts failed"]);
    assert_eq!(
        fixture.ledger.alerts().next().unwrap().alert.cause.text,
        "3 of 3 jobs failed; example error: exit code 1"
    );
}

#[test]
fn the_cluster_tells_of_its_own_trouble_once() {
    let mut fixture = Fixture::new(1);
    fixture.set_default_channel();
    fixture.apply(submit(1, JobOptions::default()));
    let lost =
        Record::NodeStateChanged { node: NodeId(1), incarnation: Incarnation(1), node_state: NodeState::Offline };
    let overdue = Record::BackupOverdue(Some("no space".into()));
    for (record, expected) in [
        (lost, "node n1 is lost"),
        (up(1, 2, 1), "node n1 recovered"),
        (overdue, "the scheduled backup is overdue"),
        (Record::BackupOverdue(None), "scheduled backups are working again"),
        (Record::MajorityWasLost(9_000), "the cluster recovered after losing its majority"),
    ] {
        fixture.apply(record.clone());
        fixture.apply(record);
        assert_eq!(fixture.after(1_000), [expected]);
    }
}

#[test]
fn after_a_dismissal_the_next_time_can_be_late_again() {
    let mut fixture = Fixture::new(1);
    fixture.schedule(Overlap::Forbid, |schedule| schedule.fields.set(rule(Some(5_000))));
    for _ in 0..2 {
        fixture.fire();
        assert_eq!(fixture.after(5_000), ["schedule s is late"]);
        fixture.dismiss_all();
        fixture.after(HOUR_MS);
    }
}
