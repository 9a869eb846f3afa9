//! Tests of datagrams: their encoding, and that a malformed one changes nothing.

use super::*;
use crate::base::membership::news_about;
use crate::base::membership::node_status::StatusUpdate;
use crate::base::membership::peer::Peer;
use crate::base::membership::wire::{Wire, WireError, inspect};
use foca::{Codec, Header, Member, Message, State};
use proptest::prelude::*;

fn peer(node: u32) -> Peer {
    Peer { node: NodeId(node), incarnation: Incarnation(0x0102), rejoins: 3 }
}

fn header(message: Message<Peer>) -> Vec<u8> {
    let mut bytes = Vec::new();
    let header = Header { src: peer(1), src_incarnation: 5, dst: peer(2), message };
    Wire.encode_header(&header, &mut bytes).expect("a header");
    bytes
}

/// Returns a cluster without pending changes, and a datagram from node 2 to node 1 with a new status.
fn settled() -> (TestCluster, Vec<u8>) {
    let mut cluster = TestCluster::new(5, 0, 21);
    cluster.until(3_000, "all alive", TestCluster::all_see_all);
    cluster.until(3_000, "the status on all", TestCluster::all_have_status);
    cluster.input(NodeId(2), Input::Status(status(77)));
    let end = cluster.now.plus(10_000);
    loop {
        assert!(cluster.step(end), "a datagram with a status");
        let wanted = cluster.in_flight.values().find(|(from, to, bytes)| {
            let fresh = |bytes| inspect(bytes).is_ok_and(|p| p.updates.iter().any(|(t, _)| t.status.running == 77));
            (*from, *to) == (NodeId(2), NodeId(1)) && fresh(bytes)
        });
        if let Some((_, _, bytes)) = wanted {
            let bytes = bytes.clone();
            return (cluster, bytes);
        }
    }
}

#[test]
fn the_encoding_does_not_change() {
    let mut bytes = header(Message::Ping(9));
    Wire.encode_member(&Member::new(peer(3), 7, State::Suspect), &mut bytes).expect("a member");
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let wanted = concat!(
        "24",
        "01",
        "01000000",
        "0201000000000000",
        "0300",
        "0500",
        "02000000",
        "0201000000000000",
        "0300",
        "00000000",
        "09",
        "15",
        "01",
        "03000000",
        "0201000000000000",
        "0300",
        "0700",
        "01000000",
    );
    assert_eq!(hex, wanted);
}

#[test]
fn a_member_that_does_not_fit_is_not_written_at_all() {
    let mut bytes = Vec::new();
    let room = bytes::BufMut::limit(&mut bytes, 10);
    assert_eq!(Wire.encode_member(&Member::alive(peer(3)), room), Err(WireError::Full));
    assert!(bytes.is_empty());
}

#[test]
fn an_update_has_a_size_limit_and_a_valid_cpu_usage() {
    let long = NodeStatus { version: "é".repeat(400), ..status(1) };
    let update = StatusUpdate::new(NodeId(1), 1, long);
    assert_eq!(update.status.version.len(), 48);
    assert_eq!(StatusUpdate::read(&update.to_bytes()), Ok(update));
    for share in [f32::NAN, f32::INFINITY, -1.0, 101.0] {
        let update = StatusUpdate::new(NodeId(1), 1, NodeStatus { cpu_percent: share, ..status(1) });
        assert!(StatusUpdate::read(&update.to_bytes()).is_err(), "{share}");
    }
}

#[test]
fn the_encoding_of_an_update_does_not_change() {
    let bytes =
        StatusUpdate::new(NodeId(1), 6, NodeStatus { incarnation: Incarnation(0x0102), ..status(5) }).to_bytes();
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let wanted = concat!(
        "01",
        "01000000",
        "0600000000000000",
        "0201000000000000",
        "00000000",
        "01",
        "08000000",
        "05000000",
        "00004841",
        "0000004000000000",
        "0a00000000000000",
        "1400000000000000",
        "2a00000000000000",
        "0300000000000000",
        "2a00000000000000",
        "0500000000000000",
        "302e312e30",
        "01000000",
        "0000000000010000",
        "00",
        "01",
        "2c01000000000000",
    );
    assert_eq!(hex, wanted);
}

