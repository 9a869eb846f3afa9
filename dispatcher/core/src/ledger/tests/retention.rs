//! Retention of ended jobs.

use super::*;
use relais_protocol::jobs::spec::{Condition, Dependency, OnConflict, Unique};

/// Returns a ledger with jobs 1 to `count`, which ended one second after the other. They are old enough not to be
/// submitted again.
fn ended(count: u128) -> Fixture {
    let mut fixture = Fixture::new(1);
    for id in 1..=count {
        fixture.now += 1_000;
        fixture.apply_unchecked(submit(id, JobOptions::default()));
        let fence = fixture.fence(id);
        fixture.apply_unchecked(finish(id, fence, AttemptOutcome::Succeeded));
    }
    fixture.ledger.check_invariants().unwrap();
    fixture.now += 20_000;
    fixture
}

fn remaining_jobs(fixture: &Fixture) -> Vec<u128> {
    let jobs = fixture.ledger.jobs_between(JobId(0), JobId(u128::MAX), usize::MAX);
    jobs.iter().rev().map(|job| job.id.0).collect()
}

/// Sets the maximum number of ended jobs, so that there are `count` too many.
fn keep_all_but(fixture: &mut Fixture, count: u64) {
    let kept = fixture.ledger.ended_count().saturating_sub(count).max(1);
    fixture.apply(Record::Setting { key: "retention_count".into(), value: kept.to_string() });
}

fn forget(fixture: &mut Fixture, from: u128, before: u64, surplus: u32) -> (u32, Option<u128>) {
    keep_all_but(fixture, surplus.into());
    let record = Record::Forget { from: JobId(from), before: UnixMs(before), surplus };
    match fixture.apply(record) {
        Outcome::Forgot { count, next } => (count, next.map(|id| id.0)),
        other => panic!("{other:?}"),
    }
}

#[test]
fn old_jobs_are_deleted() {
    let mut fixture = ended(10);
    // The clock began at 1,000, so job n ended at 1,000 + n × 1,000.
    assert_eq!(forget(&mut fixture, 0, 5_500, 0), (4, None));
    assert_eq!(remaining_jobs(&fixture), [5, 6, 7, 8, 9, 10]);
    assert_eq!((forget(&mut fixture, 0, 0, 2), remaining_jobs(&fixture)), ((2, None), vec![7, 8, 9, 10]));
    assert_eq!(fixture.ledger.ended_count(), 4);
}

#[test]
fn jobs_with_future_ids_are_deleted_on_time() {
    let mut fixture = ended(10);
    let ahead = u128::from(fixture.now + 365 * 86_400_000) << 80;
    fixture.apply(submit(ahead, JobOptions::default()));
    fixture.apply(finish(ahead, fixture.fence(ahead), AttemptOutcome::Succeeded));
    let before = fixture.now + 1;
    assert_eq!(forget(&mut fixture, 0, 5_500, 0), (4, None));
    fixture.now += 20_000;
    fixture.apply(submit(1_000, JobOptions::default()));
    assert_eq!(forget(&mut fixture, 0, before, 0), (7, None));
    assert_eq!(remaining_jobs(&fixture), [1_000]);
}

#[test]
fn steps_are_limited_and_can_be_continued() {
    let mut fixture = ended(2_100);
    let all = fixture.now + 1;
    assert_eq!(forget(&mut fixture, 0, all, 0), (1_000, Some(1_001)));
    assert_eq!(forget(&mut fixture, 1_001, all, 0), (1_000, Some(2_001)));
    assert_eq!(forget(&mut fixture, 2_001, all, 0), (100, None));
    assert!(remaining_jobs(&fixture).is_empty());
}

#[test]
fn unfinished_required_and_keyed_jobs_are_kept() {
    let mut fixture = ended(1);
    fixture.apply(submit(2, JobOptions { idempotency_key: Some("k".into()), ..JobOptions::default() }));
    let fence = fixture.fence(2);
    fixture.apply(finish(2, fence, AttemptOutcome::Succeeded));
    fixture.apply(submit(3, JobOptions::default()));
    let on = |job| Dependency { job: JobId(job), on: Condition::Succeeded };
    fixture.apply(submit(4, JobOptions { depends_on: vec![on(1), on(3)], ..JobOptions::default() }));
    fixture.now += 10_000;
    let all = fixture.now;
    assert_eq!(forget(&mut fixture, 0, all, 9), (0, None));
    assert_eq!(remaining_jobs(&fixture), [1, 2, 3, 4]);
    let fence = fixture.fence(3);
    fixture.apply(finish(3, fence, AttemptOutcome::Succeeded));
    assert_eq!(forget(&mut fixture, 0, all, 0), (1, None));
    // A day later, the key has expired, and its job can be deleted.
    fixture.now += 25 * 3_600_000;
    let all = fixture.now;
    assert_eq!((forget(&mut fixture, 0, all, 0), remaining_jobs(&fixture)), ((2, None), vec![4]));
}

