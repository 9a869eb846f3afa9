//! Schedules that have only defaults, simulated for a week in steps of a minute.

use super::schedules::{name, set};
use super::*;
use crate::dispatcher::schedules::Schedules;
use relais_protocol::alerts::alert_message::AlertMessage;
use relais_protocol::alerts::alert_state::{AlertState, WorkKind};
use relais_protocol::schedules::schedule::Overlap;

const MINUTE_MS: u64 = 60_000;
const DAY: u64 = 24 * 60;
/// The minute from which the schedules of a bad week go wrong.
const TROUBLE_AT: u64 = 3 * DAY;

/// A name, a cron expression, the overlap policy, and the minutes that a run takes.
const PLANS: [(&str, &str, Overlap, u64); 6] = [
    ("crowded", "* * * * *", Overlap::Forbid, 5),
    ("backlog", "*/30 * * * *", Overlap::Queue, 35),
    ("slow", "0 * * * *", Overlap::Forbid, 90),
    ("latest", "*/20 * * * *", Overlap::Replace, 10),
    ("nightly", "30 2 * * *", Overlap::Allow, 5 * 60),
    ("weekdays", "0 9 * * 1-5", Overlap::Allow, 1),
];

/// Returns each alert that a message names, with the minute of that message.
fn week(slots: u32, minutes_taken: impl Fn(u64, u64) -> u64) -> Vec<(u64, AlertState)> {
    let mut fixture = Fixture::new(slots);
    fixture.set_default_channel();
    for (name, cron, overlap, _) in PLANS {
        fixture.apply(set(name, cron, overlap));
    }
    let mut timer = Schedules::default();
    timer.begin(&fixture.ledger);

    let mut named = Vec::new();
    for minute in 1..7 * DAY {
        fixture.now = minute * MINUTE_MS;
        for (id, fence) in fixture.ledger.running_on(NodeId(1)).collect::<Vec<_>>() {
            let job = fixture.ledger.job(id).unwrap();
            let started = job.attempts[0].started_at.0 / MINUTE_MS;
            let (.., usual) = PLANS.into_iter().find(|plan| plan.0 == job.spec.name).unwrap();
            if job.cancel.is_some() {
                fixture.apply_unchecked(finish(id.0, fence, AttemptOutcome::Cancelled));
            } else if minute - started >= minutes_taken(started, usual) {
                fixture.apply_unchecked(finish(id.0, fence, AttemptOutcome::Succeeded));
            }
        }

        for record in timer.due(&fixture.ledger, UnixMs(fixture.now)).concat() {
            fixture.apply_unchecked(record);
        }
        fixture.review();
        fixture.apply_unchecked(Record::Tick);
        let alerts = fixture.messages().into_iter().flat_map(|message| message.contents.named);
        named.extend(alerts.map(|state| (minute, state)));
    }
    named
}

#[test]
fn a_healthy_week_sends_nothing() {
    // Every third day is half as slow again.
    let named = week(16, |started, usual| if started / DAY % 3 == 2 { usual + usual / 2 } else { usual });
    assert_eq!(Vec::from_iter(named.iter().map(|(minute, state)| (*minute, state.summary()))), []);
}

#[test]
fn every_schedule_that_stops_succeeding_is_reported() {
    // Hung runs are skipped over, queued behind or replaced. With few slots, they also keep the other schedules from starting.
    for slots in [4, 64] {
        let named = week(slots, |started, usual| if started >= TROUBLE_AT { u64::MAX } else { usual });
        for (name, ..) in PLANS {
            let is_about_it = |state: &AlertState| state.alert.subject.name() == Some(name);
            let (minute, state) = named.iter().find(|(_, state)| is_about_it(state)).expect(name);
            let latest = if matches!(name, "nightly" | "weekdays") { 2 * DAY } else { 6 * 60 };
            assert!((TROUBLE_AT..TROUBLE_AT + latest).contains(minute), "{name} with {slots} slots: minute {minute}");
            assert_eq!(state.work.kind, WorkKind::NoSuccess);
        }
    }
}

#[test]
fn the_alert_ends_with_a_success_or_a_pause_and_does_not_repeat_a_failure() {
    const HOUR_MS: u64 = 60 * MINUTE_MS;
    let mut fixture = Fixture::with_channel();
    let run = fixture.fire();
    assert_eq!(fixture.review_after(HOUR_MS - 1_000), [""; 0]);
    assert_eq!(fixture.review_after(2_000), ["schedule s isn't succeeding"]);
    assert_eq!(fixture.status(), ScheduleStatus::Late);
    fixture.end(run, AttemptOutcome::Succeeded);
    assert_eq!(fixture.after(MINUTE_MS), ["schedule s is succeeding again"]);

    fixture.now += HOUR_MS;
    assert_eq!(fixture.run(AttemptOutcome::Failed), ["schedule s failed"]);
    fixture.dismiss_all();
    assert_eq!(fixture.review_after(9 * HOUR_MS), ["the alert for schedule s was dismissed by ops"]);

    fixture.fire();
    assert_eq!(fixture.review_after(3 * HOUR_MS), ["schedule s isn't succeeding"]);
    fixture.apply(Record::SchedulePaused { name: name("s"), on: true });
    assert_eq!(fixture.review_after(9 * HOUR_MS), ["the alert for schedule s was closed"]);
}

#[test]
fn schedules_that_fail_together_share_their_messages() {
    let mut fixture = Fixture::new(40);
    fixture.set_default_channel();
    let mut timer = Schedules::default();
    for number in 0..30 {
        fixture.apply(set(&format!("load-{number}"), "0 * * * *", Overlap::Allow));
    }
    timer.begin(&fixture.ledger);
    fixture.now = 60 * MINUTE_MS;
    for record in timer.due(&fixture.ledger, UnixMs(fixture.now)).concat() {
        fixture.apply(record);
    }

    for (id, fence) in fixture.ledger.running_on(NodeId(1)).collect::<Vec<_>>() {
        fixture.apply(finish(id.0, fence, AttemptOutcome::Failed));
    }
    let mut messages = fixture.messages();
    assert_eq!(messages.len(), 1, "the first failure doesn't wait");
    fixture.now += 1_000;
    fixture.apply(Record::Tick);
    messages.extend(fixture.messages());

    let count = |message: &AlertMessage| message.contents.named.len() as u64 + message.contents.more;
    assert_eq!(Vec::from_iter(messages.iter().map(count)), [1, 29]);

    for number in 0..10 {
        let lone = name(&format!("lone-{number}"));
        fixture.apply(set(lone.as_str(), "0 0 1 1 *", Overlap::Allow));
        let job = JobId(number + 1);
        fixture.apply(Record::ScheduleTriggered { name: lone, job, by: String::new(), fields: Default::default() });
        fixture.end(job.0, AttemptOutcome::Failed);
        assert!(fixture.after(30_000).iter().any(|summary| summary.contains(&format!("lone-{number}"))));
    }
}
