//! Keeps the right number of voters, and the list of peers up to date.

mod peers;
mod selection;

use crate::certificates::Certificates;
use crate::node::{Node, failure_domain};
use crate::secret_keys::SecretKeys;
use crate::voters::selection::{Absences, Candidate, Members, Rules, Selection};
use parking_lot::Mutex;
use relais_host::data_dir::KnownPeer;
use relais_journal::{Journal, JournalStatus, Role};
use relais_protocol::ids::{Incarnation, NodeId, RaftId};
use relais_protocol::node::NodeState;
use relais_protocol::record::Record;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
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
    /// Voters that were removed because they stop, each with the run of its process.
    removed_voters: Mutex<BTreeMap<NodeId, Incarnation>>,
    /// Nodes that are being removed from the cluster. They must not be members of the journal any more.
    released: Mutex<BTreeSet<NodeId>>,
    absences: Mutex<Absences>,
}

/// While this guard exists, a node is kept out of the journal.
pub(crate) struct Released<'a>(&'a Voters, NodeId);

impl Drop for Released<'_> {
    fn drop(&mut self) {
        self.0.released.lock().remove(&self.1);
        self.0.removed_voters.lock().remove(&self.1);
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
            removed_voters: Mutex::default(),
            released: Mutex::default(),
            absences: Mutex::default(),
        })
    }
}

/// Interval between runs of the reconciler.
const INTERVAL: Duration = Duration::from_millis(250);
/// Time for a change of voters. New voters have to catch up meanwhile.
const CHANGE_LIMIT: Duration = Duration::from_secs(15);
/// An unfinished change of voters that is older than this was abandoned by another dispatcher, in ms.
const ABANDONED_MS: u64 = 5_000;
/// Time to remove a voter that stops.
const REMOVE_LIMIT: Duration = Duration::from_secs(2);
/// Time to take a node out of the journal, before it is removed from the cluster.
const RELEASE_LIMIT: Duration = Duration::from_secs(8);

fn log_failure<E: std::fmt::Display>(result: Result<(), E>, what: &str) {
    if let Err(error) = result {
        tracing::warn!(%error, "{what}; trying again");
    }
}

impl Voters {
    /// Keeps the voters and the peers up to date, as long as the node runs.
    pub(crate) async fn run(self: Arc<Self>) {
        let started = self.node.clock.mono();
        loop {
            self.update_peers(self.node.clock.mono().since(started));
            if self.node.election.view().is_dispatcher {
                self.clone().bootstrap().await;
                self.reconcile().await;
                self.tell_placement().await;
            } else {
                *self.absences.lock() = Absences::default();
            }
            self.node.next_check(INTERVAL).await;
        }
    }

