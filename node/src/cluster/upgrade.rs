//! A node's part in an upgrade of the cluster: it finishes the upgrade in time, and then shuts
//! out the old version.

use crate::base::node::Node;
use std::sync::Arc;
use std::time::Duration;

/// Interval between two looks at the upgrade.
const INTERVAL: Duration = Duration::from_millis(250);

/// Shuts out versions that can't read what the cluster has written.
pub(crate) fn apply_rules(node: &Node) {
    let required = node.ledger.read().required_rules();
    if let Some(net) = node.transport() {
        net.require_rules(required);
    }
    node.state_file.require_rules(required);
}

/// Runs on every node.
pub(crate) async fn follow_rules(node: Arc<Node>) {
    loop {
        apply_rules(&node);
        node.next_tick(INTERVAL).await;
    }
}

/// Commits each step of an upgrade when it is due.
pub(crate) async fn finish_when_due(node: Arc<Node>) {
    loop {
        node.next_tick(INTERVAL).await;
        let Some(record) = node.ledger.read().continue_upgrade(node.clock.unix()) else { continue };
        if let Err(error) = node.dispatcher.propose(vec![record]).await {
            tracing::debug!(?error, "the next step of the upgrade was not stored; trying again");
        }
    }
}
