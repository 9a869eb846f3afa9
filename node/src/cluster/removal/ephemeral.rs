//! Removes ephemeral nodes. One that stops asks for its own removal, and the dispatcher removes those that are lost.

use super::Removal;
use crate::base::exit::Ending;
use relais_api::backend::RemoveOptions;
use relais_core::removal::lost_ephemeral_nodes;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const LEAVE_LIMIT: Duration = Duration::from_secs(10);

impl Removal {
    pub(crate) async fn remove_lost_ephemeral_nodes(self: Arc<Self>) {
        loop {
            self.node.next_tick(CHECK_INTERVAL).await;
            let mut lost = lost_ephemeral_nodes(&self.node.ledger.read(), self.node.clock.unix());
            // A node with a connection is about to report.
            lost.retain(|node| self.node.transport().is_some_and(|net| !net.is_connected(*node)));
            for node in lost {
                if let Err(why) = self.clone().remove_here(node, false, false).await {
                    tracing::warn!(%node, %why, "a lost ephemeral node can't be removed yet");
                }
            }
        }
    }

    /// Takes this ephemeral node out of the cluster. Returns how its process ends.
    pub(crate) async fn leave_as_ephemeral(self: Arc<Self>) -> Ending {
        // The cluster refuses this identity from now on. Without it, the next start joins anew.
        let options = RemoveOptions { force: true, purge: true, dry_run: false };
        let why = match timeout(self.node.network.limit(LEAVE_LIMIT), self.clone().remove(self.node.id, options)).await
        {
            Ok(Ok(_)) => return Ending::Left { purge: true },
            Ok(Err(failed)) => failed.to_string(),
            Err(_) => "the dispatcher did not respond".to_owned(),
        };
        tracing::warn!(
            why,
            "could not leave the cluster; this node will be removed after the cluster's `ephemeral_timeout`"
        );
        Ending::Stopped
    }
}
