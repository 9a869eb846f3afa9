//! Guards refuse the records of requests whose premises are false.

use super::{Fixture, submit};
use relais_protocol::access::guard::{Guard, Premise};
use relais_protocol::access::token::{Token, TokenRole};
use relais_protocol::ids::{Index, JobId};
use relais_protocol::jobs::spec::JobOptions;
use relais_protocol::queues::queue::QueuePattern;
use relais_protocol::record::{Outcome, Record, Refusal};
use relais_protocol::schedules::schedule::Overlap;
use relais_protocol::time::UnixMs;

const EXPIRY: u64 = 5_000;
const ENDED: Outcome = Outcome::Refused(Refusal::AccessEnded);

fn guard(premise: Premise, records: u32) -> Record {
    Record::Guard(Box::new(Guard { premises: vec![premise], request: None }), records)
}

fn with_token() -> Fixture {
    let mut fixture = Fixture::new(0);
    fixture.apply(Record::TokenCreated(Box::new(Token {
        id: 1,
        name: "old".to_owned(),
        role: TokenRole::Submit,
        hash: [1; 32],
        created_at: UnixMs(0),
        expires_at: Some(UnixMs(EXPIRY)),
        fields: Default::default(),
    })));
    fixture
}

#[test]
fn a_guard_sees_a_revocation_in_its_entry_and_refuses_only_its_own_records() {
    let mut fixture = with_token();
    let job = |id| submit(id, JobOptions::default());
    let valid = |records| guard(Premise::TokenValid(1), records);
    let batch = fixture.batch(vec![valid(1), job(1), Record::TokenRevoked { id: 1 }, valid(2), job(2), job(3), job(4)]);
    let outcomes = fixture.ledger.apply_batch(Index(fixture.index + 1), batch).outcomes.each;

    let refused: Vec<bool> = outcomes.iter().map(|outcome| *outcome == ENDED).collect();
    assert_eq!(refused, [false, false, false, true, true, true, false]);
    assert_eq!([1, 2, 3, 4].map(|id| fixture.ledger.job(JobId(id)).is_some()), [true, false, false, true]);
}

#[test]
fn a_token_expires_by_the_time_of_the_entry() {
    let mut fixture = with_token();
    for (now, expected) in [(EXPIRY - 1, Outcome::Done), (EXPIRY, ENDED)] {
        fixture.now = now;
        assert_eq!(fixture.apply(guard(Premise::TokenValid(1), 0)), expected);
    }
}

#[test]
fn a_limited_token_does_not_reach_a_schedule_of_another_queue() {
    let mut fixture = Fixture::new(0);
    fixture.schedule(Overlap::Allow, |_| {});
    let stored = fixture.ledger.schedules().next().unwrap().0.schedule.clone();
    let within = |queue: &str| Premise::WithinQueues(stored.name.clone(), vec![QueuePattern::parse(queue).unwrap()]);

    assert_eq!(fixture.apply(guard(within(stored.job.queue.as_str()), 0)), Outcome::Done);
    assert_eq!(fixture.apply(guard(within("other"), 0)), Outcome::Refused(Refusal::PremiseChanged));
}
