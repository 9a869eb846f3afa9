//! Ephemeral nodes, and other nodes that are lost together.

use super::removed_nodes::with_n2;
use super::*;
use crate::removal::lost_ephemeral_nodes;
use relais_protocol::access::document::SECRET_KEY;
use relais_protocol::access::token::{Token, TokenRole};
use relais_protocol::fields::{Fields, field};
use relais_protocol::record::Join;

fn request(node: u8) -> Box<Join> {
    Box::new(Join { name: format!("n{node}"), secret_hash: [9; 32], key_hash: [node; 32] })
}

pub(super) fn becomes(node: u32, node_state: NodeState) -> Record {
    Record::NodeStateChanged { node: NodeId(node), incarnation: Incarnation(1), node_state }
}

pub(super) fn add_ephemeral_n3(fixture: &mut Fixture) {
    assert_eq!(fixture.apply(Record::JoinEphemeral(request(3))), Outcome::Joined { node: NodeId(3) });
    fixture.apply(up(3, 1, 1));
}

#[test]
fn a_token_for_ephemeral_nodes_admits_no_others() {
    let mut fixture = Fixture::new(1);
    fixture.apply(Record::TokenCreated(Box::new(Token {
        id: 1,
        name: "autoscaler".into(),
        role: TokenRole::Join,
        hash: [9; 32],
        created_at: UnixMs(1),
        expires_at: None,
        fields: Fields::of(field::WorkerOnly(())).with(field::Ephemeral(())),
    })));

    for record in [Record::Join(request(2)), Record::JoinWorkerOnly(request(2))] {
        assert_eq!(fixture.apply(record), Outcome::Refused(Refusal::EphemeralToken));
    }
    fixture.apply(Record::JoinEphemeral(request(2)));
    assert!(fixture.ledger.node(NodeId(2)).is_some_and(|row| row.is_ephemeral() && row.is_worker_only()));
}

#[test]
fn a_lost_ephemeral_node_alerts_nobody_and_is_due_for_removal() {
    let mut fixture = with_n2();
    fixture.set_default_channel();
    add_ephemeral_n3(&mut fixture);
    let due_after = |fixture: &Fixture, ms: u64| lost_ephemeral_nodes(&fixture.ledger, UnixMs(fixture.now + ms));
    assert!(due_after(&fixture, 300_000).is_empty());

    fixture.apply(becomes(3, NodeState::Offline));
    fixture.apply(becomes(2, NodeState::Offline));
    assert!(due_after(&fixture, 299_999).is_empty());
    assert_eq!(due_after(&fixture, 300_000), [NodeId(3)]);
    assert_eq!(fixture.review_after(30_000), ["node n2 is lost"]);
}

#[test]
fn nodes_that_are_lost_together_give_one_message() {
    let mut fixture = with_n2();
    fixture.set_default_channel();
    for node in 3..23 {
        fixture.apply(Record::JoinWorkerOnly(request(node)));
        fixture.apply(up(u32::from(node), 1, 1));
        fixture.apply(becomes(u32::from(node), NodeState::Suspect));
    }
    for node in 3..23 {
        fixture.now += 100;
        fixture.apply(becomes(node, NodeState::Offline));
    }

    // Only the first of them has used up its grace period.
    let told = fixture.review_after(28_100);
    assert!(matches!(&told[..], [only] if only.ends_with("is lost, and 19 more")), "{told:?}");

    fixture.apply(Record::NodeRemoved(NodeId(3)));
    assert_eq!(fixture.after(3_000), ["the alert for node n3 was closed"]);
}

#[test]
fn only_the_removal_of_a_permanent_node_outdates_the_key_for_secrets() {
    for (removed, stays_current) in [(&[3][..], true), (&[2, 3][..], false), (&[3, 2][..], false)] {
        let mut fixture = with_n2();
        add_ephemeral_n3(&mut fixture);
        fixture.apply(Record::put_state(SECRET_KEY, "7 0".to_owned()));
        for node in removed {
            fixture.apply(Record::NodeRemoved(NodeId(*node)));
        }
        assert_eq!(fixture.ledger.current_key().unwrap().removed_nodes == removed.len(), stays_current, "{removed:?}");
    }
}
