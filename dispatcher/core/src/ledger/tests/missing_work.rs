//! Work that was due and didn't succeed is reported, and no other success hides it.

use super::merge::split_pair;
use super::schedules::{fire, name};
use super::*;
use crate::dispatcher::schedules::Schedules;
use AttemptOutcome::{Failed, Succeeded};
use relais_protocol::alerts::alert::Subject;
use relais_protocol::alerts::alert_rule::AlertRule;
use relais_protocol::fields::field;
use relais_protocol::schedules::run::MissedRuns;
use relais_protocol::schedules::schedule::{Overlap, Schedule};

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;
const NOTHING: [&str; 0] = [];

fn late_after(ms: u64) -> impl FnOnce(&mut Schedule) {
    move |schedule| schedule.fields.set(field::Alert(AlertRule { to: None, late_ms: Some(ms) }))
}

impl Fixture {
    fn record_missed(&mut self, count: u64) -> u64 {
        let mut missed = fire(&self.ledger, "s", self.now + count * 1_000);
        missed.fields.set(field::Time(UnixMs(self.now + 1_000)));
        let times = (1..=count).map(|nth| UnixMs(self.now + nth * 1_000)).collect();
        missed.fields.set(field::MissedRuns(MissedRuns { count, times }));
        let last = missed.scheduled_at.0;
        self.now = last + 2 * MINUTE_MS;
        self.apply(Record::ScheduleMissed(Box::new(missed), count));
        last
    }

    /// Also waits for as long as a report of the outage could come.
    fn miss(&mut self, count: u64) -> u64 {
        let last = self.record_missed(count);
        self.now += 5_000;
        self.apply(Record::Tick);
        last
    }

