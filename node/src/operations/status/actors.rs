//! The state of this node's actors and threads: queue length, time since the last progress, restarts. It is read where
//! the actors keep it, so an actor that hangs can't delay the answer.

use crate::operations::status::Status;
use relais_api::backend::ActorState;
use relais_journal::Journal;
use relais_protocol::ids::NodeId;
use relais_protocol::message::{Call, Reply};
use relais_protocol::time::Mono;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Time for another node to answer: it may hang.
const ACTORS_LIMIT: Duration = Duration::from_millis(500);

impl Status {
    /// Returns the state of all actors, always in this order.
    pub(crate) fn actors(&self) -> Vec<ActorState> {
        let now = self.node.clock.mono();
        let turned = |at: Mono| Some(now.since(at));
        let actor = |name: &str, depth: u64, idle_ms: Option<u64>| ActorState {
            name: name.to_owned(),
            depth,
            idle_ms,
            restarts: self.node.health.restarts(name),
            ailing: self.node.health.problem_of(name),
        };
        let dispatcher = Mono(self.node.dispatcher.state().last_active_ms.load(Ordering::Relaxed));
        let mut actors = vec![
            actor("dispatcher", self.node.dispatcher.depth() as u64, turned(dispatcher)),
            actor("worker", self.node.worker.depth() as u64, turned(self.node.worker.state().last_active_at)),
            actor("election", self.node.election.depth() as u64, turned(self.node.election.last_active_at())),
            // Dashboards know the state writer by this name.
            actor("notebook", self.node.state_file.depth(), None),
        ];
        if let Some(net) = self.node.transport() {
            let last_active_at = self.node.transport_last_active_at();
            actors.push(actor("net", net.depth() as u64, turned(last_active_at)));
        }
        if let Some(journal) = self.node.journal() {
            let status = journal.status().borrow().clone();
            let next = |index: Option<u64>| index.map_or(0, |index| index + 1);
            let last = next(status.last_log.map(|at| at.index));
            actors.push(actor("journal", last.saturating_sub(next(status.applied.map(|at| at.0))), None));
        }
        actors
    }

    /// Returns the state of the actors of any node; `None` if it does not answer.
    pub(crate) async fn actors_of(self: Arc<Self>, node: NodeId) -> Option<Vec<ActorState>> {
        if node == self.node.id {
            return Some(self.actors());
        }
        match self.node.call(node, &Call::Actors, ACTORS_LIMIT).await? {
            Reply::Actors(text) => serde_json::from_str(&text).ok(),
            _ => None,
        }
    }

    /// Answers another node that asks for the actors.
    pub(crate) fn actors_reply(&self) -> Reply {
        match serde_json::to_string(&self.actors()) {
            Ok(text) => Reply::Actors(text),
            Err(error) => Reply::Failed(error.to_string()),
        }
    }
}
