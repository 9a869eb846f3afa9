//! Removes nodes from the cluster for good.
//!
//! ```text
//!   any node              dispatcher                                  the removed node
//!   request ────────────► check ► out of the journal ► Retire ──────► kills its jobs, leaves
//!                                       record NodeRemoved ◄───────── (or its leases expire)
//!   refuses its certificate ◄───────────┘
//! ```
//!
//! [`relais_core::removal`] decides the steps of the dispatcher. A node that learns of its own removal ends and keeps
//! its data. [`ephemeral`] nodes are removed without a request.

mod ephemeral;

use crate::base::client::DispatcherClient;
use crate::base::exit::Ending;
use crate::base::node::Node;
use crate::cluster::departure::Departure;
use crate::cluster::failover::handover::Handover;
use crate::cluster::voters::Voters;
use relais_api::backend::RemoveOptions;
use relais_core::removal::{self, Request, Step};
use relais_host::failure::OperationFailed;
use relais_journal::Journal;
use relais_protocol::ids::NodeId;
use relais_protocol::message::{Call, Reply};
use relais_protocol::nodes::node::NodeState;
use relais_protocol::record::{Outcome, Record};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// Time for a removal. Clients wait for 20 s.
const REMOVE_LIMIT: Duration = Duration::from_secs(15);
/// How long a request is repeated while no dispatcher carries it out.
const HOLD_LIMIT: Duration = Duration::from_secs(10);
/// The pause before it is repeated, and between two looks at the state of a node.
const PAUSE: Duration = Duration::from_millis(50);
/// Time for a node to kill its jobs and to leave.
const RETIRE_LIMIT: Duration = Duration::from_secs(4);
/// A node that has retired ends after this time, even if it does not learn that it was removed.
const RETIRED_MAX: Duration = Duration::from_secs(30);
/// Time for a joining machine to get the name of a node that is gone.
const NAME_LIMIT: Duration = Duration::from_secs(3);
/// The pause before this process ends, so that the request is answered first.
const ANSWER_DELAY: Duration = Duration::from_millis(200);
/// The pause after the dispatcher did not say which nodes were removed.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Time for it to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// Removes nodes.
pub(crate) struct Removal {
    node: Arc<Node>,
    client: Arc<DispatcherClient>,
    handover: Arc<Handover>,
    voters: Arc<Voters>,
    departure: Arc<Departure>,
    /// Held by the dispatcher while it removes a node: each removal must leave a majority.
    turn: tokio::sync::Mutex<()>,
    /// Whether this node was asked to leave.
    is_leaving: AtomicBool,
    /// Whether the dispatcher has told this node to end its work, for its removal.
    has_retired: AtomicBool,
    /// Whether this node was removed.
    is_removed: watch::Sender<bool>,
}