#[test]
fn a_malformed_update_makes_the_whole_datagram_malformed() {
    let good = StatusUpdate::new(NodeId(1), 1, status(1)).to_bytes();
    for (update, refused) in [(good.clone(), 0), (good[..20].to_vec(), 1), (vec![7; 3], 1), (Vec::new(), 1)] {
        let mut bytes = header(Message::Gossip);
        bytes.extend([0, 0]);
        bytes.extend(u16::try_from(update.len()).expect("a length").to_be_bytes());
        bytes.extend(update);
        let mut member = Membership::new(Identity { node: NodeId(2), incarnation: Incarnation(0x0102) }, 1);
        // It is addressed to another identity of node 2, so even the valid one gets no answer.
        let effects = member.handle(Mono(1), Input::Datagram { from: NodeId(1), bytes });
        assert_eq!((effects, member.refused()), (Vec::new(), refused));
        assert_eq!(member.statuses.heard(NodeId(1)).is_some(), refused == 0);
    }
}

#[test]
fn a_datagram_with_a_wrong_sender_or_receiver_is_refused() {
    let (mut cluster, bytes) = settled();
    for (to, from) in [(1, 3), (3, 2), (2, 2)] {
        let member = cluster.nodes.get_mut(&NodeId(to)).expect("the node");
        let (before, members) = (member.refused(), member.members(cluster.now));
        let input = Input::Datagram { from: NodeId(from), bytes: bytes.clone() };
        assert_eq!(member.handle(cluster.now, input), Vec::new());
        assert_eq!((member.refused(), member.members(cluster.now)), (before + 1, members));
    }
    let member = cluster.nodes.get_mut(&NodeId(1)).expect("the node");
    member.handle(cluster.now, Input::Datagram { from: NodeId(2), bytes });
    assert_eq!(member.refused(), 1, "only the datagram with a wrong sender");
}

#[test]
fn missing_and_trailing_bytes_are_refused() {
    let (cluster, bytes) = settled();
    for end in 0..bytes.len() {
        let mut member = Membership::new(Identity { node: NodeId(1), incarnation: Incarnation(100) }, 1);
        let effects = member.handle(cluster.now, Input::Datagram { from: NodeId(2), bytes: bytes[..end].to_vec() });
        // A cut between two updates leaves a valid datagram.
        if inspect(&bytes[..end]).is_err() {
            assert_eq!((effects, member.refused(), member.members(cluster.now)), (Vec::new(), 1, Vec::new()), "{end}");
        }
    }
    let whole = (0..bytes.len()).filter(|end| inspect(&bytes[..*end]).is_ok()).count();
    assert!(whole <= 5, "{whole} prefixes are whole");
    let tailed = [header(Message::Announce), vec![0, 0]].concat();
    assert!(matches!(inspect(&tailed), Err(WireError::WrongLength)));
    assert!(matches!(inspect(&[0; 1_151]), Err(WireError::TooLong(1_151))));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn random_bytes_change_nothing(bytes in proptest::collection::vec(any::<u8>(), 0..1_300)) {
        let mut cluster = TestCluster::new(2, 0, 1);
        cluster.until(3_000, "both alive", TestCluster::all_see_all);
        let now = cluster.now;
        let member = cluster.nodes.get_mut(&NodeId(1)).expect("the node");
        let (members, deadline) = (member.members(now), member.next_deadline());
        prop_assert_eq!(member.handle(now, Input::Datagram { from: NodeId(2), bytes }), Vec::new());
        prop_assert_eq!(member.refused(), 1);
        prop_assert_eq!((member.members(now), member.next_deadline()), (members, deadline));
    }

    #[test]
    fn a_damaged_datagram_is_applied_completely_or_not_at_all(
        damage in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
        settle_ms in 0u64..3_000,
    ) {
        let (mut cluster, mut bytes) = settled();
        for (index, value) in damage {
            let at = index.index(bytes.len());
            bytes[at] = value;
        }
        let now = cluster.now;
        let member = cluster.nodes.get_mut(&NodeId(1)).expect("the node");
        let (before, members) = (member.refused(), member.members(now));
        let effects = member.handle(now, Input::Datagram { from: NodeId(2), bytes });
        if member.refused() > before {
            prop_assert_eq!((effects, member.members(now)), (Vec::new(), members));
        }
        cluster.run(settle_ms);
    }
}

#[test]
fn news_about_some_nodes_can_be_removed() {
    let (_, bytes) = settled();
    assert_eq!(news_about(&bytes, |_| true), Some(bytes.clone()));

    let filtered = news_about(&bytes, |node| node != NodeId(2)).expect("a datagram");
    assert!(inspect(&filtered).expect("it is well-formed").updates.iter().all(|(update, _)| update.node != NodeId(2)));

    let about = |nodes: &[u32]| {
        let mut bytes = header(Message::Ping(9));
        bytes.extend((nodes.len() as u16).to_be_bytes());
        for node in nodes {
            Wire.encode_member(&Member::new(peer(*node), 7, State::Down), &mut bytes).expect("a member");
        }
        bytes
    };
    assert_eq!(news_about(&about(&[3, 4]), |node| node == NodeId(4)), Some(about(&[4])));
}