#[test]
fn replicas_delete_the_same_jobs() {
    let mut fixture = ended(30);
    let rows = Arc::new(MemoryRows::default());
    keep_all_but(&mut fixture, 10);
    rows.keep(&fixture.ledger.drain_changes());
    let mut other = Ledger::load(rows, fixture.ledger.applied()).unwrap();
    let batch = fixture.batch(vec![Record::Forget { from: JobId(0), before: UnixMs(9_000), surplus: 10 }]);
    fixture.index += 1;
    let effects = fixture.ledger.apply_batch(Index(fixture.index), batch.clone());
    assert_eq!(effects.events.iter().filter(|event| matches!(event, Event::Forgotten(_))).count(), 10);
    other.apply_batch(Index(fixture.index), batch);
    assert_eq!(fixture.ledger.digest(), other.digest());
}

#[test]
fn queues_can_have_their_own_retention() {
    let mut fixture = ended(10);
    // No job is too old by the cluster's setting, but two thirds are by the queue's.
    fixture.apply(super::queues::set("default", |config| config.retention.age_ms = Some(23_500)));
    assert_eq!((forget(&mut fixture, 0, 0, 0), remaining_jobs(&fixture)), ((6, None), vec![7, 8, 9, 10]));
    fixture.apply(super::queues::set("default", |config| config.retention.count = Some(1)));
    assert_eq!((forget(&mut fixture, 0, 0, 0), remaining_jobs(&fixture)), ((3, None), vec![10]));
}

#[test]
fn deletions_by_age_reduce_the_surplus() {
    let mut fixture = ended(10);
    // There are ten jobs, and six must be kept. The four that are too old are the surplus.
    assert_eq!((forget(&mut fixture, 0, 5_500, 4), remaining_jobs(&fixture)), ((4, None), vec![5, 6, 7, 8, 9, 10]));
    assert_eq!((forget(&mut fixture, 0, 6_500, 3), remaining_jobs(&fixture)), ((3, None), vec![8, 9, 10]));
    // The first job ended last. It is no surplus, because the other two are too old.
    let mut fixture = Fixture::new(3);
    (1..=3).for_each(|id| drop(fixture.apply(submit(id, JobOptions::default()))));
    for id in [2, 3, 1] {
        fixture.now += 1_000;
        let fence = fixture.fence(id);
        fixture.apply(finish(id, fence, AttemptOutcome::Succeeded));
    }
    let before = fixture.now;
    fixture.now += 20_000;
    assert_eq!((forget(&mut fixture, 0, before, 1), remaining_jobs(&fixture)), ((2, None), vec![1]));
}

#[test]
fn the_surplus_is_counted_again_when_a_step_is_applied() {
    let mut fixture = ended(10);
    keep_all_but(&mut fixture, 3);
    let step = || Record::Forget { from: JobId(0), before: UnixMs(0), surplus: 3 };
    // The same step is applied twice, as after a lost answer, and once more when there is one job too many.
    assert_eq!(fixture.apply(step()), Outcome::Forgot { count: 3, next: None });
    assert_eq!(fixture.apply(step()), Outcome::Forgot { count: 0, next: None });
    keep_all_but(&mut fixture, 1);
    assert_eq!(fixture.apply(step()), Outcome::Forgot { count: 1, next: None });
    assert_eq!(remaining_jobs(&fixture), [5, 6, 7, 8, 9, 10]);
}

#[test]
fn required_jobs_do_not_count_as_surplus() {
    let mut fixture = ended(3);
    let on = |job| Dependency { job: JobId(job), on: Condition::Succeeded };
    fixture.apply(submit(4, JobOptions::default()));
    fixture.apply(submit(5, JobOptions { depends_on: vec![on(1), on(4)], ..JobOptions::default() }));
    assert_eq!((forget(&mut fixture, 0, 0, 1), remaining_jobs(&fixture)), ((1, None), vec![1, 3, 4, 5]));
}

#[test]
fn recent_jobs_are_kept_for_repeated_submits() {
    let mut fixture = ended(1);
    fixture.apply(submit(2, JobOptions::default()));
    let fence = fixture.fence(2);
    fixture.apply(finish(2, fence, AttemptOutcome::Succeeded));
    assert_eq!((forget(&mut fixture, 0, u64::MAX, 2), remaining_jobs(&fixture)), ((1, None), vec![2]));
    let again = fixture.apply(submit(2, JobOptions::default()));
    assert!(matches!(again, Outcome::Submitted { deduplicated: true, .. }), "{again:?}");
    fixture.now += 10_000;
    assert_eq!(forget(&mut fixture, 0, u64::MAX, 0), (1, None));
}

#[test]
fn unique_keys_with_a_lifetime_keep_their_job() {
    let mut fixture = Fixture::new(1);
    let unique = Unique { key: "k".into(), for_ms: Some(60_000), on_conflict: OnConflict::Return };
    let options = JobOptions { unique: Some(unique), ..JobOptions::default() };
    fixture.apply(submit(1, options.clone()));
    let fence = fixture.fence(1);
    fixture.apply(finish(1, fence, AttemptOutcome::Succeeded));
    fixture.now += 30_000;
    assert_eq!(forget(&mut fixture, 0, u64::MAX, 1), (0, None));
    let same = fixture.apply(submit(2, options.clone()));
    assert!(matches!(same, Outcome::Submitted { id: JobId(1), deduplicated: true, .. }), "{same:?}");
    fixture.now += 30_000;
    assert_eq!(forget(&mut fixture, 0, u64::MAX, 0), (1, None));
    let next = fixture.apply(submit(2, options));
    assert!(matches!(next, Outcome::Submitted { id: JobId(2), deduplicated: false, .. }), "{next:?}");
}
