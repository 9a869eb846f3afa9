//! The audit trail, and tokens that are limited to queues.

use super::merge::split_pair;
use super::*;
use relais_protocol::access::audit::{AuditEntry, AuditRecord, AuditResult, AuditRow};
use relais_protocol::access::token::{LimitedToken, Token, TokenRole};
use relais_protocol::ids::AuditId;
use relais_protocol::queues::queue::QueuePattern;

const DAY_MS: u64 = 86_400_000;

/// The record for a request at this time that proposed `records` records.
pub(super) fn audited(at_ms: u64, random: u128, part: u64, records: u32) -> Record {
    let entry = AuditEntry {
        fields: Default::default(),
        id: AuditId(JobId::v7(at_ms, random).0),
        token: "ops".into(),
        token_id: Some(7),
        address: "10.0.0.9".into(),
        action: "cancelJobs".into(),
        target: "state=queued".into(),
        result: AuditResult::Done,
    };
    Record::AuditEntry(Box::new(AuditRecord { entry, part, records, others: u64::from(records == 0) }))
}

pub(super) fn limited_token(id: u64, queue: &str) -> Record {
    let (name, role, hash, created_at) = (format!("t{id}"), TokenRole::Submit, [1; 32], UnixMs(1));
    let token = Token { id, name, role, hash, created_at, expires_at: None, fields: Default::default() };
    let queues = vec![QueuePattern::parse(queue).unwrap()];
    Record::LimitedTokenCreated(Box::new(LimitedToken { token, queues }))
}

fn cancel(id: u128) -> Record {
    Record::Cancel { job: JobId(id), reason: "".into() }
}

impl Fixture {
    /// Applies records as one entry.
    pub(super) fn apply_all(&mut self, records: Vec<Record>) -> Vec<Outcome> {
        self.index += 1;
        let effects = self.ledger.apply_batch(Index(self.index), self.batch(records));
        effects.outcomes.each
    }

    fn trail(&self) -> Vec<AuditRow> {
        self.ledger.audit_entries(None, usize::MAX)
    }

    fn counts(&self) -> Vec<u64> {
        self.trail().iter().map(|row| row.count).collect()
    }
}

#[test]
fn a_request_has_one_entry_that_counts_its_changes() {
    let mut fixture = Fixture::new(0);
    (1..=4).for_each(|id| drop(fixture.apply(submit(id, JobOptions::default()))));
    // Other clients' records may be in the same journal entry.
    let records = vec![cancel(9), cancel(1), cancel(2), cancel(9), audited(1_000, 1, 5, 3), cancel(8)];
    let outcomes = fixture.apply_all(records.clone());
    assert_eq!((outcomes.len(), &outcomes[4]), (6, &Outcome::Done));
    assert_eq!(fixture.counts(), [2]);
    // The dispatcher changed, and the node repeated its records.
    fixture.apply_all(vec![Record::Tick, Record::Tick, Record::Tick, audited(1_000, 1, 5, 3)]);
    assert_eq!(fixture.counts(), [2]);
    fixture.apply_all(vec![cancel(3), audited(1_000, 1, 6, 1)]);
    let trail = fixture.trail();
    assert_eq!((trail.len(), trail[0].count, trail[0].at, &*trail[0].entry.token), (1, 3, UnixMs(1_000), "ops"));
}

#[test]
fn requests_that_changed_nothing_have_no_entry() {
    let mut fixture = Fixture::new(0);
    fixture.apply_all(vec![cancel(1), cancel(2), audited(1_000, 1, 1, 2)]);
    assert_eq!(fixture.counts(), [0; 0]);
    // What happens outside of the journal has no record.
    fixture.apply_all(vec![cancel(1), audited(1_000, 2, 1, 0)]);
    assert_eq!(fixture.counts(), [1]);
    let stale = fixture.batch(vec![Record::Tick, audited(1_000, 3, 1, 1)]);
    fixture.apply(Record::Promote { node: NodeId(1), incarnation: Incarnation(2) });
    fixture.index += 1;
    fixture.ledger.apply_batch(Index(fixture.index), stale);
    assert_eq!(fixture.counts(), [1], "the records of an earlier dispatcher term are refused together");
}

#[test]
fn the_oldest_entries_are_deleted() {
    let mut fixture = Fixture::new(0);
    fixture.apply(Record::Setting { key: "audit_retention_count".into(), value: "1000".into() });
    let ids = |fixture: &Fixture| fixture.trail().iter().map(|row| row.entry.id.unix_ms()).collect::<Vec<_>>();
    for number in 0..1_010 {
        fixture.apply_all(vec![audited(1_000 + number, 1, 1, 0)]);
    }
    let kept = ids(&fixture);
    assert_eq!((kept.len(), kept[0], kept[999]), (1_000, 2_009, 1_010));
    assert_eq!(fixture.ledger.audit_entries(Some(AuditId(JobId::v7(2_008, 0).0)), 2).len(), 2);
    fixture.now = 90 * DAY_MS + 2_005;
    fixture.apply(Record::HashRows);
    assert_eq!(ids(&fixture), [2_009, 2_008, 2_007, 2_006, 2_005]);
    let loaded = fixture.load_snapshot();
    assert_eq!(loaded.audit_entries(None, 9), fixture.trail());
}

#[test]
fn merges_keep_the_entries_and_limited_tokens_of_both_sides() {
    let both = |fixture: &mut Fixture| {
        fixture.apply(limited_token(1, "both"));
        fixture.apply(limited_token(2, "both"));
        fixture.apply_all(vec![audited(900, 1, 1, 0)]);
    };
    let [mut loser, mut winner] = split_pair(both);
    loser.apply(limited_token(3, "loser"));
    loser.apply(Record::TokenRevoked { id: 1 });
    loser.apply_all(vec![audited(1_000, 1, 1, 0)]);
    winner.apply(limited_token(4, "etl-*"));
    winner.apply_all(vec![audited(1_001, 1, 1, 0)]);
    winner.merge_with(&loser);
    let tokens: Vec<u64> = winner.ledger.tokens().map(|token| token.id).collect();
    assert_eq!(tokens, [2, 3, 4]);
    assert_eq!(
        winner.ledger.tokens().find(|token| token.id == 3).unwrap().queues(),
        [QueuePattern::parse("loser").unwrap()]
    );
    assert_eq!(winner.trail().iter().map(|row| row.entry.id.unix_ms()).collect::<Vec<_>>(), [1_001, 1_000, 900]);
    let before = winner.trail();
    winner.merge_with(&loser);
    assert_eq!(winner.trail(), before, "a second merge changes nothing");
    assert_eq!(winner.apply(Record::TokenRevoked { id: 3 }), Outcome::Done);
    assert_eq!(winner.load_snapshot().tokens().map(|token| token.id).collect::<Vec<_>>(), [2, 4]);
}
