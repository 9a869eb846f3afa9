//! Tests of deleting old jobs.

use super::*;

fn set(fixture: &mut Fixture, key: &str, value: &str) {
    let record = Record::Setting { key: key.into(), value: value.into() };
    fixture.input(Input::Propose(Ticket(77), vec![record]));
}

/// Lets `ms` pass, with ticks.
fn wait(fixture: &mut Fixture, ms: u64) {
    for _ in 0..ms / 20 {
        fixture.ms += 20;
        fixture.report(1, vec![], vec![]);
        fixture.input(Input::Tick);
    }
}

fn end(fixture: &mut Fixture, id: u128) {
    fixture.submit(id);
    fixture.input(Input::Propose(Ticket(78), vec![Record::Cancel { job: JobId(id), reason: "".into() }]));
}

#[test]
fn expired_jobs_are_removed_and_an_idle_cluster_writes_nothing() {
    let mut fixture = Fixture::new();
    // The node has no slots, so the job waits until it is cancelled.
    fixture.slots = 0;
    fixture.report(1, vec![], vec![]);
    set(&mut fixture, "retention", "15s");
    end(&mut fixture, 1);
    wait(&mut fixture, 9_000);
    end(&mut fixture, 2);
    assert!(fixture.ledger.job(JobId(1)).is_some());
    wait(&mut fixture, 9_000);
    assert!(fixture.ledger.job(JobId(1)).is_none(), "its retention time is over");
    assert!(fixture.ledger.job(JobId(2)).is_some());
    wait(&mut fixture, 12_000);
    assert!(fixture.ledger.job(JobId(2)).is_none());
    let index = fixture.index;
    wait(&mut fixture, 10_000);
    assert_eq!(fixture.index, index, "no record without an expired job");
}

#[test]
fn if_there_are_too_many_jobs_the_oldest_are_removed() {
    let mut fixture = Fixture::new();
    fixture.slots = 0;
    fixture.report(1, vec![], vec![]);
    for id in 1..=6 {
        end(&mut fixture, id);
    }
    set(&mut fixture, "retention_count", "4");
    set(&mut fixture, "retention", "60s");
    wait(&mut fixture, 2_000);
    assert!(fixture.ledger.job(JobId(1)).is_some(), "its submission may be repeated");
    wait(&mut fixture, 12_000);
    assert!(fixture.ledger.job(JobId(2)).is_none());
    assert!(fixture.ledger.job(JobId(3)).is_some());
    assert_eq!(fixture.ledger.ended_count(), 4);
}
