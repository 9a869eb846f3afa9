//! Entries that leave for far voters before the earlier ones are acknowledged.

use super::fixture::{Node, cluster, set};
use crate::memory::InMemoryNetwork;
use crate::*;
use futures::future::join_all;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Returns three far voters that have acknowledged all entries, and the index of the last one.
async fn far_cluster(network: &Arc<InMemoryNetwork>, folder: &Path) -> (Vec<Node>, Index) {
    let nodes = cluster(network, folder, 3).await;
    network.set_delay(Duration::from_millis(5));

    let (index, _) = nodes[0].propose(set(0, b"first")).await;
    nodes[0].wait_for_status("all have it", |status| status.matched.values().all(|at| *at >= Some(index))).await;
    (nodes, index)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_leave_without_answers_but_are_not_committed_without_them() {
    let folder = tempfile::tempdir().unwrap();
    let network = InMemoryNetwork::new();
    let (nodes, first) = far_cluster(&network, folder.path()).await;

    network.hold_answers(true);
    let mut proposals = Vec::new();
    // Without the pipeline, each entry would have to wait for the timeout of the request before it.
    let sending = async {
        for key in 1..=30 {
            proposals.push(tokio::spawn(nodes[0].journal.propose(set(key, b"ahead"))));
            let has_arrived = |status: &JournalStatus| status.last_log.is_some_and(|last| last.index == first.0 + key);
            nodes[1].wait_for_status("the entry", has_arrived).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(55), sending).await.expect("the entries are sent ahead");
    assert!(proposals.iter().all(|proposal| !proposal.is_finished()));
    assert!(nodes.iter().all(|node| node.journal.status().borrow().committed <= Some(first)));

    network.hold_answers(false);
    let indexes = join_all(proposals).await.into_iter().map(|result| result.unwrap().unwrap().0.0);
    assert!(indexes.eq(first.0 + 1..=first.0 + 30));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_loses_some_requests_gets_their_entries_again() {
    let folder = tempfile::tempdir().unwrap();
    let network = InMemoryNetwork::new();
    let (nodes, _) = far_cluster(&network, folder.path()).await;

    let mut proposals = Vec::new();
    for key in 1..=200 {
        network.set_cut(nodes[2].id, key % 30 == 0);
        proposals.push(nodes[0].journal.propose(set(key, b"value")));
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let last = join_all(proposals).await.into_iter().map(|result| result.unwrap().0).max().unwrap();

    nodes[2].wait_applied(last).await;
    assert_eq!(nodes[2].state_machine.rows().len(), 201);
    assert_eq!(nodes[2].state_machine.rows(), nodes[0].state_machine.rows());
}
