//! Which jobs a pass of retention chooses, and what stays of them.

use super::groups::{group, submit_group};
use super::merge::split_pair;
use super::queues::submit_to;
use super::schedules::name;
use super::*;
use relais_protocol::schedules::run::GroupSize;
use relais_protocol::schedules::schedule::Overlap;
use std::ops::Range;

use AttemptOutcome::{Failed, Succeeded};

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;

impl Fixture {
    fn keeping(key: &str, value: &str) -> Self {
        let mut fixture = Self::new(4);
        fixture.apply(Record::Setting { key: key.into(), value: value.into() });
        fixture
    }

    fn run_all(&mut self, queue: &str, ids: Range<u128>, outcome: AttemptOutcome) {
        for id in ids {
            self.now += 1;
            self.apply_unchecked(submit_to(queue, 50, id, JobOptions::default()));
            self.apply_unchecked(finish(id, self.fence(id), outcome));
        }
    }

    /// Returns the jobs that a whole pass leaves after this time, by id.
    fn left_after(&mut self, ms: u64) -> Vec<u128> {
        self.now += ms;
        self.apply(Record::Tick);
        let mut pass = RetentionPass::default();
        while !pass.is_done() {
            let cleanup = pass.next_step(&self.ledger, UnixMs(self.now));
            self.apply(Record::Cleanup(Box::new(cleanup)));
        }
        self.ledger.jobs_between(JobId(0), JobId(u128::MAX), usize::MAX).iter().rev().map(|job| job.id.0).collect()
    }
}

#[test]
fn the_largest_queue_loses_the_successes_that_have_ended_first() {
    let mut fixture = Fixture::keeping("retention_count", "7");
    fixture.run_all("quiet", 1..3, Succeeded);
    fixture.run_all("busy", 3..5, Failed);
    fixture.apply(submit_to("busy", 50, 5, JobOptions::default()));
    fixture.run_all("busy", 10..2_500, Succeeded);
    fixture.end(5, Succeeded);

    assert_eq!(fixture.left_after(0).len(), 2_495, "clients may still wait for the results");
    assert_eq!(fixture.left_after(MINUTE_MS), [1, 2, 3, 4, 5, 2_498, 2_499]);
}

#[test]
fn failures_leave_some_room_for_new_results() {
    let mut fixture = Fixture::keeping("retention_count", "20");
    fixture.run_all("q", 1..41, Failed);
    fixture.run_all("q", 41..51, Succeeded);
    assert_eq!(fixture.left_after(MINUTE_MS), (23..41).chain(49..51).collect::<Vec<_>>());
}

#[test]
fn the_settings_of_a_queue_win_over_those_of_the_cluster() {
    let mut fixture = Fixture::keeping("retention_count", "1");
    fixture.apply(queues::set("long", |config| config.retention.age_ms = Some(30 * DAY_MS)));
    fixture.apply(queues::set("two", |config| config.retention.count = Some(2)));
    fixture.run_all("long", 1..4, Succeeded);
    fixture.run_all("two", 4..8, Succeeded);
    fixture.run_all("other", 8..10, Succeeded);

    assert_eq!(fixture.left_after(MINUTE_MS), [1, 2, 3, 6, 7, 9]);
    assert_eq!(fixture.left_after(8 * DAY_MS), [1, 2, 3]);
    assert!(fixture.left_after(23 * DAY_MS).is_empty());
}

#[test]
fn a_job_that_was_retried_after_it_was_chosen_stays() {
    let mut fixture = Fixture::new(1);
    fixture.run_all("q", 1..3, Failed);
    fixture.now += 8 * DAY_MS;
    let cleanup = RetentionPass::default().next_step(&fixture.ledger, UnixMs(fixture.now));

    fixture.apply(Record::retry(JobId(1)));
    fixture.end(1, Succeeded);
    assert_eq!(fixture.apply(Record::Cleanup(Box::new(cleanup))), Outcome::Forgot { count: 1, next: None });
    assert_eq!(fixture.left_after(6 * DAY_MS), [1]);
}

