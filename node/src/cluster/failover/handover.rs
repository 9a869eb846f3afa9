//! Hands the dispatcher role over without a gap: hold new records, finish those in flight, wait until the target has
//! the whole journal, let it start an election.

use crate::base::client::DispatcherClient;
use crate::base::node::Node;
use bytes::Bytes;
use relais_core::dispatcher::Input;
use relais_core::election::{CandidateStatus, ElectionConfig};
use relais_host::failure::OperationFailed::{self, Refused};
use relais_journal::Journal;
use relais_protocol::codec;
use relais_protocol::ids::{NodeId, RaftId};
use relais_protocol::message::{Call, Control, Reply};
use relais_transport::Purpose;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// Hands the dispatcher role over.
pub(crate) struct Handover {
    node: Arc<Node>,
    client: Arc<DispatcherClient>,
    /// Notified when no record is in flight while new ones are held.
    pub drained: Notify,
}

impl Handover {
    /// Creates the service. It does nothing until its methods are called.
    #[must_use]
    pub(crate) fn new(node: Arc<Node>, client: Arc<DispatcherClient>) -> Arc<Self> {
        Arc::new(Self { node, client, drained: Notify::new() })
    }
}

/// The number of elections that the target may start, and the time for the first one. Each further one has twice as
/// long. All times here are for a local network, and grow with the distance.
const ELECTIONS_MAX: u32 = 4;
const ELECTION_LIMIT: Duration = Duration::from_millis(100);
/// Time for each other step.
const STEP_LIMIT: Duration = Duration::from_millis(1_500);

/// Waits until `target` has the whole log.
async fn wait_until_caught_up(journal: &dyn Journal, target: RaftId) {
    loop {
        {
            let status = journal.status();
            let status = status.borrow();
            let last = status.last_log.map_or(0, |at| at.index);
            if status.matched.get(&target).copied().flatten().is_some_and(|index| index.0 >= last) {
                return;
            }
        }
        sleep(Duration::from_millis(1)).await;
    }
}

impl Handover {
    fn step_limit(&self) -> Duration {
        self.node.network.limit(STEP_LIMIT)
    }

    /// Hands the role over, from this node or from another one.
    pub(crate) async fn hand_over(self: Arc<Self>, to: Option<NodeId>) -> Result<NodeId, OperationFailed> {
        let view = self.node.election.view();
        match view.dispatcher {
            Some(node) if node == self.node.id => self.hand_over_here(to).await,
            Some(node) => match self.node.ask(node, &Call::Handover(to), self.step_limit() * 4).await? {
                Reply::HandedOver(next) => Ok(next),
                _ => Err(self.node.no_answer(node)),
            },
            None => Err(format!("there is no dispatcher: {}", self.client.why_no_dispatcher()).into()),
        }
    }

    /// Hands the role over from this node.
    pub(crate) async fn hand_over_here(self: Arc<Self>, to: Option<NodeId>) -> Result<NodeId, OperationFailed> {
        if !self.wait_until_it_votes_again().await {
            return Err("this node is no longer the dispatcher; try again".into());
        }
        if to == Some(self.node.id) {
            return Ok(self.node.id);
        }
        // Choose the target only now: a node that was up before the wait may be gone.
        let target = self.target(to)?;
        tracing::info!(node = %target.node(), "handing over the dispatcher role");
        let drained = self.drained.notified();
        self.node.dispatcher.input(Input::Hold(true));
        let result = self.clone().hand_over_drained(target, drained).await;
        // Release the held records in any case: the current dispatcher gets them.
        self.node.dispatcher.input(Input::Hold(false));
        Ok(result.map(|()| target.node())?)
    }

    /// Waits until the local journal votes for others again. A node that was just elected refuses that for a while, and
    /// held records would have to wait for the target's second election. Meanwhile this node continues to dispatch.
    /// Returns whether it still has the role.
    async fn wait_until_it_votes_again(&self) -> bool {
        loop {
            let view = self.node.election.view();
            if !view.is_dispatcher {
                return false;
            }
            let led_ms = self.node.clock.mono().since(view.leads_since);
            let left = ElectionConfig::default().vote_lease_ms.saturating_sub(led_ms);
            if left == 0 {
                return true;
            }
            sleep(Duration::from_millis(left)).await;
        }
    }