    async fn tell_placement(&self) {
        let voters = self.node.election.view().voters.clone();
        let Some(record) = self.node.ledger.read().note_voters(&voters) else { return };
        if let Ok(committed) = timeout(REMOVE_LIMIT, self.node.commit_here(vec![record])).await {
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

    /// Updates the addresses of the other nodes from the ledger, and saves them for the next start.
    fn update_peers(&self, age_ms: u64) {
        let mut addresses = self.node.addresses.read().clone();
        for row in self.node.ledger.read().nodes() {
            if let Ok(addr) = row.facts.quic.parse::<SocketAddr>() {
                addresses.insert(row.id, (row.name.clone(), addr));
            }
        }
        addresses
            .retain(|node, _| *node != self.node.id && !self.node.transport().is_some_and(|net| net.is_removed(*node)));
        let known: Vec<KnownPeer> = addresses
            .iter()
            .map(|(node, (name, addr))| KnownPeer { node: *node, name: name.clone(), addr: *addr })
            .collect();
        self.node.state_file.peers(known);
        if let Some(net) = self.node.transport() {
            let known = addresses.iter().map(|(node, (_, addr))| (*node, *addr));
            net.set_peers(peers::to_connect(&self.node.election.view(), known, age_ms));
        }
        *self.node.addresses.write() = addresses;
    }

    /// Adds new nodes to the journal, makes them voters, replaces voters that are gone, and removes journals that were
    /// moved aside. An unfinished change of another dispatcher is completed.
    async fn reconcile(&self) {
        let Some(journal) = self.node.journal() else { return };
        let status = journal.status().borrow().clone();
        if status.role != Role::Leader {
            return;
        }
        {
            let mut absences = self.absences.lock();
            if status.is_joint && absences.unfinished_ms(self.node.clock.mono()) < ABANDONED_MS {
                return;
            }
            if !status.is_joint {
                absences.change_finished();
            }
        }
        let released = self.released.lock().clone();
        let selection = self.select_members(&status, &released).0;
        if let Some(learner) = selection.add_learner.filter(|_| !status.is_joint) {
            log_failure(journal.add_learner(learner).await, "could not add a node to the journal");
        } else if selection.voters != status.voters || status.is_joint {
            tracing::info!(from = ?status.voters, to = ?selection.voters, "changing the voters");
            let _no_new_key = self.keys.change.lock().await;
            let spread = self.keys.spread(selection.voters.iter().map(|raft| raft.node()).collect()).await;
            if spread.is_err() {
                return log_failure(spread, "could not change the voters");
            }
            let added = &selection.voters - &status.voters;
            self.certificates.give_ca_keys(added.iter().map(|raft| raft.node())).await;
            // If a new voter does not catch up in time, the next run tries it again, or another node.
            tokio::select! {
                changed = journal.change_voters(selection.voters) => log_failure(changed, "could not change the voters"),
                _ = timeout(CHANGE_LIMIT, self.await_replaced_journal(&added)) => {}
            }
        } else if let Some(gone) = selection.remove_learner {
            log_failure(journal.remove_learner(gone).await, "could not remove an old journal");
        }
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

    /// Selects the members of the journal without the nodes in `released`. Also returns the candidates.
    fn select_members(&self, status: &JournalStatus, released: &BTreeSet<NodeId>) -> (Selection, Vec<Candidate>) {
        let mut absences = self.absences.lock();
        let connected = self.node.transport().map(|net| net.connected()).unwrap_or_default();
        let now = self.node.clock.mono();
        let (mut candidates, rules) = (Vec::new(), self.rules());
        let ledger = self.node.ledger.read();
        for row in ledger.nodes().filter(|row| row.facts.journal > 0 && !released.contains(&row.id)) {
            let reachable = row.id == self.node.id || connected.contains(&row.id);
            let up = row.node_state == NodeState::Online && reachable && !self.was_removed(row.id, row.incarnation);
            candidates.push(Candidate {
                raft: RaftId::new(row.id, row.facts.journal),
                domain: failure_domain(row).to_owned(),
                witness: row.facts.witness,
                up,
                gone_ms: absences.record(now, row.id, up),
            });
        }
        let voters = status.voters.iter().copied().filter(|raft| !released.contains(&raft.node())).collect();
        let members = Members { voters, learners: status.learners.clone() };
        (selection::select(status.id, &members, &candidates, rules), candidates)
    }

    fn rules(&self) -> Rules {
        let ledger = self.node.ledger.read();
        let settings = ledger.settings();
        Rules { voters: settings.voters, replace_after_ms: settings.replace_after_ms }
    }

    /// Checks that the cluster can continue without the vote of `node`.
    ///
    /// # Errors
    /// It can't. The text says why, and what to do.
    pub(crate) fn check_without(&self, node: NodeId) -> Result<(), String> {
        let journal = self.node.journal().ok_or("the journal has not started")?;
        let status = journal.status().borrow().clone();
        if !status.voters.iter().any(|raft| raft.node() == node) {
            return Ok(());
        }
        let name = self.node.name_of(node);
        if status.voters.iter().all(|raft| raft.node() == node) {
            return Err(format!(
                "node `{name}` is the only voter, and without it the cluster would end. Another node must vote first \
                 (see `relais cluster status` and the setting `voters`). To end a cluster of one node, stop it and delete \
                 its data directory"
            ));
        }
        let (selection, candidates) = self.select_members(&status, &[node].into());
        let up: Vec<&Candidate> =
            candidates.iter().filter(|one| one.up && selection.voters.contains(&one.raft)).collect();
        if up.len() * 2 <= selection.voters.len() {
            let is_down = |raft: &&RaftId| !up.iter().any(|one| one.raft == **raft);
            let down: Vec<String> =
                selection.voters.iter().filter(is_down).map(|raft| self.node.name_of(raft.node())).collect();
            return Err(format!(
                "without node `{name}`, the remaining voters would have no majority, because {} can't be reached. Start \
                 it, or remove it first if it is gone for good",
                down.join(" and ")
            ));
        }
        if up.iter().all(|one| one.witness) {
            return Err(format!(
                "node `{name}` is the only voter that can dispatch; add another node first, since a witness never does"
            ));
        }
        Ok(())
    }

    /// Takes a node out of the journal: first out of the voters, then out of the members. It is kept out as long as the
    /// guard exists.
    pub(crate) async fn release(self: &Arc<Self>, node: NodeId) -> Result<Released<'_>, String> {
        let journal = self.node.journal().ok_or("the journal has not started")?;
        self.released.lock().insert(node);
        let released = Released(self, node);
        let incarnation = self.node.ledger.own().node(node).map(|row| row.incarnation).unwrap_or_default();
        self.remove_voter(node, incarnation).await?;
        let is_member = |raft: &RaftId| raft.node() == node;
        let mut status = journal.status();
        let is_out = status
            .wait_for(|now| !now.is_joint && !now.voters.iter().any(is_member) && !now.learners.iter().any(is_member));
        match timeout(RELEASE_LIMIT, is_out).await {
            Ok(Ok(_)) => Ok(released),
            _ => Err(format!(
                "node `{}` could not be taken out of the journal in time; try again",
                self.node.name_of(node)
            )),
        }
    }

    /// Removes the other voter of a pair, because it stops or leaves.
    pub(crate) async fn remove_voter(self: &Arc<Self>, node: NodeId, incarnation: Incarnation) -> Result<(), String> {
        let journal = self.node.journal().ok_or("the journal has not started")?;
        if !self.node.election.view().is_dispatcher {
            return Err("this node is not the dispatcher".to_owned());
        }
        self.removed_voters.lock().insert(node, incarnation);
        let voters = journal.status().borrow().voters.clone();
        if voters.len() != 2 || !voters.iter().any(|raft| raft.node() == node) {
            return Ok(());
        }
        let rest: BTreeSet<RaftId> = voters.into_iter().filter(|raft| raft.node() != node).collect();
        tracing::info!(%node, "removing the other voter, because it is being stopped");
        self.is_removing_voter.store(true, Ordering::Release);
        let changed = tokio::time::timeout(REMOVE_LIMIT, journal.change_voters(rest)).await;
        self.is_removing_voter.store(false, Ordering::Release);
        match changed {
            Ok(changed) => changed.map_err(|error| error.to_string()),
            Err(_) => Err("the change of voters was not committed in time".to_owned()),
        }
    }

    /// Whether this run of a node's process was removed from the voters because it stops.
    pub(crate) fn was_removed(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.removed_voters.lock().get(&node) == Some(&incarnation)
    }
}
