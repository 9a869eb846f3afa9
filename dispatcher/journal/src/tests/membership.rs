//! Changes of the members.

use super::fixture::{LIMIT, Node, cluster, set};
use crate::memory::InMemoryNetwork;
use crate::raft::rpc::{self, Envelope, Request, Response};
use crate::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voters_can_be_added_and_removed() {
    let dir = tempfile::tempdir().unwrap();
    let network = InMemoryNetwork::new();
    let mut nodes = cluster(&network, dir.path(), 1).await;
    for count in 2..=3u64 {
        nodes.push(Node::start(&network, dir.path(), count, SyncMode::default()).await);
        nodes[0].propose(set(count, b"grow")).await;
        let voters: BTreeSet<_> = (1..=count).map(RaftId).collect();
        nodes[0].journal.change_voters(voters.clone()).await.unwrap();
        // The status is published by another task, so it can lag behind the answer.
        let mut status = nodes[0].journal.status();
        let shows_change = status.wait_for(|status| status.voters == voters && !status.is_joint);
        tokio::time::timeout(LIMIT, shows_change).await.expect("the status shows the new voters").unwrap();
    }
    nodes[0].journal.change_voters([1, 2].map(RaftId).into()).await.unwrap();
    nodes.remove(2).stop(&network).await;
    nodes[0].propose(set(9, b"two are enough of two")).await;
    let refused = nodes[1].journal.change_voters([RaftId(1)].into()).await;
    assert_eq!(refused, Err(ChangeError::NotLeader { leader: Some(RaftId(1)) }));
    let unknown = nodes[0].journal.remove_learner(RaftId(2)).await;
    assert!(matches!(unknown, Err(ChangeError::Refused(_))), "a voter is no learner: {unknown:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_with_a_wrong_sender_or_receiver_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let network = InMemoryNetwork::new();
    let node = Node::start(&network, dir.path(), 1, SyncMode::default()).await;
    let stranger = RaftId::new(relais_protocol::ids::NodeId(9), 1);
    for (from, to, proven, is_answered) in [
        (stranger.0, 1, stranger, true),
        (stranger.0, 2, stranger, false),
        (stranger.0, 1, RaftId(1), false),
        (stranger.0 + 1, 1, stranger, false),
    ] {
        let vote = openraft::Vote::new(9, stranger.0);
        let envelope = Envelope { from, to, history: None, request: Request::Vote { vote, last_log_id: None } };
        let answer = node.journal.handle_rpc(proven, rpc::encode(&envelope)).await;
        let answer = rpc::decode::<Response>(&answer).unwrap();
        assert_eq!(matches!(answer, Response::Vote(_)), is_answered, "{answer:?}");
    }
    let garbage = node.journal.handle_rpc(stranger, Bytes::from_static(b"garbage")).await;
    assert!(matches!(rpc::decode(&garbage), Ok(Response::Failed(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_learner_gets_a_snapshot_and_becomes_a_voter() {
    let dir = tempfile::tempdir().unwrap();
    let network = InMemoryNetwork::new();
    let node = cluster(&network, dir.path(), 1).await.remove(0);
    let mut last = Index(0);
    // More entries than the log keeps, so that the learner needs a snapshot.
    for batch in 0..65u64 {
        let batch = (0..100).map(|n| node.propose(set(batch * 100 + n, &[n as u8; 600])));
        for (index, _) in futures::future::join_all(batch).await {
            last = last.max(index);
        }
    }
    node.propose(set(1, &vec![3; 1 << 20])).await;
    let (hashed, _) = node.propose(Bytes::from_static(b"!audit  it")).await;
    let mut checkpoint = node.journal.checkpoint();
    checkpoint.wait_for(|made| made.is_some_and(|made| made.index >= hashed)).await.unwrap();
    // Openraft purges a little with each batch of entries.
    let mut purged = false;
    for key in 0..200 {
        node.propose(Bytes::from([b"!purge  ".to_vec(), vec![key]].concat())).await;
        purged = node.journal.purged() > 0;
        if purged {
            break;
        }
    }
    assert!(purged, "the log is never purged");

    let learner = Node::start(&network, dir.path(), 2, SyncMode::default()).await;
    let writer = node.journal.clone();
    let writing = tokio::spawn(async move {
        for key in 0..300u64 {
            writer.propose(set(key * 7, b"while the snapshot is sent")).await.unwrap();
        }
    });
    let grown = node.journal.change_voters([1, 2].map(RaftId).into());
    tokio::time::timeout(LIMIT, grown).await.unwrap().unwrap();
    writing.await.unwrap();
    assert_eq!(learner.state_machine.loads(), 2, "once at open, once after the snapshot");
    let (index, _) = node.propose(set(2, b"both")).await;
    learner.wait_applied(index).await;
    assert_eq!(learner.state_machine.rows(), node.state_machine.rows());
    assert!(network.traffic().1 < (2 << 20), "no request is much longer than 1 MiB and one row");
    let term = node.term();
    learner.stop(&network).await;
    let learner = Node::start(&network, dir.path(), 2, SyncMode::default()).await;
    let (index, _) = node.propose(set(3, b"it is back")).await;
    learner.wait_applied(index).await;
    assert_eq!((learner.state_machine.rows(), learner.term()), (node.state_machine.rows(), term));
}
