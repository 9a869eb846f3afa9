//! Many entries: restarts, checkpoints, purges, and the number of syncs.

use super::fixture::{Map, Node, cluster, set};
use crate::checkpoints::database;
use crate::memory::InMemoryNetwork;
use crate::*;
use openraft::RaftLogReader;
use relais_protocol::ids::Index;
use std::sync::atomic::{AtomicBool, Ordering};

/// Returns whether there were at least as many syncs of the log as acknowledged appends. This must hold if nothing is
/// acknowledged before it is on disk.
fn syncs_cover_acknowledgements(counters: &Counters) -> bool {
    let acknowledged = counters.appends_acknowledged.load(Ordering::Relaxed);
    acknowledged > 0 && counters.log_syncs.load(Ordering::Relaxed) >= acknowledged
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_entries_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let network = InMemoryNetwork::new();
    let mut nodes = cluster(&network, dir.path(), 3).await;
    let mut last = Index(0);
    for batch in 0..100u64 {
        let batch = (0..100).map(|n| nodes[0].propose(set(batch * 50 + n, &[n as u8; 100])));
        for (index, _) in futures::future::join_all(batch).await {
            last = last.max(index);
        }
    }
    for node in &nodes {
        node.wait_applied(last).await;
        assert_eq!(node.state_machine.applied().len(), 10_000);
        assert!(syncs_cover_acknowledgements(&node.journal.counters()));
        assert_eq!(node.state_machine.rows(), nodes[0].state_machine.rows());
    }
    nodes.remove(2).stop(&network).await;
    let (index, _) = nodes[0].propose(set(1, b"while it was away")).await;
    let back = Node::start(&network, dir.path(), 3, SyncMode::default()).await;
    back.wait_applied(index).await;
    assert_eq!(back.state_machine.rows(), nodes[0].state_machine.rows());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_counters_reveal_a_skipped_fsync() {
    let dir = tempfile::tempdir().unwrap();
    let network = InMemoryNetwork::new();
    for (id, planted) in [(1, PlantedBug::None), (2, PlantedBug::SkipFsync)] {
        let mode = SyncMode { planted, ..SyncMode::default() };
        let node = Node::start(&network, dir.path(), id, mode).await;
        node.journal.bootstrap().await.unwrap();
        node.wait_for_leadership().await;
        for key in 0..20 {
            node.propose(set(key, b"x")).await;
        }
        assert_eq!(syncs_cover_acknowledgements(&node.journal.counters()), planted == PlantedBug::None);
        node.stop(&network).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn checkpoints_are_written_under_load_and_have_all_rows() {
    let dir = tempfile::tempdir().unwrap();
    let network = InMemoryNetwork::new();
    let node = cluster(&network, dir.path(), 1).await.remove(0);
    let (large, mut last) = (vec![5; 300_000], Index(0));
    let mut expected = std::collections::BTreeMap::new();
    for n in 0..100u64 {
        let value = if n % 3 == 0 { &large[..] } else { b"small" };
        last = node.propose(set(n % 40, value)).await.0;
        expected.insert((n % 40).to_be_bytes().to_vec(), value.to_vec());
    }
    let mut checkpoint = node.journal.checkpoint();
    let made = *checkpoint.wait_for(Option::is_some).await.unwrap();
    assert!(made.is_some_and(|made| made.rows <= 40));
    assert!(node.journal.counters().checkpoints.load(Ordering::Relaxed) > 0);
    for database in std::fs::read_dir(node.dir.join(database::FOLDER)).unwrap().flatten() {
        let blobs = std::fs::read_dir(database.path().join("blobs")).unwrap();
        assert_eq!(blobs.count(), 0, "a file that nobody syncs");
    }
    node.stop(&network).await;
    let node = Node::start(&network, dir.path(), 1, SyncMode::default()).await;
    node.elect().await;
    node.wait_applied(last).await;
    assert_eq!(node.state_machine.rows(), expected);
    assert!(node.state_machine.applied().len() < 100, "it began at a checkpoint");
}

/// A follower may still be reading entries while they are purged. This is not damage.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: twelve threads load the machine"]
async fn entries_can_be_read_while_they_are_purged() {
    // More threads than cores, so that some are always interrupted in the middle of a read.
    const READERS: usize = 12;
    let dir = tempfile::tempdir().unwrap();
    let fatal: OnFatal = Arc::new(|reason| panic!("fatal: {reason}"));
    let options = StoreOptions { kept_entries: 100, ..StoreOptions::new(dir.path().join("journal"), RaftId(1), fatal) };
    let Opened::Clean(store) = open(options).await.unwrap() else { panic!("a new store is damaged") };
    let log = store.log.clone();
    let journal =
        RaftJournal::start(store, Arc::new(Map::default()), InMemoryNetwork::new().link(RaftId(1))).await.unwrap();
    journal.bootstrap().await.unwrap();
    journal.status().wait_for(|status| status.role == Role::Leader).await.unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let read = |_| {
        let (mut log, stop) = (log.clone(), stop.clone());
        std::thread::spawn(move || {
            while !stop.load(Ordering::Acquire) {
                let first = log.purged_next();
                let entries = futures::executor::block_on(log.limited_get_log_entries(first, first + 3));
                assert!(entries.expect("entries, or none").iter().all(|entry| entry.log_id.index >= first));
            }
        })
    };
    let readers: Vec<_> = (0..READERS).map(read).collect();
    for n in 0..600u64 {
        journal.propose(set(n % 40, &[n as u8; 200_000])).await.unwrap();
    }
    stop.store(true, Ordering::Release);
    assert!(journal.purged() > 300, "{} entries were purged", journal.purged());
    readers.into_iter().for_each(|reader| reader.join().expect("a reader that saw all whole"));
    journal.shutdown().await;
}
