//! The journal's connection to its peers.

use crate::base::node::Node;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use relais_journal::{Link, LinkError};
use relais_protocol::ids::RaftId;
use std::sync::Weak;
use std::time::Duration;

/// [`Link`] over the transport.
pub(crate) struct JournalLink(pub Weak<Node>);

impl Link for JournalLink {
    fn call(&self, to: RaftId, request: Bytes) -> BoxFuture<'static, Result<Bytes, LinkError>> {
        let node = self.0.upgrade();
        async move {
            let node = node.ok_or_else(|| LinkError("the node is stopping".to_owned()))?;
            let transport = node.transport().ok_or_else(|| LinkError("the transport has not started".to_owned()))?;

            let transfer_ms = node.network.round_trip().transfer_ms(request.len());
            if transfer_ms > 0 && node.election.view().voters.contains(&to.node()) {
                node.network.expect_transfer_until(node.clock.mono().plus(transfer_ms));
            }

            let answer = transport.call_journal(node.raft_id(), to, &request).await;
            answer.map_err(|error| LinkError(error.to_string()))
        }
        .boxed()
    }

    fn is_far(&self) -> bool {
        self.0.upgrade().is_some_and(|node| node.network.round_trip().is_far())
    }

    fn allowance(&self, to: RaftId, bytes: usize) -> Duration {
        self.0.upgrade().map_or(Duration::ZERO, |node| node.limit_to(to.node(), Duration::ZERO, bytes))
    }

    fn tell(&self, to: RaftId, request: Bytes) {
        let Some(node) = self.0.upgrade() else { return };
        if let Some(transport) = node.transport() {
            // If it is lost, the journal's next message makes up for it.
            transport.notify_journal(node.raft_id(), to, &request);
        }
    }
}
