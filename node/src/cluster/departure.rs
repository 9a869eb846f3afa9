//! The last steps of a node that stops: wait for its jobs, give up the vote in a pair, leave the cluster.

use crate::base::exit::Ending;
use crate::base::node::Node;
use crate::cluster::failover::handover::Handover;
use relais_core::ledger::Ledger;
use relais_journal::Journal;
use relais_protocol::feature::Feature;
use relais_protocol::ids::NodeId;
use relais_protocol::message::{Call, Reply};
use relais_protocol::nodes::node::NodeState;
use relais_worker::core::Input;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// Stops the work of this node in order.
pub(crate) struct Departure {
    node: Arc<Node>,
    handover: Arc<Handover>,
    /// Notified when the dispatcher has confirmed that the worker leaves, or can't.
    pub left: Notify,
    ending: watch::Sender<Option<Ending>>,
}

impl Departure {
    /// Creates the service. It does nothing until its methods are called.
    #[must_use]
    pub(crate) fn new(node: Arc<Node>, handover: Arc<Handover>) -> Arc<Self> {
        Arc::new(Self { node, handover, left: Notify::new(), ending: watch::Sender::new(None) })
    }
}

/// After the last job of a node that must stop, its instances have this time to get their turn.
const TURN_LIMIT: Duration = Duration::from_secs(60);
/// That wait outlasts a failover of this length.
const FAILOVER_LIMIT: Duration = Duration::from_secs(3);
/// How long a stopping node waits after its last job has ended.
const IDLE_LIMIT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Nodes that are told to stop together have announced it within this time.
const ANNOUNCEMENT_LIMIT: Duration = Duration::from_secs(2);
/// Time to give up the vote in a pair.
const REMOVE_LIMIT: Duration = Duration::from_secs(6);
/// Time for one attempt.
const REMOVE_TRY_LIMIT: Duration = Duration::from_secs(2);

/// Returns whether other stopping nodes still run jobs, and would have no majority if all stopping voters left.
fn is_vote_needed(me: NodeId, voters: &BTreeSet<NodeId>, ledger: &Ledger, others_may_stop: bool) -> bool {
    let others = || ledger.nodes().filter(|row| row.id != me);
    let staying = others().filter(|row| voters.contains(&row.id) && row.node_state == NodeState::Online);
    let has_majority_without_me = staying.count() * 2 > voters.len();

    let is_stopping = |state| state == NodeState::Leaving || (others_may_stop && state == NodeState::Online);
    let has_jobs_to_finish =
        others().any(|row| is_stopping(row.node_state) && ledger.running_on(row.id).next().is_some());

    // Until this node's own announcement is committed, it may not see an earlier one. Then both nodes would leave.
    let is_announced = ledger.node(me).is_none_or(|row| row.node_state != NodeState::Online);
    has_jobs_to_finish && (!has_majority_without_me || (others_may_stop && !is_announced))
}

impl Departure {
    /// Requests the end of this process. Only the first request counts.
    pub(crate) fn end(&self, ending: Ending) {
        self.ending.send_if_modified(|first| {
            let is_first = first.is_none();
            first.get_or_insert(ending);
            is_first
        });
    }

    /// Waits until the end of this process is requested.
    pub(crate) async fn requested(&self) -> Ending {
        let mut ending = self.ending.subscribe();
        loop {
            if let Some(ending) = ending.borrow_and_update().clone() {
                return ending;
            }
            // The sender exists as long as this service.
            let _ = ending.changed().await;
        }
    }

