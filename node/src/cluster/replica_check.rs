//! Compares replicas: equal journals must give equal rows. Once a minute each replica counts and hashes its rows at the
//! same index, and the dispatcher compares the results. A difference means damage and is logged as an error.

use crate::base::node::Node;
use relais_journal::Journal;
use relais_protocol::ids::{Index, NodeId};
use relais_protocol::message::{Control, ControlAnswer};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Time for a replica to reach the index of the hash.
const COMPARE_LIMIT: Duration = Duration::from_secs(30);
/// The pause between two requests.
const PAUSE: Duration = Duration::from_millis(500);

/// Index, number of rows, and hash of the rows.
type RowHash = (Index, u64, u128);

/// Returns the last hash of the local rows.
pub(crate) fn last(node: &Node) -> Option<RowHash> {
    let hashed = *node.journal()?.hashed_checkpoint().borrow();
    hashed.map(|at| (at.index, at.rows, at.hash))
}

/// Compares the voters after each new hash.
pub(crate) async fn run(node: Arc<Node>) {
    let Some(journal) = node.journal() else { return };
    let mut hashes = journal.hashed_checkpoint();
    hashes.mark_unchanged();
    while hashes.changed().await.is_ok() {
        let view = node.election.view();
        let Some(own) = last(&node) else { continue };
        for other in view.voters.iter().copied().filter(|other| *other != node.id) {
            compare(&node, other, own).await;
        }
    }
}

async fn compare(node: &Node, other: NodeId, own: RowHash) {
    let deadline = tokio::time::Instant::now() + COMPARE_LIMIT;
    while tokio::time::Instant::now() < deadline {
        match last_of(node, other).await {
            Some(theirs) if theirs.0 == own.0 => {
                node.counters.comparisons.fetch_add(1, Ordering::Relaxed);
                if theirs != own {
                    node.counters.disagreements.fetch_add(1, Ordering::Relaxed);
                    tracing::error!(node = %other, index = %own.0, "this node's data differs from the dispatcher's at the \
                        same journal index, so this node's journal is damaged; stop the node, move its journal directory \
                        aside, and restart the node");
                }
                return;
            }
            Some(theirs) if theirs.0 > own.0 => return,
            _ => tokio::time::sleep(PAUSE).await,
        }
    }
}

async fn last_of(node: &Node, other: NodeId) -> Option<RowHash> {
    match node.control(other, &Control::RowHash, PAUSE).await {
        Ok(ControlAnswer::RowHash(hash)) => hash,
        _ => None,
    }
}