#[test]
fn a_pass_follows_a_limit_that_is_raised() {
    let mut fixture = Fixture::keeping("retention_count", "1");
    fixture.run_all("q", 1..1_500, Succeeded);
    fixture.now += MINUTE_MS;
    let mut pass = RetentionPass::default();
    assert!((1..1_400).contains(&pass.next_step(&fixture.ledger, UnixMs(fixture.now)).surplus.len()));

    fixture.apply(Record::Setting { key: "retention_count".into(), value: "5000".into() });
    assert!(pass.next_step(&fixture.ledger, UnixMs(fixture.now)).is_empty());
}

#[test]
fn keys_outlive_their_jobs_and_groups_also_through_a_merge() {
    let keyed = |key: &str| JobOptions { idempotency_key: Some(key.into()), ..JobOptions::default() };
    let [mut loser, mut winner] = split_pair(|_| {});
    loser.apply(Record::Setting { key: "retention".into(), value: "1s".into() });
    loser.apply(queues::pause("default", true));
    loser.apply(submit(1, keyed("job")));
    loser.apply(submit_group(1, GroupSize::Count(2), keyed("array")));
    loser.apply(Record::Cancel { job: JobId(1), reason: "".into() });
    loser.apply(Record::CancelGroup { group: group(1), reason: "".into() });
    assert!(loser.left_after(20_000).is_empty());

    winner.now = loser.now;
    winner.merge_with(&loser);
    for mut side in [loser, winner] {
        side.ledger = side.load_snapshot();
        assert_eq!(
            side.apply(submit(2, keyed("job"))),
            Outcome::Submitted { id: JobId(1), deduplicated: true, state: StateName::Cancelled }
        );
        assert_eq!(
            side.apply(submit_group(2, GroupSize::Count(2), keyed("array"))),
            Outcome::Grouped { id: group(1), count: 2, deduplicated: true }
        );

        assert!(side.left_after(DAY_MS).is_empty());
        assert_eq!([JobId(1), group(1).as_job()].map(|id| side.ledger.deleted_job(id)), [None, None]);
    }
}

#[test]
fn the_last_runs_stay_and_so_do_failed_ones_until_they_are_dismissed() {
    let mut fixture = Fixture::keeping("retention_runs", "2");
    fixture.schedule(Overlap::Allow, |_| {});
    let runs = [Succeeded, Failed, Failed, Failed, Failed].map(|outcome| {
        let run = fixture.fire();
        fixture.end(run, outcome);
        run
    });
    fixture.restart();
    assert_eq!(fixture.left_after(30 * DAY_MS), runs[1..]);

    fixture.dismiss_all();
    assert_eq!(fixture.left_after(0), runs[3..]);
    fixture.apply(Record::ScheduleRemoved(name("s")));
    assert!(fixture.left_after(0).is_empty());
}

#[test]
fn keys_of_0_7_0_hold_after_the_upgrade_and_new_ones_obey_the_setting() {
    let keyed = |key: &str| JobOptions { idempotency_key: Some(key.into()), ..JobOptions::default() };
    let is_repeat = |outcome: Outcome| matches!(outcome, Outcome::Submitted { deduplicated: true, .. });
    let mut fixture = Fixture::keeping("retention", "1s");
    fixture.apply(queues::pause("default", true));

    fixture.index += 1;
    let by_old_rules = Batch { rules: 7, ..fixture.batch(vec![submit(1, keyed("old"))]) };
    fixture.ledger.apply_batch(Index(fixture.index), by_old_rules);
    fixture.apply(Record::Setting { key: "idempotency_retention".into(), value: "10m".into() });
    fixture.apply(submit(2, keyed("new")));
    for job in [JobId(1), JobId(2)] {
        fixture.apply(Record::Cancel { job, reason: "".into() });
    }
    assert!(fixture.left_after(MINUTE_MS).is_empty());

    fixture.ledger = fixture.load_snapshot();
    assert!(is_repeat(fixture.apply(submit(3, keyed("old")))) && is_repeat(fixture.apply(submit(4, keyed("new")))));
    fixture.left_after(10 * MINUTE_MS);
    assert!(is_repeat(fixture.apply(submit(5, keyed("old")))) && !is_repeat(fixture.apply(submit(6, keyed("new")))));
}