    /// Announces the stop, but accepts work that can run nowhere else while this node has to wait for its running jobs anyway.
    /// Returns when those have ended, or after half of the stop timeout, which leaves the other half to the jobs that started late.
    pub(crate) async fn start_exclusive_work(&self, stop_timeout: Option<Duration>) {
        if self.node.is_ephemeral || !Feature::UndisturbedAttempts.is_in(self.node.ledger.read().rules()) {
            return;
        }
        self.node.election.set_ready(false);
        self.node.worker.await_jobs(stop_timeout.map(|limit| limit.as_millis() as u64)).await;
        let limit = stop_timeout.map_or(Duration::MAX, |limit| limit / 2);
        let began = Instant::now();
        while self.node.worker.state().starts_exclusive_work && began.elapsed() < limit {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns once no job has needed this node for a while. Service instances and unreported results aren't worth the whole stop
    /// timeout: without a dispatcher, neither would ever finish.
    pub(crate) async fn until_idle(&self) {
        let mut needed_at = Instant::now();
        while needed_at.elapsed() < self.node.network.limit(IDLE_LIMIT) {
            tokio::time::sleep(POLL_INTERVAL).await;
            let view = self.node.election.view();
            let helps_others = view.is_voter
                && view.dispatcher.is_some()
                && is_vote_needed(self.node.id, &view.voters, &self.node.ledger.read(), false);
            if helps_others || self.node.worker.state().runs_jobs {
                needed_at = Instant::now();
            }
        }
    }

    /// Accepts no more jobs, and waits until all running ones have ended and their results are committed.
    pub(crate) async fn wait_for_jobs(self: Arc<Self>) {
        self.node.election.set_ready(false);
        self.node.worker.finish().await;
        loop {
            let state = self.node.worker.state();
            if state.running == 0 && state.unsettled == 0 {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Keeps this voter in the cluster while other stopping nodes need it to finish their jobs.
    pub(crate) async fn wait_for_other_nodes(&self, stopping_since: Instant) {
        let mut is_logged = false;
        let mut give_up_at = Instant::now();
        loop {
            let view = self.node.election.view();
            let others_may_stop = stopping_since.elapsed() < ANNOUNCEMENT_LIMIT;
            if !view.is_voter || !is_vote_needed(self.node.id, &view.voters, &self.node.ledger.read(), others_may_stop)
            {
                return;
            }

            // If the majority is lost anyway, staying helps nobody.
            if view.dispatcher.is_some() || others_may_stop {
                give_up_at = Instant::now() + self.node.network.limit(FAILOVER_LIMIT);
            } else if Instant::now() >= give_up_at {
                return;
            }
            if !others_may_stop && !std::mem::replace(&mut is_logged, true) {
                tracing::info!(
                    "waiting for other nodes to finish shutting down; they need this node's vote to complete their jobs"
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Tells the running jobs to stop, and then the instances, and waits until they have. Each has its grace period.
    pub(crate) async fn terminate_jobs(&self) {
        while self.node.worker.state().runs_jobs {
            self.node.worker.terminate_jobs();
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        if tokio::time::timeout(TURN_LIMIT, self.wait_for_instances()).await.is_err() {
            tracing::warn!("service instances did not move off this node in time; stopping all of them now");
        }
        while self.node.worker.state().running > 0 {
            self.node.worker.terminate();
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits while a dispatcher can stop the instances in turn. Only the dispatcher knows whether the other instances are ready.
    async fn wait_for_instances(&self) {
        let mut give_up_at = Instant::now();
        while self.node.worker.state().running > 0 && self.has_staying_peer() {
            if self.node.election.view().dispatcher.is_some() {
                give_up_at = Instant::now() + self.node.network.limit(FAILOVER_LIMIT);
            } else if Instant::now() >= give_up_at {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns whether another node could take over an instance. If the whole cluster is stopping, waiting gains nothing.
    fn has_staying_peer(&self) -> bool {
        let stays = |state| !matches!(state, NodeState::Leaving | NodeState::Left);
        // A node without a vote may have no ledger, and so can't know.
        !self.node.election.view().is_voter
            || self.node.ledger.read().nodes().any(|row| row.id != self.node.id && stays(row.node_state))
    }

    /// Kills the running jobs and leaves the cluster. Returns when the dispatcher has confirmed it, or can't.
    pub(crate) async fn leave(self: Arc<Self>) {
        let left = self.left.notified();
        self.node.worker.input(Input::Leave);
        left.await;
    }

    /// Gives up the vote of this node in a pair before it stops, so that the other node continues at once as the only
    /// voter, in the same history. With more voters it does nothing: one of them may be down for a while.
    ///
    /// # Errors
    /// No dispatcher removed the voter. The other node then takes over as if this one had failed.
    pub(crate) async fn give_up_vote(self: Arc<Self>) -> Result<(), String> {
        if !self.is_one_of_two() {
            return Ok(());
        }
        let deadline = Instant::now() + self.node.network.limit(REMOVE_LIMIT);
        let mut why = "no other node has become the dispatcher".to_owned();
        while Instant::now() < deadline {
            if let Some(dispatcher) = self.node.election.view().dispatcher.filter(|node| *node != self.node.id) {
                let call = Call::RemoveVoter(self.node.id, self.node.incarnation);
                match self.node.ask(dispatcher, &call, REMOVE_TRY_LIMIT).await {
                    Ok(Reply::VoterRemoved) => return Ok(()),
                    Ok(_) => {}
                    Err(reason) => why = reason.to_string(),
                }
            } else if self.node.election.view().is_dispatcher
                && let Err(reason) = self.handover.clone().hand_over_here(None).await
            {
                // The first handover, before this call, has failed, or the role came back.
                why = reason.to_string();
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Err(why)
    }

    fn is_one_of_two(&self) -> bool {
        let Some(journal) = self.node.journal() else { return false };
        let status = journal.status();
        let status = status.borrow();
        status.voters.len() == 2 && status.voters.contains(&status.id)
    }
}
