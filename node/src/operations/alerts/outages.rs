//! Gives the [sign of life](crate::base::sign_of_life) of this node, and reports that the whole cluster was down.

use crate::base::client::DispatcherClient;
use crate::base::node::Node;
use relais_protocol::record::Record;
use relais_protocol::time::UnixMs;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
/// A shorter time without a dispatcher is a failover, in ms.
pub(super) const OUTAGE_MS_MIN: u64 = 5_000;
/// While a voter is away, the journal has an entry so often, in ms.
const ENTRY_EVERY_MS: u64 = 3_000;

/// Runs as long as the node does.
pub(crate) async fn run(node: Arc<Node>, client: Arc<DispatcherClient>) {
    let started_at = UnixMs(node.clock.unix().0.saturating_sub(node.clock.mono().0));
    let mut is_reported = false;
    let mut has_followed = false;

    loop {
        node.next_check(INTERVAL).await;
        let view = node.election.view();
        let follows_one = view.dispatcher.is_some_and(|dispatcher| view.heard_at.contains_key(&dispatcher));
        // Just after the start, the dispatcher of an old journal entry counts as alive for a lease.
        let is_steady = follows_one && has_followed;
        has_followed = follows_one;
        if !view.is_dispatcher && !is_steady {
            continue;
        }

        let shared = node.clone();
        drop(tokio::task::spawn_blocking(move || shared.sign_of_life.give(shared.clock.unix())).await);

        let is_heard = !node.ledger.read().settings().alert_to.is_empty();
        if !is_reported && let Some(ms) = outage_around(&node, started_at) {
            is_reported = !is_heard || client.clone().propose(vec![Record::MajorityWasLost(ms)]).await.is_ok();
        }

        // A voter that is away could become the first dispatcher after a restart, and take its own absence for an outage.
        let is_voter_away = view.heard_voters + 1 < view.voters.len();
        let idle_ms = node.clock.unix().since(node.ledger.read().now());
        if view.is_dispatcher && is_heard && is_voter_away && idle_ms >= ENTRY_EVERY_MS {
            drop(node.commit_here(vec![Record::Tick]).await);
        }
    }
}

/// Returns the length of an outage that began before this process, and that this process has ended.
fn outage_around(node: &Node, started_at: UnixMs) -> Option<u64> {
    let ledger = node.ledger.read();
    let mut since_start = ledger.failovers().rev().take_while(|failover| failover.elected_at >= started_at);
    let outage = since_start.find(|failover| failover.to == node.id && failover.suspected_at < started_at)?;
    (outage.unavailable_ms >= OUTAGE_MS_MIN).then_some(outage.unavailable_ms)
}
