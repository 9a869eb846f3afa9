//! Fair shares, and debounced jobs.

use super::queues::{pause, set, submit_to};
use super::*;
use relais_protocol::fields::field;
use relais_protocol::jobs::spec::{Concurrency, Requires};
use relais_protocol::queues::pace::{Debounce, Rate, ShareLimits};

pub(super) fn in_share(name: &str, mut record: Record) -> Record {
    if !name.is_empty() {
        record.new_job_mut().unwrap().fields.set(field::Share(name.to_owned()));
    }
    record
}

fn add(fixture: &mut Fixture, share: &str, priority: u8, ids: std::ops::Range<u128>) {
    for id in ids {
        // A share gets no more turns by having several classes or keys.
        let requires = Requires { slots: 1 + id as u32 % 2 * u32::from(share == "mixed"), ..Requires::default() };
        let concurrency = (id % 3 == 0).then(|| Concurrency { key: id.to_string(), limit: 1 });
        let options = JobOptions { requires, concurrency, ..JobOptions::default() };
        fixture.apply(in_share(share, submit_to("default", priority, id, options)));
    }
}

fn limit(concurrency: Option<u32>, rate: Option<Rate>) -> Record {
    set("default", |config| config.fields.set(field::PerShare(ShareLimits { concurrency, rate })))
}

#[test]
fn shares_take_turns_within_a_priority_through_restarts() {
    let mut fixture = Fixture::new(2);
    fixture.apply(set("default", |config| config.concurrency = Some(1)));
    fixture.apply(pause("default", true));
    add(&mut fixture, "mixed", 50, 100..105);
    add(&mut fixture, "", 50, 200..203);
    add(&mut fixture, "small", 50, 300..302);
    add(&mut fixture, "mixed", 80, 400..402);
    add(&mut fixture, "low", 10, 500..501);
    fixture.apply(pause("default", false));
    assert!(
        fixture
            .ledger
            .explain_waiting(&fixture.job(301))
            .contains("1 job is ahead of it in share `small`, alternating with 2")
    );

    let mut order = Vec::new();
    while let Some(&id) = fixture.running().first() {
        order.push(id);
        fixture.finish_job(id);
        fixture = fixture.reloaded();
    }
    assert_eq!(order, [400, 401, 100, 200, 300, 101, 201, 301, 102, 202, 103, 104, 500]);
    assert!(fixture.queue("default").shares.is_empty());
}

#[test]
fn the_slots_that_one_entry_fills_are_divided() {
    let mut fixture = Fixture::new(6);
    fixture.apply(pause("default", true));
    add(&mut fixture, "large", 50, 100..120);
    add(&mut fixture, "small", 50, 200..204);
    fixture.apply(pause("default", false));
    assert_eq!(fixture.running(), [100, 101, 102, 200, 201, 202]);
}

#[test]
fn a_share_at_its_limit_holds_up_no_other() {
    let mut fixture = Fixture::new(10);
    fixture.apply(limit(Some(1), None));
    add(&mut fixture, "a", 50, 100..103);
    add(&mut fixture, "b", 50, 200..202);
    add(&mut fixture, "", 50, 300..302);
    let mut fixture = fixture.reloaded();
    assert!(fixture.ledger.explain_waiting(&fixture.job(101)).starts_with("share `a` is at its limit of 1"));

    fixture.finish_job(100);
    assert_eq!(fixture.running(), [101, 200, 300, 301]);
    fixture.apply(limit(None, None));
    assert_eq!(fixture.running().len(), 6);
}

#[test]
fn the_rate_of_a_share_outlasts_its_jobs_and_a_restart() {
    let mut fixture = Fixture::new(10);
    fixture.apply(limit(None, Some(Rate { count: 1, per_ms: 6_400 })));
    add(&mut fixture, "a", 50, 100..101);
    fixture.finish_job(100);
    fixture.apply(Record::HashRows);

    let mut fixture = fixture.reloaded();
    add(&mut fixture, "a", 50, 101..103);
    add(&mut fixture, "b", 50, 200..201);
    assert_eq!(fixture.running(), [200]);

    fixture.now = fixture.ledger.next_due().unwrap().0;
    assert!(fixture.now >= 7_400);
    fixture.apply(Record::Tick);
    assert_eq!(fixture.running(), [101, 200]);
}

fn debounced(queue: &str, id: u128) -> Record {
    let mut record = submit_to(queue, 50, id, JobOptions::default());
    let debounce = Debounce { key: "k".to_owned(), delay_ms: 1_000, max_wait_ms: Some(2_000), waited_ms: 0 };
    record.new_job_mut().unwrap().fields.set(field::Debounce(Box::new(debounce)));
    record
}

#[test]
fn a_debounced_job_replaces_only_a_waiting_one_of_its_queue_and_starts_after_the_longest_wait() {
    let mut fixture = Fixture::new(4);
    fixture.apply(debounced("other", 9));
    for id in 1..=3 {
        fixture.apply(debounced("default", id));
        fixture = fixture.reloaded();
        fixture.now += 700;
    }
    fixture.apply(Record::Tick);
    assert_eq!(fixture.running(), [3, 9]);
    assert_eq!((fixture.state(1), fixture.job(2).replaced_by), (StateName::Cancelled, Some(JobId(3))));

    fixture.apply(debounced("default", 4));
    fixture.apply(debounced("default", 2));
    assert_eq!((fixture.job(3).cancel, fixture.state(4)), (None, StateName::Scheduled));
}

#[test]
fn after_the_longest_wait_a_replacement_keeps_the_place_in_the_queue() {
    let mut fixture = Fixture::new(1);
    add(&mut fixture, "", 50, 100..101);
    fixture.apply(debounced("default", 1));
    fixture.now += 3_000;
    add(&mut fixture, "", 50, 101..102);
    fixture.now += 1;
    fixture.apply(debounced("default", 2));

    fixture.finish_job(100);
    assert_eq!(fixture.running(), [2]);
}
