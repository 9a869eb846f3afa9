//! Keeps the right number of voters. [`relais_core::voters`] decides the changes.

use crate::base::node::{Node, failure_domain};
use crate::cluster::certificates::Certificates;
use crate::cluster::secret_keys::SecretKeys;
use parking_lot::Mutex;
use relais_core::ledger::Ledger;
use relais_core::voters::{Change, Facts, Membership, Reconciler};
use relais_journal::{Journal, JournalStatus, Role};
use relais_protocol::ids::{Incarnation, NodeId, RaftId};
use relais_protocol::record::Record;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::timeout;

/// Reconciles the voters with the settings and with the nodes that are up.
pub(crate) struct Voters {
    node: Arc<Node>,
    keys: Arc<SecretKeys>,
    certificates: Arc<Certificates>,
    /// Whether a voter that stops is being removed.
    pub(crate) is_removing_voter: AtomicBool,
    reconciler: Mutex<Reconciler>,
}

/// While this guard exists, a node is kept out of the journal.
pub(crate) struct Released<'a>(&'a Voters, NodeId);

impl Drop for Released<'_> {
    fn drop(&mut self) {
        self.0.reconciler.lock().end_release(self.1);
    }
}

impl Voters {
    /// Creates the service. It does nothing until its methods are called.
    #[must_use]
    pub(crate) fn new(node: Arc<Node>, keys: Arc<SecretKeys>, certificates: Arc<Certificates>) -> Arc<Self> {
        Arc::new(Self {
            node,
            keys,
            certificates,
            is_removing_voter: AtomicBool::new(false),
            reconciler: Mutex::default(),
        })
    }
}

/// Interval between runs of the reconciler.
const INTERVAL: Duration = Duration::from_millis(250);
/// Time for a change of voters. New voters have to catch up meanwhile.
const CHANGE_LIMIT: Duration = Duration::from_secs(15);
/// Time to remove a voter that stops.
const REMOVE_LIMIT: Duration = Duration::from_secs(2);

fn log_failure<E: std::fmt::Display>(result: Result<(), E>, what: &str) {
    if let Err(error) = result {
        tracing::warn!(%error, "{what}; trying again");
    }
}

impl Voters {
    /// Keeps the voters up to date during this node's term as the dispatcher.
    pub(crate) async fn run(self: Arc<Self>) {
        // Nobody here was watching for absent nodes before this term.
        self.reconciler.lock().not_dispatcher();
        loop {
            self.clone().bootstrap().await;
            self.reconcile().await;
            self.tell_placement().await;
            self.node.next_tick(INTERVAL).await;
        }
    }

    async fn tell_placement(&self) {
        let voters = self.node.election.view().voters.clone();
        let Some(record) = self.node.ledger.read().note_voters(&voters) else { return };
        if let Ok(committed) = timeout(self.node.network.limit(REMOVE_LIMIT), self.node.commit_here(vec![record])).await
        {
            log_failure(committed, "could not store the list of voters");
        }
    }

    /// Writes the first record of a new cluster.
    pub(crate) async fn bootstrap(self: Arc<Self>) {
        if self.node.ledger.read().cluster().is_some() || !self.node.election.view().is_dispatcher {
            return;
        }
        let cluster = self.node.identity.read().cluster;
        let record = Record::Bootstrap { cluster, name: self.node.name.clone() };
        if let Err(error) = self.node.dispatcher.propose(vec![record]).await {
            tracing::debug!(?error, "the cluster is not bootstrapped yet");
        }
    }

    /// Makes the next change of the journal's members.
    async fn reconcile(&self) {
        let Some(journal) = self.node.journal() else { return };
        let status = journal.status().borrow().clone();
        if status.role != Role::Leader {
            return;
        }
        match self.decide(&status, |reconciler, facts, _| reconciler.next(facts)) {
            Some(Change::AddLearner(learner)) => {
                log_failure(journal.add_learner(learner).await, "could not add a node to the journal");
            }
            Some(Change::SetVoters(voters)) => {
                tracing::info!(from = ?status.voters, to = ?voters, "changing the voters");
                let _no_new_key = self.keys.change.lock().await;
                let spread = self.keys.spread(voters.iter().map(|raft| raft.node()).collect()).await;
                if spread.is_err() {
                    return log_failure(spread, "could not change the voters");
                }
                let added = &voters - &status.voters;
                self.certificates.give_ca_keys(added.iter().map(|raft| raft.node())).await;
                // If a new voter does not catch up in time, the next run tries it again, or another node.
                tokio::select! {
                    changed = journal.change_voters(voters) => log_failure(changed, "could not change the voters"),
                    _ = timeout(self.node.network.limit(CHANGE_LIMIT), self.await_replaced_journal(&added)) => {}
                }
            }
            Some(Change::RemoveLearner(gone)) => {
                log_failure(journal.remove_learner(gone).await, "could not remove an old journal");
            }
            None => {}
        }
    }

    /// Gives the present facts to a decision of a core.
    pub(crate) fn decide<T>(
        &self,
        status: &JournalStatus,
        decision: impl FnOnce(&mut Reconciler, &Facts, &Ledger) -> T,
    ) -> T {
        let mut reconciler = self.reconciler.lock();
        let (voters, learners) = (status.voters.clone(), status.learners.clone());
        let members = Membership { leader: status.id, voters, learners, is_joint: status.is_joint };
        let connected = self.node.transport().into_iter().flat_map(|net| net.connected()).collect();
        let links = self.node.network.links.read().clone();
        let ledger = self.node.ledger.read();
        let facts = Facts::new(self.node.clock.mono(), members, connected, &links, &ledger, failure_domain);
        decision(&mut reconciler, &facts, &ledger)
    }

    /// Waits until the node of one of these journals has started a new one. The old one will never catch up.
    async fn await_replaced_journal(&self, journals: &BTreeSet<RaftId>) {
        let is_replaced = |raft: &RaftId| {
            self.node.ledger.read().node(raft.node()).is_some_and(|row| row.facts.journal != raft.journal())
        };
        while !journals.iter().any(is_replaced) {
            self.node.next_tick(INTERVAL).await;
        }
    }

    /// Begins to take a node out of the journal. It is kept out as long as the guard exists.
    pub(crate) async fn release(self: &Arc<Self>, node: NodeId) -> Result<Released<'_>, String> {
        self.reconciler.lock().release(node);
        let released = Released(self, node);
        let incarnation = self.node.ledger.own().node(node).map(|row| row.incarnation).unwrap_or_default();
        self.remove_voter(node, incarnation).await?;
        Ok(released)
    }

    /// Removes the other voter of a pair, because it stops or leaves.
    pub(crate) async fn remove_voter(self: &Arc<Self>, node: NodeId, incarnation: Incarnation) -> Result<(), String> {
        let journal = self.node.journal().ok_or("the journal has not started")?;
        if !self.node.election.view().is_dispatcher {
            return Err("this node is not the dispatcher".to_owned());
        }
        let voters = journal.status().borrow().voters.clone();
        let Some(rest) = self.reconciler.lock().stop_voter(node, incarnation, &voters) else { return Ok(()) };
        tracing::info!(%node, "the other node is shutting down; removing it as a voter");
        self.is_removing_voter.store(true, Ordering::Release);
        let changed = timeout(self.node.network.limit(REMOVE_LIMIT), journal.change_voters(rest)).await;
        self.is_removing_voter.store(false, Ordering::Release);
        match changed {
            Ok(changed) => changed.map_err(|error| error.to_string()),
            Err(_) => Err("the voter change was not committed in time".to_owned()),
        }
    }
}
