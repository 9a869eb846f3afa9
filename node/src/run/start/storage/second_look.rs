//! Puts back a journal that was moved aside as damaged, but is readable after all.
//!
//! Releases up to 0.9.0 could mistake an intact journal for a damaged one, on all nodes at once. No node then has a copy
//! to offer, and the data exists only in the journals that were moved aside.

use crate::run::StartFailed;
use relais_host::data_dir::{DataDir, latest_damaged_journal};
use relais_journal::inspect::{InspectError, Inspection};
use relais_protocol::ids::{ClusterId, NodeId};
use std::path::Path;

/// Puts the last damaged journal back if its replacement was never used. To the other nodes, that is no different from
/// this node having been offline.
pub(super) async fn put_back_if_readable(dir: &mut DataDir, node: NodeId) -> Result<(), StartFailed> {
    let journals = dir.folders().journal();
    let current = journals.join("current");
    let Some(aside) = latest_damaged_journal(&journals) else { return Ok(()) };
    let Some(id) = relais_journal::read_raft_id(&aside) else { return Ok(()) };
    // If there was another journal in between, that one may have voted, and its number must not be used again.
    let is_predecessor = id.node() == node && id.journal() + 1 == dir.node().journal;
    if !is_predecessor || !relais_journal::is_unused(&current) {
        return Ok(());
    }

    match cluster_of(&aside, &journals.join("inspected")).await {
        Ok(Some(cluster)) if Some(cluster) == dir.node().cluster => {}
        // After `relais cluster recover`, the directory can belong to a new cluster.
        Ok(_) => return Ok(()),
        Err(error) => {
            tracing::warn!(aside = %aside.display(), %error, "the journal that was moved aside is still unreadable");
            return Ok(());
        }
    }

    // This comes first, because a journal with a lower number than the one in the file is rejected.
    dir.update(|node| node.journal = id.journal()).map_err(StartFailed::of)?;
    relais_journal::put_back(&aside, &current)
        .map_err(|error| StartFailed(format!("cannot put the journal in {} back: {error}", aside.display())))?;
    tracing::warn!(aside = %aside.display(), "the journal that was moved aside is intact; continuing with it");
    Ok(())
}

/// Verifies a copy of the journal, and returns the cluster that it belongs to.
async fn cluster_of(journal: &Path, scratch: &Path) -> Result<Option<ClusterId>, InspectError> {
    Inspection::of(journal, scratch).await?.cluster()
}
