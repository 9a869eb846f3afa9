//! The leases that decide whether a node votes, and whether a leader accepts proposals.

use super::fixture::{cluster, set};
use crate::memory::InMemoryNetwork;
use crate::raft::rpc::{self, Envelope, Request, Response};
use crate::types::{Vote, log_id};
use crate::*;
use std::time::Duration;

/// Longer than the time for which a follower withholds its vote.
const SILENCE: Duration = Duration::from_millis(200);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_accepts_proposals_after_a_silence() {
    let dir = tempfile::tempdir().unwrap();
    let network = InMemoryNetwork::new();
    let nodes = cluster(&network, dir.path(), 3).await;
    network.set_delay(SILENCE);

    for key in 0..2 {
        tokio::time::sleep(SILENCE).await;
        assert!(nodes[0].journal.propose(set(key, b"value")).await.is_ok());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_can_campaign_for_a_new_term() {
    let dir = tempfile::tempdir().unwrap();
    let network = InMemoryNetwork::new();
    let nodes = cluster(&network, dir.path(), 3).await;
    let term = nodes[0].term();

    nodes[0].journal.campaign().await.unwrap();
    nodes[0].wait_for_status("a new term", |status| status.term > term && status.role == Role::Leader).await;
    let (index, _) = nodes[0].propose(set(1, b"value")).await;
    nodes[1].wait_applied(index).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposals_right_after_an_election_wait_and_keep_their_order() {
    let dir = tempfile::tempdir().unwrap();
    let network = InMemoryNetwork::new();
    let nodes = cluster(&network, dir.path(), 3).await;
    let term = nodes[0].term();
    network.set_delay(SILENCE);

    nodes[0].journal.campaign().await.unwrap();
    nodes[0].wait_for_status("a new term", |status| status.term > term && status.role == Role::Leader).await;
    let proposals: Vec<_> = (0..10).map(|key| nodes[0].journal.propose(set(key, b"value"))).collect();

    let results = futures::future::join_all(proposals.into_iter().rev()).await;
    assert!(results.into_iter().rev().map(|result| result.unwrap().0).is_sorted());
}

#[tokio::test(start_paused = true)]
async fn a_follower_withholds_its_vote_only_briefly() {
    let dir = tempfile::tempdir().unwrap();
    let network = InMemoryNetwork::new();
    let node = super::fixture::Node::start(&network, dir.path(), 1, SyncMode::default()).await;
    let (leader, rival) = (RaftId(2), RaftId(3));
    let send = async |from: RaftId, request| {
        let envelope = Envelope { from: from.0, to: node.id.0, history: None, request };
        rpc::decode::<Response>(&node.journal.handle_rpc(from, rpc::encode(&envelope)).await).unwrap()
    };
    let is_granted = async || {
        let request = Request::Vote { vote: Vote::new(2, rival.0), last_log_id: Some(log_id(1, leader.0, 0)) };
        matches!(send(rival, request).await, Response::Vote(response) if response.vote_granted)
    };

    // A running blocking task keeps the paused clock from advancing while the disk is busy.
    let (release, released) = std::sync::mpsc::channel::<()>();
    let holding_clock = tokio::task::spawn_blocking(move || released.recv());

    let vote = Vote::new_committed(1, leader.0);
    let heartbeat =
        openraft::raft::AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    send(leader, Request::Append(heartbeat)).await;
    tokio::time::advance(Duration::from_millis(70)).await;
    assert!(!is_granted().await);
    tokio::time::advance(Duration::from_millis(20)).await;
    assert!(is_granted().await);

    drop(release);
    drop(holding_clock.await);
}
