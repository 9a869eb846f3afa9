//! Unique keys: conflicts, release, and merges.

use super::join_laws::split_histories;
use super::*;
use relais_protocol::jobs::spec::{OnConflict, Unique};

fn unique(on_conflict: OnConflict, for_ms: Option<u64>) -> JobOptions {
    let unique = Some(Unique { key: "u".into(), for_ms, on_conflict });
    JobOptions { unique, ..JobOptions::default() }
}

fn made(outcome: &Outcome) -> Option<(u128, bool)> {
    match outcome {
        Outcome::Submitted { id, deduplicated, .. } => Some((id.0, *deduplicated)),
        _ => None,
    }
}

#[test]
fn only_one_unfinished_job_holds_a_key() {
    let mut fixture = Fixture::new(1);
    let once = || unique(OnConflict::Return, None);
    assert_eq!(made(&fixture.apply(submit(1, once()))), Some((1, false)));
    for id in 2..100 {
        assert_eq!(made(&fixture.apply(submit(id, once()))), Some((1, true)));
    }
    let reject = fixture.apply(submit(100, unique(OnConflict::Reject, None)));
    assert_eq!(reject, Outcome::Refused(Refusal::UniqueHeld(JobId(1))));
    assert_eq!(fixture.ledger.counts().iter().sum::<u64>(), 1);
    let fence = fixture.fence(1);
    fixture.apply(finish(1, fence, AttemptOutcome::Succeeded));
    assert_eq!(made(&fixture.apply(submit(101, once()))), Some((101, false)));
}

#[test]
fn keys_with_a_lifetime_outlive_their_job_unless_it_is_cancelled() {
    let mut fixture = Fixture::new(1);
    let hour = || unique(OnConflict::Return, Some(3_600_000));
    fixture.apply(submit(1, hour()));
    let fence = fixture.fence(1);
    fixture.apply(finish(1, fence, AttemptOutcome::Succeeded));
    assert_eq!(made(&fixture.apply(submit(2, hour()))), Some((1, true)));
    fixture.now += 3_600_000;
    fixture.apply(Record::HashRows);
    assert_eq!(made(&fixture.apply(submit(3, hour()))), Some((3, false)));
    fixture.apply(submit(4, JobOptions::default()));
    let fence = fixture.fence(3);
    fixture.apply(Record::Cancel { job: JobId(3), reason: "".into() });
    fixture.apply(finish(3, fence, AttemptOutcome::Cancelled));
    assert_eq!(made(&fixture.apply(submit(5, hour()))), Some((5, false)));
    fixture.apply(Record::Cancel { job: JobId(5), reason: "".into() });
    fixture.apply(Record::Delete { job: JobId(5) });
    assert_eq!(made(&fixture.apply(submit(6, hour()))), Some((6, false)));
}

#[test]
fn replaced_jobs_are_cancelled() {
    let mut fixture = Fixture::new(1);
    let newest = || unique(OnConflict::Replace, None);
    fixture.apply(submit(1, newest()));
    assert_eq!(made(&fixture.apply(submit(2, newest()))), Some((2, false)));
    let first = fixture.ledger.job(JobId(1)).unwrap();
    assert_eq!((first.state.name(), first.replaced_by), (StateName::Running, Some(JobId(2))));
    assert!(first.cancel.unwrap().reason.text().contains("replaced by job"));
    fixture.apply(submit(3, newest()));
    assert_eq!((fixture.state(2), fixture.state(3)), (StateName::Cancelled, StateName::Queued));
    let fence = fixture.fence(1);
    fixture.apply(finish(1, fence, AttemptOutcome::Cancelled));
    assert_eq!(fixture.state(3), StateName::Running);
    let again = fixture.apply(Record::retry(JobId(2)));
    assert_eq!(again, Outcome::Refused(Refusal::UniqueHeld(JobId(3))), "run again it would be a second one");
    let fence = fixture.fence(3);
    fixture.apply(finish(3, fence, AttemptOutcome::Succeeded));
    assert_eq!(fixture.apply(Record::retry(JobId(2))), Outcome::Done);
    assert_eq!(made(&fixture.apply(submit(4, unique(OnConflict::Return, None)))), Some((2, true)));
}

#[test]
fn idempotency_keys_take_precedence() {
    let mut fixture = Fixture::new(1);
    let both = |key: &str| JobOptions { idempotency_key: Some(key.into()), ..unique(OnConflict::Reject, None) };
    fixture.apply(submit(1, both("k")));
    assert_eq!(made(&fixture.apply(submit(2, both("k")))), Some((1, true)));
    assert_eq!(fixture.apply(submit(3, both("other"))), Outcome::Refused(Refusal::UniqueHeld(JobId(1))));
}

#[test]
fn the_first_job_keeps_a_contested_key() {
    let [mut a, mut b] = split_histories(&[], [&[], &[]]);
    for fixture in [&mut a, &mut b] {
        fixture.apply(Record::Drain { node: NodeId(1), on: true });
        fixture.apply(Record::Drain { node: NodeId(2), on: true });
    }
    a.apply(submit(11, unique(OnConflict::Return, None)));
    b.apply(submit(12, unique(OnConflict::Return, None)));
    let merged = b.merge_with(&a);
    assert_eq!(merged.aliases, 1);
    let later = b.ledger.job(JobId(12)).unwrap();
    assert_eq!((later.state.name(), later.alias_of), (StateName::Cancelled, Some(JobId(11))));
    assert_eq!(b.ledger.unique_holder("u").map(|job| job.id), Some(JobId(11)));
    b.ledger.check_invariants().unwrap();
}

#[test]
fn keys_released_on_one_side_stay_with_their_new_holder() {
    let build = || {
        let mut fixture = Fixture::pair();
        fixture.apply(submit(1, unique(OnConflict::Return, None)));
        fixture
    };
    let (mut a, mut b) = (build(), build());
    let common = a.index;
    let fence = a.fence(1);
    a.take_over(1, 5, relais_protocol::cluster::history::Side::Odd, common);
    b.take_over(2, 6, relais_protocol::cluster::history::Side::Even, common);
    a.apply(finish(1, fence, AttemptOutcome::Succeeded));
    a.apply(submit(21, unique(OnConflict::Return, None)));
    b.apply(Record::Cancel { job: JobId(1), reason: "".into() });
    b.merge_with(&a);
    assert_eq!(b.ledger.unique_holder("u").map(|job| job.id), Some(JobId(21)), "job 1 has ended there");
    assert_eq!(b.ledger.job(JobId(21)).unwrap().alias_of, None);
}
