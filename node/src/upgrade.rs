//! A node's part in an upgrade of the cluster: it keeps the way back open, and finishes the upgrade in time.

use crate::node::Node;
use std::sync::Arc;
use std::time::Duration;

/// Interval between two looks at the upgrade.
const INTERVAL: Duration = Duration::from_secs(2);
/// The first rules whose versions read the current format of the journal's folder.
const JOURNAL_FORMAT_SINCE: u16 = 3;

/// Commits the steps of an upgrade when they are due, while this node is the dispatcher.
pub(crate) async fn run(node: Arc<Node>) {
    loop {
        node.next_tick(INTERVAL).await;
        if !node.election.view().is_dispatcher {
            continue;
        }
        let Some(record) = node.ledger.read().continue_upgrade(node.clock.unix()) else { continue };
        if let Err(error) = node.dispatcher.propose(vec![record]).await {
            tracing::debug!(?error, "the next step of the upgrade was not stored; trying again");
        }
    }
}

/// Returns whether the cluster can go back to a version that can't read the current format of the journal.
pub(crate) fn needs_old_format(node: &Node) -> bool {
    node.ledger.read().rules() < JOURNAL_FORMAT_SINCE
}

/// Writes the closed journal in the format that those versions read.
pub(crate) async fn write_old_format(node: &Node) {
    let journal = node.folders.journal().join("current");
    let written = tokio::task::spawn_blocking(move || relais_journal::downgrade(&journal)).await;
    if let Err(error) = written.unwrap_or_else(|error| Err(error.into())) {
        tracing::warn!(
            %error,
            "could not write the journal for versions before 0.3.0; before you go back to one, start and stop this \
             version again"
        );
    }
}