    /// Starts a job whose payload holds its arguments, like a task's.
    fn start_task(&mut self, id: u128, order: u32) {
        let Record::NodeUp { node, incarnation, mut facts } = up(1, 1, 4) else { unreachable!() };
        facts.kinds = vec!["charge".into()];
        self.apply_unchecked(Record::NodeUp { node, incarnation, facts });

        let Record::Submit(mut task) = submit(id, JobOptions::default()) else { unreachable!() };
        task.spec.kind = "charge".into();
        task.spec.name = "charge".into();
        task.spec.payload = format!(r#"{{"args":[{order}],"celery":{{"id":"{id}"}}}}"#);
        self.apply_unchecked(Record::Submit(task));
    }

    fn run_task(&mut self, id: u128, order: u32, outcome: AttemptOutcome) {
        self.start_task(id, order);
        assert_eq!(self.apply_unchecked(finish(id, self.fence(id), outcome)), Outcome::Done);
    }

    fn commands(&self) -> Vec<String> {
        self.ledger.alerts().filter_map(|state| self.ledger.next_command_for(state)).collect()
    }
}

#[test]
fn an_unreadable_schedule_has_an_alert_until_it_is_corrected() {
    let mut fixture = Fixture::with_channel();
    let finance = AlertRule { to: Some(vec!["finance".into()]), late_ms: None };
    fixture.schedule(Overlap::Allow, |schedule| {
        schedule.cron = "0 0 * * someday".into();
        schedule.fields.set(field::Alert(finance));
    });
    assert_eq!(fixture.review_after(MINUTE_MS), ["schedule s failed"]);

    let alert = fixture.ledger.alerts().next().unwrap();
    assert_eq!(alert.to, ["finance"]);
    assert!(alert.alert.cause.text.text().contains("`0 0 * * someday` is not a valid cron expression"));
    assert_eq!(fixture.ledger.review_schedules(), []);

    fixture.schedule(Overlap::Allow, |_| {});
    assert_eq!(fixture.review_after(MINUTE_MS), ["schedule s recovered"]);

    fixture.schedule(Overlap::Allow, |schedule| schedule.time_zone = "Mars/Olympus".into());
    assert_eq!(fixture.review_after(MINUTE_MS), ["schedule s failed"]);
    fixture.apply(Record::ScheduleRemoved(name("s")));
    assert!(fixture.ledger.alerts().all(|state| !state.is_open()));
}

#[test]
fn a_missed_run_is_reported_and_only_its_own_success_is_a_recovery() {
    let mut fixture = Fixture::with_channel();
    let time = fixture.miss(1);
    assert_eq!((fixture.told(), fixture.status()), (vec!["schedule s missed a run".into()], ScheduleStatus::Missed));
    assert_eq!(fixture.commands(), [format!("relais schedules trigger s --time {}", UnixMs(time))]);
    fixture.run_for_time(time, Succeeded);
    assert_eq!(fixture.after(MINUTE_MS), ["the missed runs of schedule s succeeded"]);

    fixture.miss(7);
    assert_eq!(fixture.messages()[0].contents.new_failures, 7);
    fixture.now += MINUTE_MS;
    assert_eq!(fixture.run(Succeeded), ["the alert for the missed runs of schedule s was closed"]);
    assert_eq!(fixture.status(), ScheduleStatus::Ok);
}

#[test]
fn the_message_about_an_outage_includes_its_missed_runs() {
    let mut fixture = Fixture::with_channel();
    let time = fixture.record_missed(1);
    fixture.now += 1_000;
    fixture.apply(Record::MajorityWasLost(2 * MINUTE_MS));

    let named = fixture.messages().remove(0).contents.named;
    let summaries = Vec::from_iter(named.iter().map(|state| state.summary()));
    assert_eq!(summaries, ["the cluster recovered after losing its majority", "schedule s missed a run"]);
    assert_eq!(fixture.after(MINUTE_MS), NOTHING);
    fixture.run_for_time(time, Succeeded);
    assert_eq!(fixture.after(MINUTE_MS), ["the missed runs of schedule s succeeded"]);
}

#[test]
fn times_that_overlap_drops_after_a_short_outage_are_quiet() {
    for (outage_s, reported) in [(30, None), (100, Some(40))] {
        let mut fixture = Fixture::with_channel();
        fixture.schedule(Overlap::Forbid, |_| {});
        let mut timer = Schedules::default();
        timer.begin(&fixture.ledger);

        fixture.now += outage_s * 1_000;
        for record in timer.due(&fixture.ledger, UnixMs(fixture.now)).concat() {
            fixture.apply(record);
        }
        fixture.now += 5_000;
        fixture.apply(Record::Tick);
        assert_eq!(fixture.messages().first().map(|message| message.contents.new_failures), reported);
    }
}

#[test]
fn missed_runs_can_be_made_up_in_any_order() {
    let mut fixture = Fixture::with_channel();
    let last = fixture.miss(3);
    for time in [last - 1_000, last, last] {
        fixture.run_for_time(time, Succeeded);
    }
    assert_eq!(fixture.open_alerts(), ["schedule s missed a run"]);
    assert_eq!(fixture.commands(), [format!("relais schedules trigger s --time {}", UnixMs(last - 2_000))]);
    fixture.run_for_time(last - 2_000, Succeeded);
    assert_eq!(fixture.open_alerts(), NOTHING);
}

#[test]
fn cancelling_a_run_that_hangs_is_no_recovery() {
    let mut fixture = Fixture::with_channel();
    fixture.schedule(Overlap::Allow, late_after(5_000));
    let hangs = JobId(fixture.fire());
    fixture.run(Succeeded);
    assert_eq!(fixture.after(5_000), ["schedule s is late"]);
    assert_eq!(fixture.commands(), [format!("relais explain {hangs}")]);

    fixture.apply(Record::Cancel { job: hangs, reason: "".into() });
    fixture.end(hangs.0, AttemptOutcome::Cancelled);
    assert_eq!(fixture.after(5_000), ["the alert for schedule s was closed"]);
}

#[test]
fn a_command_without_a_name_only_recovers_with_the_same_variables() {
    let mut fixture = Fixture::with_channel();
    for (id, file, outcome, open) in [(1, "a", Failed, 1), (2, "b", Succeeded, 1), (3, "a", Succeeded, 0)] {
        let Record::Submit(mut job) = submit(id, JobOptions::default()) else { unreachable!() };
        job.spec.kind = "exec".into();
        job.spec.payload = format!(r#"{{"command":["load"],"env":{{"FILE":"{file}"}}}}"#);
        fixture.apply(Record::Submit(job));
        fixture.end(id, outcome);
        assert_eq!(fixture.open_alerts().len(), open, "after job {id}");
    }
}

#[test]
fn an_open_failure_does_not_hide_a_missed_run() {
    let mut fixture = Fixture::with_channel();
    fixture.run(Failed);
    fixture.miss(2);
    assert_eq!(fixture.told(), ["schedule s missed 2 runs"]);
}

#[test]
fn times_that_pass_while_the_cluster_is_paused_are_quiet() {
    let mut fixture = Fixture::with_channel();
    fixture.schedule(Overlap::Allow, late_after(1_000));
    let missed = fire(&fixture.ledger, "s", fixture.now + 1_000);
    for paused in [true, false] {
        fixture.apply(Record::Setting { key: "paused".into(), value: paused.to_string() });
        fixture.now += MINUTE_MS;
    }
    assert_eq!(fixture.apply(Record::ScheduleMissed(Box::new(missed), 1)), Outcome::Done);
    assert_eq!(fixture.after(DAY_MS), NOTHING);
}

#[test]
fn later_successes_do_not_hide_a_run_that_hangs() {
    let mut fixture = Fixture::with_channel();
    fixture.schedule(Overlap::Allow, late_after(200_000));
    let (first, second) = (fixture.fire(), fixture.fire());

    // This is more than the log of a schedule keeps.
    let told: Vec<String> = (0..250).flat_map(|_| fixture.run(Succeeded)).collect();
    assert_eq!(told, ["schedule s is late"]);
    let late_job = |fixture: &Fixture| fixture.ledger.alerts().next().unwrap().alert.cause.job;
    assert_eq!(late_job(&fixture), Some(JobId(first)));

    fixture.end(first, Succeeded);
    assert_eq!((fixture.told(), late_job(&fixture)), (vec![], Some(JobId(second))));
    fixture.end(second, Succeeded);
    assert_eq!(fixture.told(), ["schedule s recovered"]);
}

#[test]
fn a_dismissal_covers_the_run_that_hangs() {
    let mut fixture = Fixture::with_channel();
    fixture.schedule(Overlap::Allow, late_after(5_000));
    fixture.fire();
    assert_eq!(fixture.after(5_000), ["schedule s is late"]);
    fixture.dismiss_all();
    fixture.after(MINUTE_MS);
    assert_eq!([fixture.run(Succeeded), fixture.after(MINUTE_MS)].concat(), NOTHING);
}

#[test]
fn a_task_recovers_only_when_each_failed_call_has_succeeded() {
    let mut fixture = Fixture::with_channel();
    fixture.run_task(1, 13, Failed);
    assert_eq!(fixture.told(), ["job charge in queue default failed"]);
    fixture.run_task(2, 14, Succeeded);
    fixture.run_task(3, 15, Failed);
    assert_eq!(fixture.after(15_000), ["job charge in queue default failed"], "another order is news");

    fixture.run_task(4, 15, Succeeded);
    assert_eq!((fixture.after(DAY_MS), fixture.commands()), (vec![], vec![format!("relais retry {}", JobId(1))]));
    fixture.apply(Record::retry(JobId(1)));
    fixture.end(1, Succeeded);
    assert_eq!(fixture.told(), ["job charge in queue default recovered"]);
}

#[test]
fn a_bulk_retry_resolves_more_failures_than_an_alert_lists() {
    let mut fixture = Fixture::with_channel();
    (1..=50).for_each(|id| fixture.run_task(id, id as u32, Failed));
    for id in (1..=50).rev() {
        assert_eq!(fixture.open_alerts().len(), 1, "job {id} has not succeeded yet");
        let expected = if id > 30 { format!("retry {}", JobId(id)) } else { "--state failed,expired".to_owned() };
        assert!(fixture.commands()[0].ends_with(&expected), "{:?}", fixture.commands());
        fixture.apply(Record::retry(JobId(id)));
        fixture.end(id, Succeeded);
    }
    assert_eq!(fixture.open_alerts(), NOTHING);
}

#[test]
fn routine_failures_are_all_counted_in_few_messages_and_need_no_dismissal() {
    let mut fixture = Fixture::with_channel();
    let mut messages = Vec::new();
    for id in 1..=1_440 {
        fixture.now += MINUTE_MS;
        fixture.run_task(id, id as u32, if id % 10 == 1 { Failed } else { Succeeded });
        messages.extend(fixture.messages());
    }
    assert!(messages.len() <= 10, "{} messages in a day", messages.len());
    assert_eq!(fixture.open_alerts().len(), 1);

    fixture.now += DAY_MS;
    fixture.apply(Record::Tick);
    messages.extend(fixture.messages());
    assert_eq!(messages.iter().map(|message| message.contents.new_failures).sum::<u64>(), 144);
    assert!(messages.iter().all(|message| message.alert.event.as_str() == "failed"));
    assert_eq!(fixture.after(2 * DAY_MS), ["the alert for job charge in queue default was closed"]);
}

#[test]
fn a_late_task_that_succeeds_does_not_hide_another_that_hangs() {
    let mut fixture = Fixture::with_channel();
    fixture.apply(Record::Setting { key: "alert_late".into(), value: "5s".into() });
    (1..=3).for_each(|id| fixture.start_task(id, id as u32));
    assert_eq!(fixture.after(5_000), ["job charge in queue default is late"]);

    fixture.end(3, Succeeded);
    fixture.end(1, Succeeded);
    assert_eq!(fixture.commands(), [format!("relais explain {}", JobId(2))]);
    fixture.end(2, Succeeded);
    assert_eq!(fixture.open_alerts(), NOTHING);
}

#[test]
fn a_recovery_on_one_side_of_a_split_does_not_hide_a_failure_on_the_other() {
    let [mut loser, mut winner] = split_pair(Fixture::set_default_channel);
    loser.run_task(101, 13, Failed);
    winner.now += MINUTE_MS;
    winner.run_task(102, 14, Failed);
    winner.run_task(103, 14, Succeeded);

    winner.merge_with(&loser);
    assert_eq!(winner.commands(), [format!("relais retry {}", JobId(101))]);
}

#[test]
fn the_suggested_command_follows_what_happens_to_the_job() {
    let mut fixture = Fixture::with_channel();
    fixture.run_task(1, 13, Failed);
    fixture.apply(Record::retry(JobId(1)));
    assert_eq!(fixture.commands(), [format!("relais explain {}", JobId(1))]);

    fixture.end(1, Failed);
    fixture.apply(Record::Delete { job: JobId(1) });
    assert_eq!(fixture.commands(), ["relais jobs --queue default --state failed,expired"]);
}

#[test]
fn a_followed_job_alerts_unless_its_client_dismisses_the_alert() {
    for is_dismissed in [true, false] {
        let mut fixture = Fixture::with_channel();
        let Record::Submit(mut followed) = submit(1, JobOptions::default()) else { unreachable!() };
        followed.spec.fields.set(field::Followed(()));
        fixture.apply(Record::Submit(followed));
        fixture.end(1, Failed);
        assert_eq!(fixture.after(9_000), NOTHING);

        if is_dismissed {
            fixture.dismiss_all();
        }
        assert_eq!(fixture.after(1_000).is_empty(), is_dismissed);
    }
}

#[test]
fn silencing_a_node_covers_the_late_runs_that_wait_for_it() {
    for (silenced, expected) in [("n1", &[][..]), ("n2", &["schedule s is late"])] {
        let mut fixture = Fixture::with_channel();
        fixture.schedule(Overlap::Allow, late_after(5_000));
        fixture.silence(Subject::Node(silenced.into()), 10 * MINUTE_MS);
        fixture.set_state(1, NodeState::Left);
        fixture.fire();
        assert_eq!(fixture.after(5_000), expected);
        assert_eq!(fixture.after(10 * MINUTE_MS).len(), 1 - expected.len(), "it is reported when the silence ends");
    }
}

#[test]
fn a_schedule_that_accepts_dropped_runs_leaves_one_run_for_an_absent_node() {
    for (deadline, expected) in [(Some(MINUTE_MS), "expired"), (None, "queued")] {
        let mut fixture = Fixture::with_channel();
        fixture.schedule(Overlap::Allow, |schedule| schedule.fields.extend(deadline.map(field::StartDeadline)));
        fixture.set_state(1, NodeState::Left);
        let runs = [(); 3].map(|()| fixture.fire());
        assert_eq!(runs.map(|run| fixture.state(run).as_str()), [expected, expected, "queued"]);
        assert_eq!(fixture.told().is_empty(), deadline.is_none());
    }
}

#[test]
fn a_run_without_slots_starts_on_a_full_node_but_not_on_one_that_has_none() {
    for (slots, expected) in [(1, StateName::Running), (0, StateName::Queued)] {
        let mut fixture = Fixture::new(slots);
        (1..=2).for_each(|id| _ = fixture.apply(submit(id, JobOptions::default())));
        fixture.schedule(Overlap::Allow, |schedule| schedule.job.options.get_or_insert_default().requires.slots = 0);
        let runs = [(); 3].map(|()| fixture.fire());
        assert_eq!(runs.map(|run| fixture.state(run)), [expected; 3]);
        assert_eq!(fixture.state(2), StateName::Queued);
        assert!(fixture.ledger.schedule(&name("s")).unwrap().0.schedule.takes_no_slot());
    }
}
