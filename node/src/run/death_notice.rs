//! Lets the spawner tell the voters if this node dies, so that its jobs can be retried without waiting for their leases.
//!
//! The spawner outlives the node and kills its jobs, so it is the one process that can vouch for both.

use crate::base::node::Node;
use relais_host::clock::Clock;
use relais_protocol::ids::{Incarnation, NodeId};
use relais_transport::identity::Identity;
use relais_worker::spawner::Spawner;
use serde::{Deserialize, Serialize};
use std::error::Error;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// All voters, and some nodes that may have become voters since the last check.
const RECIPIENTS_MAX: usize = 9;

#[derive(Serialize, Deserialize)]
struct DeathNotice {
    identity_folder: PathBuf,
    incarnation: Incarnation,
    recipients: Vec<(NodeId, SocketAddr)>,
}

/// Runs in the node, and keeps the spawner's copy of the notice current.
pub(super) async fn keep_current(node: Arc<Node>, spawner: Spawner) {
    let mut network_changed = node.network.changed.subscribe();
    let mut sent = None;
    loop {
        let notice = DeathNotice {
            identity_folder: node.folders.identity(),
            incarnation: node.incarnation,
            recipients: recipients(&node),
        };
        // A spawner that was restarted needs it again.
        let current = (serde_json::to_string(&notice).ok(), spawner.pid());
        if sent.as_ref() != Some(&current) {
            spawner.set_death_notice(current.0.clone());
            sent = Some(current);
        }
        tokio::select! {
            () = node.next_check(CHECK_INTERVAL) => {}
            _ = network_changed.changed() => {}
        }
    }
}

fn recipients(node: &Node) -> Vec<(NodeId, SocketAddr)> {
    let voters = node.election.view().voters.clone();
    let mut others: Vec<_> = node.addresses.read().others().map(|other| (other.node, other.addr)).collect();
    others.sort_by_key(|(id, _)| !voters.contains(id));
    others.truncate(RECIPIENTS_MAX);
    others
}

/// Runs in the spawner, after the node has died.
pub(crate) fn announce(notice: &str) {
    // Without a notice, the dispatcher waits for the leases, which is always safe.
    send(notice).ok();
}

fn send(notice: &str) -> Result<(), Box<dyn Error>> {
    let DeathNotice { identity_folder, incarnation, recipients } = serde_json::from_str(notice)?;
    let identity = Identity::load(&identity_folder)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(relais_transport::announce_death(&identity, incarnation, &recipients, &Clock::from_env()));
    Ok(())
}
