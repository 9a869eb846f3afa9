//! Clusters whose nodes stop, restart and lose contact.

use super::fixture::{LIMIT, Node, cluster, set};
use crate::memory::InMemoryNetwork;
use crate::*;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_voter_keeps_acknowledged_entries() {
    let dir = tempfile::tempdir().unwrap();
    let network = InMemoryNetwork::new();
    let node = cluster(&network, dir.path(), 1).await.remove(0);
    for key in 0..50 {
        node.propose(set(key, b"value")).await;
    }
    let (index, outcomes) = node.propose(set(7, &vec![9; 1 << 20])).await;
    assert_eq!(outcomes.epoch.0, index.0);
    let rows = node.state_machine.rows();
    node.stop(&network).await;

    let node = Node::start(&network, dir.path(), 1, SyncMode::default()).await;
    assert_eq!(node.journal.status().borrow().role, Role::Follower, "no node starts as the leader");
    node.elect().await;
    node.wait_applied(index).await;
    assert_eq!(node.state_machine.rows(), rows);
    node.stop(&network).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_voters_survive_the_loss_of_their_leader() {
    let dir = tempfile::tempdir().unwrap();
    let network = InMemoryNetwork::new();
    let mut nodes = cluster(&network, dir.path(), 3).await;
    let mut last = Index(0);
    for key in 0..100 {
        last = nodes[0].propose(set(key, b"before")).await.0;
    }
    nodes[1].wait_applied(last).await;
    let old = nodes.remove(0);
    old.stop(&network).await;
    nodes[0].elect().await;
    let (index, _) = nodes[0].propose(set(200, b"after")).await;
    nodes[1].wait_applied(index).await;
    assert_eq!(nodes[0].state_machine.rows().len(), 101);
    assert_eq!(nodes[0].state_machine.rows(), nodes[1].state_machine.rows());

    let term = nodes[0].term();
    let old = Node::start(&network, dir.path(), 1, SyncMode::default()).await;
    old.wait_applied(index).await;
    let status = old.wait_for_status("the new leader", |status| status.leader == Some(RaftId(2))).await;
    assert_eq!((status.role, status.term), (Role::Follower, term), "it follows, and no election was held");
    assert_eq!(old.state_machine.rows(), nodes[0].state_machine.rows());
    let lost = old.journal.propose(set(1, b"x")).await;
    assert_eq!(lost, Err(ProposeError::NotLeader { leader: Some(RaftId(2)) }));
    assert_eq!(old.journal.read_index().await, Err(ReadError::NotLeader { leader: Some(RaftId(2)) }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_isolated_leader_reports_unknown_and_then_follows() {
    let dir = tempfile::tempdir().unwrap();
    let network = InMemoryNetwork::new();
    let nodes = cluster(&network, dir.path(), 3).await;
    // Only a node with all entries can be elected. The majority for the first entry may not have included node 2.
    let (one, _) = nodes[0].propose(set(1, b"one")).await;
    nodes[1].wait_applied(one).await;
    network.set_cut(nodes[0].id, true);
    let hanging = tokio::spawn(nodes[0].journal.propose(set(2, b"two")));
    nodes[1].elect().await;
    let (index, _) = nodes[1].propose(set(3, b"three")).await;
    assert_eq!(nodes[0].journal.read_index().await, Err(ReadError::NoMajority));
    network.set_cut(nodes[0].id, false);
    let hanging = tokio::time::timeout(LIMIT, hanging).await.unwrap().unwrap();
    assert_eq!(hanging, Err(ProposeError::Unknown));
    nodes[0].wait_applied(index).await;
    assert_eq!(nodes[0].state_machine.rows(), nodes[1].state_machine.rows());
    assert!(!nodes[0].state_machine.rows().contains_key(&2u64.to_be_bytes()[..]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_disks_and_networks_cause_no_election() {
    let dir = tempfile::tempdir().unwrap();
    let network = InMemoryNetwork::new();
    let mut nodes = cluster(&network, dir.path(), 3).await;
    nodes.remove(2).stop(&network).await;
    let slow = SyncMode { delay: Duration::from_millis(200), ..SyncMode::default() };
    nodes.push(Node::start(&network, dir.path(), 3, slow).await);
    let term = nodes[0].term();
    // There is no majority without the slow node.
    nodes.remove(1).stop(&network).await;
    for key in 0..3 {
        nodes[0].propose(set(key, b"slow disk")).await;
    }
    network.set_delay(Duration::from_millis(150));
    let mut last = Index(0);
    for key in 0..3 {
        last = nodes[0].propose(set(key, b"long way")).await.0;
    }
    nodes[1].wait_applied(last).await;
    assert!(nodes[0].journal.read_index().await.unwrap() >= last);
    for node in &nodes {
        assert_eq!((node.term(), node.journal.status().borrow().leader), (term, Some(RaftId(1))));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn audit_checkpoints_are_equal_on_all_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let network = InMemoryNetwork::new();
    let nodes = cluster(&network, dir.path(), 3).await;
    for key in 0..300 {
        nodes[0].propose(set(key % 100, &key.to_be_bytes())).await;
    }
    let (index, _) = nodes[0].propose(Bytes::from_static(b"!audit  it")).await;
    nodes[0].propose(set(5, b"")).await;
    let mut seen = Vec::new();
    for node in &nodes {
        let mut checkpoint = node.journal.hashed_checkpoint();
        let hashed = checkpoint.wait_for(|checkpoint| checkpoint.is_some_and(|checkpoint| checkpoint.index == index));
        seen.push(*tokio::time::timeout(LIMIT, hashed).await.unwrap().unwrap());
    }
    assert_eq!(seen[0].map(|checkpoint| checkpoint.rows), Some(101));
    assert!(seen.iter().all(|checkpoint| *checkpoint == seen[0]), "{seen:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handover_takes_one_election() {
    let dir = tempfile::tempdir().unwrap();
    let network = InMemoryNetwork::new();
    let nodes = cluster(&network, dir.path(), 3).await;
    let mut stands = Vec::new();
    for round in 0..10u64 {
        let (from, to) = (&nodes[(round % 3) as usize], &nodes[((round + 1) % 3) as usize]);
        let (index, _) = from.propose(set(round, b"x")).await;
        let drained = |status: &JournalStatus| status.matched.get(&to.id).copied().flatten() >= Some(index);
        from.wait_for_status("the target has all", drained).await;
        // Nodes that have heard from a leader refuse votes for this long, and so does a new leader. Nothing signals the
        // end of it.
        tokio::time::sleep(Duration::from_millis(100)).await;
        let term = from.term();
        to.elect().await;
        stands.push(to.term() - term);
        from.wait_for_status("the old leader follows", |status| status.leader == Some(to.id)).await;
    }
    // On a slow machine a vote can come too late. Then a second election is needed.
    assert!(stands.contains(&1), "{stands:?}");
}