    /// For a node that leads the journal without being the dispatcher: waits until `candidate` has the whole log, then
    /// lets it start an election.
    pub(crate) async fn catch_up_and_hand_over(self: Arc<Self>, candidate: NodeId) -> Result<(), String> {
        let journal = self.node.journal().ok_or("the journal has not started")?;
        let voters = journal.status().borrow().voters.clone();
        let target = voters.iter().copied().find(|raft| raft.node() == candidate).ok_or("it is no longer a voter")?;
        self.elect(target).await
    }

    async fn hand_over_drained(
        self: Arc<Self>,
        target: RaftId,
        drained: impl Future<Output = ()>,
    ) -> Result<(), String> {
        timeout(self.step_limit(), drained)
            .await
            .map_err(|_| "in-flight proposals did not finish in time".to_owned())?;
        self.elect(target).await
    }

    /// Waits until the target has the whole log, and lets it start elections until it has the role.
    async fn elect(self: Arc<Self>, target: RaftId) -> Result<(), String> {
        let journal = self.node.journal().ok_or("the journal has not started")?;
        timeout(self.step_limit(), wait_until_caught_up(&*journal, target))
            .await
            .map_err(|_| "the target node did not catch up in time".to_owned())?;

        let timing = ElectionConfig::default().at_distance(self.node.network.round_trip());
        let first_limit = ELECTION_LIMIT + Duration::from_millis(timing.election_ms);
        for attempt in 0..ELECTIONS_MAX {
            // A refusal comes at once, so it costs only the first, short limit. The longer ones are for slow disks.
            if self.clone().start_election_at(target, first_limit * (1 << attempt)).await? {
                return Ok(());
            }
        }
        Err("the target node was not elected in time; `relais cluster status` shows the current dispatcher".to_owned())
    }

    /// Lets the target start one election. Returns whether it has the role now. A voter that has just heard this leader
    /// may refuse the first time.
    async fn start_election_at(self: Arc<Self>, target: RaftId, limit: Duration) -> Result<bool, String> {
        let mut changed = self.node.election.changed();
        let request = Control::StartElection { dispatcher_term: self.node.election.view().dispatcher_term };
        let request = Bytes::from(codec::encode(codec::FORMAT, &request));
        let net = self.node.transport().ok_or("the transport has not started")?;
        let answer = net.call(target.node(), Purpose::Election, request, self.step_limit()).await;
        answer.map_err(|error| format!("the target node did not respond: {error}"))?;
        Ok(timeout(limit, changed.until_dispatcher(target.node())).await.is_ok())
    }

    /// Returns the node to hand over to: the requested one, or the best one that is ready.
    fn target(&self, to: Option<NodeId>) -> Result<RaftId, OperationFailed> {
        let journal = self.node.journal().ok_or("the journal has not started")?;
        let voters = journal.status().borrow().voters.clone();
        let connected = self.node.transport().map(|net| net.connected()).unwrap_or_default();
        let is_reachable = |node: &NodeId| *node != self.node.id && connected.contains(node);
        let raft = |node: NodeId| voters.iter().copied().find(|raft| raft.node() == node);
        let candidates = self.node.election.view().candidates.clone();
        let ready = |node: NodeId| {
            candidates.iter().any(|candidate| candidate.node == node && candidate.claim == CandidateStatus::Ready)
        };
        if let Some(node) = to {
            let why = match raft(node) {
                None => "is not a voter; hand over to a node that `relais cluster status` lists as ready",
                Some(_) if !is_reachable(&node) => "can't be reached; hand over to another node",
                Some(_) if !ready(node) => {
                    "is a witness or is not ready (see `relais cluster status`); hand over to another node"
                }
                Some(raft) => return Ok(raft),
            };
            return Err(Refused(format!("node `{}` {why}", self.node.name_of(node))));
        }
        let best = candidates.iter().map(|candidate| candidate.node).find(|node| is_reachable(node) && ready(*node));
        best.and_then(raft).ok_or_else(|| Refused("no other voter is ready to take over as dispatcher".to_owned()))
    }
}
