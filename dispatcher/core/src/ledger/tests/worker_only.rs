//! Worker-only nodes, and the join tokens that admit no others.

use super::removed_nodes::with_n2;
use super::*;
use relais_protocol::fields::{Fields, field};
use relais_protocol::record::Join;
use relais_protocol::token::{Token, TokenRole};

/// The hashes of the token of [`with_n2`], and of the limited one.
const OPEN_TOKEN: [u8; 32] = [9; 32];
const LIMITED_TOKEN: [u8; 32] = [7; 32];

fn with_limited_token() -> Fixture {
    let mut fixture = with_n2();
    fixture.apply(Record::TokenCreated(Box::new(Token {
        id: 2,
        name: "offices".into(),
        role: TokenRole::Join,
        hash: LIMITED_TOKEN,
        created_at: UnixMs(1),
        expires_at: None,
        fields: Fields::of(field::WorkerOnly(())),
    })));
    fixture
}

fn request(secret_hash: [u8; 32]) -> Box<Join> {
    Box::new(Join { name: "office".into(), secret_hash, key_hash: [3; 32] })
}

#[test]
fn a_limited_token_admits_only_worker_only_nodes() {
    let mut fixture = with_limited_token();

    assert_eq!(fixture.apply(Record::Join(request(LIMITED_TOKEN))), Outcome::Refused(Refusal::WorkerOnlyToken));
    assert_eq!(fixture.apply(Record::JoinWorkerOnly(request([0; 32]))), Outcome::Refused(Refusal::TokenUnknown));
    assert_eq!(fixture.apply(Record::JoinWorkerOnly(request(LIMITED_TOKEN))), Outcome::Joined { node: NodeId(3) });
}

#[test]
fn a_node_stays_worker_only() {
    let mut fixture = with_limited_token();
    fixture.apply(Record::JoinWorkerOnly(request(OPEN_TOKEN)));

    fixture.apply(up(3, 1, 2));
    fixture.apply(Record::Join(request(OPEN_TOKEN)));

    let is_worker_only = |ledger: &Ledger, node| ledger.node(NodeId(node)).unwrap().is_worker_only();
    assert!(is_worker_only(&fixture.ledger, 3) && !is_worker_only(&fixture.ledger, 2));
    assert!(is_worker_only(&fixture.load_snapshot(), 3));
}