impl Removal {
    /// Creates the service. It does nothing until its methods are called.
    #[must_use]
    pub(crate) fn new(
        node: Arc<Node>,
        client: Arc<DispatcherClient>,
        handover: Arc<Handover>,
        voters: Arc<Voters>,
        departure: Arc<Departure>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node,
            client,
            handover,
            voters,
            departure,
            turn: tokio::sync::Mutex::default(),
            is_leaving: AtomicBool::new(false),
            has_retired: AtomicBool::new(false),
            is_removed: watch::Sender::new(false),
        })
    }

    /// Removes a node. If it is this one, the process ends shortly after, and the path of its data is returned.
    pub(crate) async fn remove(
        self: Arc<Self>,
        node: NodeId,
        options: RemoveOptions,
    ) -> Result<Option<PathBuf>, OperationFailed> {
        if node != self.node.id {
            if options.purge {
                let name = self.node.name_of(node);
                return Err(OperationFailed::Refused(format!(
                    "the data on node `{name}` can't be deleted remotely; run `relais leave --purge` on its machine"
                )));
            }
            return self.ask(node, options).await.map(|()| None);
        }
        if options.dry_run {
            return self.ask(node, options).await.map(|()| None);
        }
        self.is_leaving.store(true, Ordering::Release);
        let mut removed = self.is_removed.subscribe();
        let result = tokio::select! {
            result = self.ask(node, options) => result,
            // The connection over which the dispatcher answers is closed at the same time.
            _ = removed.wait_for(|removed| *removed) => Ok(()),
        };
        if let Err(why) = result {
            self.is_leaving.store(false, Ordering::Release);
            return Err(why);
        }
        tracing::warn!(purge = options.purge, "this node has permanently left the cluster");
        let departure = self.departure.clone();
        self.node.runtime.spawn(async move {
            sleep(ANSWER_DELAY).await;
            departure.end(Ending::Left { purge: options.purge });
        });
        Ok(Some(self.node.folders.path().to_owned()))
    }

    /// Asks the dispatcher to remove a node, and the next one if the role moves meanwhile.
    async fn ask(self: &Arc<Self>, node: NodeId, options: RemoveOptions) -> Result<(), OperationFailed> {
        let RemoveOptions { force, dry_run, .. } = options;
        let deadline = Instant::now() + self.node.network.limit(HOLD_LIMIT);
        loop {
            let reply = match self.node.election.view().dispatcher {
                Some(id) if id == self.node.id => self.clone().remove_here(node, force, dry_run).await,
                Some(id) => {
                    self.node.ask(id, &Call::RemoveNode { node, force, dry_run }, REMOVE_LIMIT + ANSWER_LIMIT).await
                }
                None => Err(self.client.why_no_dispatcher().into()),
            };
            match reply {
                Ok(Reply::NodeRemoved) => return Ok(()),
                Ok(_) | Err(OperationFailed::Unavailable(_)) if Instant::now() < deadline => sleep(PAUSE).await,
                Ok(_) => return Err("the dispatcher has changed".into()),
                Err(failed) => return Err(failed),
            }
        }
    }

    /// Removes a node, if this one is the dispatcher. If it is the node to remove, it hands its role over, and the next
    /// dispatcher must be asked.
    pub(crate) async fn remove_here(
        self: Arc<Self>,
        node: NodeId,
        force: bool,
        dry_run: bool,
    ) -> Result<Reply, OperationFailed> {
        let removal = self.clone();
        // The removal continues if the requesting node disconnects, which may be the one that is removed.
        let work = self.node.runtime.spawn(async move {
            let _turn = removal.turn.lock().await;
            timeout(removal.node.network.limit(REMOVE_LIMIT), removal.try_remove(Request { node, force, dry_run }))
                .await
        });
        let late =
            || format!("node `{}` was not removed in time; see `relais cluster status`", self.node.name_of(node));
        work.await.ok().and_then(Result::ok).ok_or_else(late)?
    }

    async fn try_remove(&self, request: Request) -> Result<Reply, OperationFailed> {
        let view = self.node.election.view();
        if !view.is_dispatcher {
            return Ok(Reply::NotDispatcher(view.dispatcher));
        }
        let journal = self.node.journal().ok_or("the journal has not started")?;
        let status = || journal.status().borrow().clone();
        let begun = self
            .voters
            .decide(&status(), |voters, facts, ledger| removal::Removal::begin(request, voters, facts, ledger));
        let Some(mut steps) = begun.map_err(|refusal| OperationFailed::Refused(refusal.to_string()))? else {
            return Ok(Reply::NodeRemoved);
        };
        let (node, name) = (request.node, self.node.name_of(request.node));
        let mut _released = None;
        loop {
            let step = self.voters.decide(&status(), |_, facts, ledger| steps.next(facts, ledger));
            match step.map_err(|refusal| OperationFailed::Refused(refusal.to_string()))? {
                Step::Wait => sleep(PAUSE).await,
                Step::StopWaiting => {
                    self.node.dispatcher.input(relais_core::dispatcher::Input::Unwanted(node));
                    sleep(PAUSE).await;
                }
                Step::Release => {
                    tracing::warn!(%node, name, force = request.force, "removing a node from the cluster");
                    _released = Some(self.voters.release(node).await?);
                }
                Step::Retire => drop(self.node.call(node, &Call::Retire, RETIRE_LIMIT).await),
                Step::Commit => return Ok(self.commit(node, &name).await?),
                Step::HandOver => {
                    let next = self.handover.clone().hand_over_here(None).await?;
                    return Ok(Reply::NotDispatcher(Some(next)));
                }
                Step::Done => return Ok(Reply::NodeRemoved),
            }
        }
    }

    async fn commit(&self, node: NodeId, name: &str) -> Result<Reply, String> {
        // Not forwarded: another dispatcher may have made the node a member of the journal again.
        let Ok(committed) = self.node.dispatcher.propose(vec![Record::NodeRemoved(node)]).await else {
            return match self.node.election.view().dispatcher.filter(|other| *other != self.node.id) {
                Some(other) => Ok(Reply::NotDispatcher(Some(other))),
                None => Err(format!("the removal of node `{name}` could not be stored")),
            };
        };
        match committed.outcomes.each.first() {
            Some(Outcome::Done) => Ok(Reply::NodeRemoved),
            other => Err(format!("the removal of node `{name}` was rejected ({other:?})")),
        }
    }

    /// Removes the node with this name if it is gone for good, so that a new machine can have the name.
    ///
    /// # Errors
    /// The name is not free. The text says why, and what to do.
    pub(crate) async fn free_name(self: Arc<Self>, name: &str, for_ephemeral: bool) -> Result<(), OperationFailed> {
        let gone = self.node_gone_for_good(name, for_ephemeral)?;
        tracing::warn!(node = %gone, name, "a new machine is taking over the name of a lost node");
        let removal = self.clone();
        let work = self.node.runtime.spawn(async move { removal.ask(gone, RemoveOptions::default()).await });
        match timeout(self.node.network.limit(NAME_LIMIT), work).await {
            Ok(Ok(result)) => result,
            _ => Err(format!("the old node `{name}` is being removed; try again in a moment").into()),
        }
    }

    fn node_gone_for_good(&self, name: &str, for_ephemeral: bool) -> Result<NodeId, OperationFailed> {
        let ledger = self.node.ledger.read();
        let Some(row) = ledger.nodes().find(|row| row.name == name) else {
            return Err("the old node with this name was just removed; try again".into());
        };
        let after_ms = ledger.settings().replace_after_ms;
        let away_ms = self.node.clock.unix().since(row.since);
        let is_connected = self.node.transport().is_some_and(|net| net.is_connected(row.id));
        let why = match row.node_state {
            NodeState::Offline | NodeState::Left if row.is_ephemeral() => return Ok(row.id),
            // An autoscaler can start the next machine before the lease of the last one has expired.
            state if row.is_ephemeral() && state != NodeState::Joining => {
                return Err(format!(
                    "another ephemeral node still has the name `{name}`; if that node is running, use a different --name"
                )
                .into());
            }
            _ if for_ephemeral && !row.is_ephemeral() => "an ephemeral node can't replace a permanent one",
            state if is_connected || state == NodeState::Online => "that node is online",
            _ if ledger.is_merge_pending() => "that node may have accepted jobs that no other node knows about",
            NodeState::Left => return Ok(row.id),
            NodeState::Offline | NodeState::Joining if away_ms >= after_ms => return Ok(row.id),
            NodeState::Offline | NodeState::Joining => "that node only recently went offline",
            _ => "that node was online a moment ago",
        };
        Err(OperationFailed::Refused(format!(
            "the name `{name}` is taken by another node in this cluster, and {why}. If that node is permanently gone, run \
             `relais node delete {name}` and try again. If this is the same node, start it with its old data directory. \
             Otherwise, use a different --name"
        )))
    }

    /// Refuses removed nodes as soon as this node learns of them, as long as it runs.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            match self.removed_nodes().await {
                Some(removed) => {
                    if removed.contains(&self.node.id) {
                        self.learned("according to its own journal");
                    }
                    if let Some(net) = self.node.transport() {
                        net.refuse_removed(&removed);
                    }
                    self.node.removals.notified().await;
                }
                None => sleep(RETRY_INTERVAL).await,
            }
        }
    }

    /// Returns the removed nodes, from the dispatcher if this node has no replica of the journal.
    async fn removed_nodes(&self) -> Option<BTreeSet<NodeId>> {
        if !self.node.ledger.uses_cluster_metadata() {
            return Some(self.node.ledger.own().removed_nodes().keys().copied().collect());
        }
        let dispatcher = self.node.election.view().dispatcher?;
        match self.node.call(dispatcher, &Call::RemovedNodes, ANSWER_LIMIT).await {
            Some(Reply::RemovedNodes(removed)) => Some(removed.into_iter().collect()),
            _ => None,
        }
    }

    /// Answers a node that asks which nodes were removed.
    pub(crate) fn removed_reply(&self) -> Reply {
        Reply::RemovedNodes(self.node.ledger.own().removed_nodes().keys().copied().collect())
    }

    /// Ends the work of this node, because it is being removed.
    pub(crate) async fn retire_here(self: Arc<Self>) -> Reply {
        self.has_retired.store(true, Ordering::Release);
        tracing::warn!("this node is being removed from the cluster; killing its running jobs");
        if timeout(self.node.network.limit(RETIRE_LIMIT), self.departure.clone().leave()).await.is_err() {
            tracing::warn!("the dispatcher did not confirm that this node's jobs have stopped");
        }
        let departure = self.departure.clone();
        self.node.runtime.spawn(async move {
            sleep(RETIRED_MAX).await;
            let reason = "stopped for its removal from the cluster, which was not completed; remove it again with \
                          `relais node delete`, or start it to keep it";
            departure.end(Ending::Failed(reason.to_owned()));
        });
        Reply::Retired
    }

    /// Ends this process, because this node was removed from the cluster. If it was asked to leave, that request
    /// continues.
    pub(crate) fn learned(&self, how: &str) {
        self.is_removed.send_replace(true);
        if self.is_leaving.load(Ordering::Acquire) {
            return;
        }

        let was_away = self.node.is_ephemeral && !self.has_retired.load(Ordering::Acquire);
        let ending = if was_away { Ending::Forgotten } else { Ending::Removed };
        self.departure.end(ending(format!(
            "node `{}` was removed from its cluster ({how}). Its data is kept in {}. To join again, start it with an \
             empty --data-dir and a new join token",
            self.node.name,
            self.node.folders.path().display()
        )));
    }
}
