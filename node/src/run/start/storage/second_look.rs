//! Puts back a journal that was moved aside as damaged, but is readable after all.
//!
//! Releases up to 0.9.0 could mistake an intact journal for a damaged one, on all nodes at once. No node then has a copy
//! to offer, and the data exists only in the journals that were moved aside.

use crate::run::StartFailed;
use relais_host::data_dir::{DataDir, latest_damaged_journal};
use relais_journal::inspect::{InspectError, Inspection};
use relais_protocol::ids::{ClusterId, NodeId, RaftId};
use std::path::Path;

/// Goes back to the node's previous journal, if that is intact and no other node can depend on its replacement. To the other
/// nodes, that is no different from this node having been offline.
pub(super) async fn put_back_if_readable(dir: &mut DataDir, node: NodeId) -> Result<(), StartFailed> {
    let journals = dir.folders().journal();
    let current = journals.join("current");
    let candidate = if relais_journal::is_unused(&current) {
        latest_damaged_journal(&journals)
    } else {
        // An operator may have put it back by hand. Its replacement is gone, so it could have voted, unless the node is alone.
        dir.node().peers.is_empty().then(|| current.clone())
    };
    let Some(previous) = candidate else { return Ok(()) };
    // If there was another journal in between, that one may have voted too, and its number must not be used again.
    let is_predecessor = |id: &RaftId| id.node() == node && id.journal() + 1 == dir.node().journal;
    let Some(id) = relais_journal::read_raft_id(&previous).filter(is_predecessor) else { return Ok(()) };

    match cluster_of(&previous, &journals.join("inspected")).await {
        Ok(Some(cluster)) if Some(cluster) == dir.node().cluster => {}
        // After `relais cluster recover`, the directory can belong to a new cluster.
        Ok(_) => return Ok(()),
        Err(error) => {
            tracing::warn!(journal = %previous.display(), %error, "the previous journal is still unreadable");
            return Ok(());
        }
    }

    // This comes first, because a journal with a lower number than the one in the file is rejected.
    dir.update(|node| node.journal = id.journal()).map_err(StartFailed::of)?;
    if previous != current {
        relais_journal::put_back(&previous, &current)
            .map_err(|error| StartFailed(format!("cannot put the journal in {} back: {error}", previous.display())))?;
    }
    tracing::warn!(journal = %previous.display(), "the journal that was moved aside is intact; continuing with it");
    Ok(())
}

/// Verifies a copy of the journal, and returns the cluster that it belongs to.
async fn cluster_of(journal: &Path, scratch: &Path) -> Result<Option<ClusterId>, InspectError> {
    Inspection::of(journal, scratch).await?.cluster().await
}
