//! This node's replica of the journal: the history that it follows, its number, and, while it is not a member, the
//! cluster metadata that the dispatcher sends in its place.
//!
//! A history begins with a takeover or a recovery, and its number is the generation. Only voters and a few other nodes
//! replicate the journal. The rest ask the dispatcher every few seconds for the small tables (nodes, settings, tokens)
//! and for the voters. A node switches between the two by the dispatcher's answer, which names the members.

mod history;
mod set_back;

pub(crate) use history::History;

use crate::base::node::Node;
use parking_lot::Mutex;
use relais_core::election::Cause;
use relais_core::ledger::NodeRow;
use relais_host::data_dir::DataDir;
use relais_journal::{Fork, Journal, JournalStatus, Role};
use relais_protocol::cluster::history::{RECOVERY_LEAP, Side, Takeover, TakeoverCause};
use relais_protocol::cluster::metadata::ClusterMetadata;
use relais_protocol::ids::{Generation, Index, NodeId};
use relais_protocol::message::{Call, Reply};
use relais_protocol::nodes::node::NodeState;
use relais_protocol::time::Mono;
use set_back::TwinWait;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// This node's replica of the journal.
pub(crate) struct Replica {
    node: Arc<Node>,
    /// The history that the journal follows.
    pub history: History,
    /// The data directory, which keeps the number of the journal. Its lock is held while the disk is written.
    dir: Arc<Mutex<DataDir>>,
    metadata: Metadata,
    /// Held while the journal is forked or reset.
    pub change: tokio::sync::Mutex<()>,
}

impl Replica {
    /// Creates the service. It does nothing until its methods are called.
    #[must_use]
    pub(crate) fn new(node: Arc<Node>, dir: Arc<Mutex<DataDir>>) -> Arc<Self> {
        Arc::new(Self {
            node,
            history: History::default(),
            dir,
            metadata: Metadata::default(),
            change: tokio::sync::Mutex::default(),
        })
    }
}

/// Interval between two requests for cluster metadata.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// The same while the node waits for an answer, or for its journal to catch up.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Time for an answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// Metadata that is older than this is too old to serve requests, in ms.
const METADATA_AGE_MAX_MS: u64 = 10_000;

/// The cluster metadata that the dispatcher sent last.
#[derive(Debug, Default)]
struct Metadata {
    last: Mutex<LastAnswer>,
    sent: Mutex<Sent>,
    /// Notified when the local journal may have become a member.
    journal_changed: Notify,
}

/// The metadata that this node has sent last, as the dispatcher. Every node asks for it, and it grows with their number.
#[derive(Debug, Default)]
struct Sent {
    /// The last entry of the ledger from which it was taken.
    applied: Index,
    hash: u64,
    metadata: ClusterMetadata,
}

/// The last answer of the dispatcher.
#[derive(Debug, Default)]
struct LastAnswer {
    hash: u64,
    metadata: Arc<ClusterMetadata>,
    applied: Index,
    /// When it came, in ms of the monotonic clock; `None` before the first answer.
    at: Option<u64>,
}

/// Whether the local journal is a member of the cluster's journal, after an answer of the dispatcher.
#[derive(Debug, PartialEq, Eq)]
enum Membership {
    /// It is a member, and has all entries that were applied at the answer before.
    Member,
    /// It is a member, but has not caught up; or this answer is not conclusive.
    Unsettled,
    /// It is not a member.
    NotMember,
}

/// Evaluates an answer for the journal with this status. `before` is the last entry that the dispatcher had applied at
/// the answer before, and `applied` the last one now.
fn membership(status: &JournalStatus, metadata: &ClusterMetadata, before: Index, applied: Index) -> Membership {
    let own = status.applied.unwrap_or_default();
    let is_listed = metadata.voters.contains(&status.id) || metadata.learners.contains(&status.id);
    match is_listed {
        true if status.applied.is_some() && own >= before => Membership::Member,
        // If not, the dispatcher may not have heard of this journal yet.
        false if applied > own || !is_member(status) => Membership::NotMember,
        _ => Membership::Unsettled,
    }
}

/// Whether a journal is a member by its own account.
fn is_member(status: &JournalStatus) -> bool {
    status.voters.contains(&status.id) || status.learners.contains(&status.id)
}

impl Replica {
    /// Whether the dispatcher has a higher history than the local journal. Then this node must neither serve reads nor
    /// lead.
    pub(crate) fn is_overtaken(&self) -> bool {
        self.history.is_overtaken(self.node.election.view().dispatcher_term.generation)
    }

    /// Whether this is a pair, complete or reduced to one node: two nodes, neither of them a witness.
    pub(crate) fn is_pair(&self) -> bool {
        let voters = self.node.election.view().voters.clone();
        let ledger = self.node.ledger.read();
        let possible_voters = || ledger.nodes().filter(|row| !row.is_worker_only());
        let members =
            || possible_voters().filter(|row| !matches!(row.node_state, NodeState::Left | NodeState::Joining));
        let witness = ledger.nodes().any(|row| row.facts.witness && voters.contains(&row.id));
        // If there was no takeover yet, a second node that is up has just joined and will become a voter.
        let is_joining = |row: &NodeRow| !voters.contains(&row.id) && row.node_state == NodeState::Online;
        let had_takeover = ledger.dispatcher_term().generation > Generation(0) || !possible_voters().any(is_joining);
        let reduced = voters.len() == 1
            && had_takeover
            && ledger.settings().voters > 1
            && members().count() == 2
            && !members().any(|row| row.facts.witness);
        (voters.len() == 2 || reduced) && !witness
    }

    /// Returns where acknowledged changes are stored now: on a `single` disk, or on a `majority` of the voters.
    pub(crate) fn durability(&self) -> &'static str {
        let status =
            self.node.journal().map(|journal| self.effective_status(&journal.status().borrow())).unwrap_or_default();
        if status.voters.len() < 2 || self.is_overtaken() { "single" } else { "majority" }
    }

    pub(crate) fn lineage_reply(&self) -> Reply {
        let view = self.node.election.view();
        if !view.is_dispatcher {
            return Reply::NotDispatcher(view.dispatcher);
        }
        let ledger = self.node.ledger.own();
        Reply::Lineage { lineage: ledger.lineage().to_vec(), applied: ledger.applied() }
    }

    /// Whether this node has a complete ledger, and not only cluster metadata.
    pub(crate) fn has_ledger(&self) -> bool {
        !self.node.ledger.uses_cluster_metadata()
            && self.node.journal().is_some_and(|journal| journal.status().borrow().applied.is_some())
    }

    /// Whether this journal is a voter by its own log, and that is not older than the metadata. Such a journal votes at
    /// once, because there may be no dispatcher to ask. A voter that was replaced while it was down is never told.
    pub(crate) fn votes_by_its_own_log(&self, own: &JournalStatus) -> bool {
        let last = self.metadata.last.lock();
        let is_newer = own.last_log.is_some_and(|at| at.index > last.applied.0);
        own.voters.contains(&own.id) && (is_newer || last.metadata.voters.contains(&own.id))
    }

    /// Returns the journal's status. If the journal is not a member, the voters and learners are those that the
    /// dispatcher sent.
    pub(crate) fn effective_status(&self, own: &JournalStatus) -> JournalStatus {
        if !self.node.ledger.uses_cluster_metadata() || self.votes_by_its_own_log(own) {
            return own.clone();
        }
        let metadata = self.metadata.last.lock().metadata.clone();
        JournalStatus {
            voters: metadata.voters.clone(),
            voter_sets: vec![metadata.voters.clone()],
            learners: metadata.learners.clone(),
            is_joint: false,
            ..own.clone()
        }
    }

    /// Returns the nodes whose journals vote, or follow without a vote. It is empty until this node has learned them.
    pub(crate) fn members(&self) -> BTreeSet<NodeId> {
        let Some(journal) = self.node.journal() else { return BTreeSet::new() };
        let status = self.effective_status(&journal.status().borrow());
        status.voters.iter().chain(&status.learners).map(|raft| raft.node()).collect()
    }

    /// Returns the record with which the next dispatcher term must begin, if the journal was forked and the ledger does
    /// not know it yet.
    pub(crate) fn takeover_to_record(&self) -> Option<Takeover> {
        let fork = self.node.journal()?.status().borrow().fork?;
        let known = self.node.ledger.own().dispatcher_term().generation;
        if fork.generation <= known {
            return None;
        }
        // The number shows the cause: a takeover counts in odd or even numbers, by node, and a recovery makes a large
        // step.
        let (cause, side) = match fork.generation.0 {
            number if number >= known.0 + RECOVERY_LEAP => (TakeoverCause::Recovery, Side::Both),
            number if number % 2 == 1 => (TakeoverCause::Takeover, Side::Odd),
            _ => (TakeoverCause::Takeover, Side::Even),
        };
        Some(Takeover {
            node: self.node.id,
            generation: fork.generation,
            side,
            cause,
            common: fork.common,
            at: self.node.clock.unix(),
        })
    }

    /// Records the number of the journal, and the history that it follows.
    ///
    /// # Errors
    /// The number can't be saved.
    pub(crate) async fn record_journal(&self) -> Result<(), String> {
        let Some(journal) = self.node.journal() else { return Ok(()) };
        let (id, history) = {
            let status = journal.status();
            let status = status.borrow();
            (status.id, status.history)
        };
        self.save_journal_number(id.journal()).await?;
        self.node.facts.write().journal = id.journal();
        self.history.set(history);
        self.node.report_facts();
        Ok(())
    }

    /// Returns the number for the next journal. It is saved only when that journal exists, because a node refuses to start with
    /// a journal below the saved number.
    pub(crate) fn next_journal_number(journal: &dyn Journal) -> u32 {
        journal.status().borrow().id.journal() + 1
    }

    async fn save_journal_number(&self, number: u32) -> Result<(), String> {
        let dir = self.dir.clone();
        let saving =
            tokio::task::spawn_blocking(move || dir.lock().update(|node| node.journal = node.journal.max(number)));
        let saved = saving.await.map_err(|error| error.to_string())?;
        saved.map_err(|error| format!("could not save the journal number: {error}"))
    }

    /// Forks the journal: it becomes a history of this node alone, and the first dispatcher term of it begins.
    ///
    /// # Errors
    /// The journal is being changed, or refuses the fork. Nothing has changed then.
    pub(crate) async fn fork(&self, generation: Generation, cause: Cause, suspected_at: Mono) -> Result<(), String> {
        // A fork that waited for a rejoin would begin its history from the new journal, which has not caught up.
        let _guard = self.change.try_lock().map_err(|_| "a merge or another takeover is under way")?;
        let journal = self.node.journal().ok_or("the journal has not started")?;
        let number = Self::next_journal_number(&*journal);
        let held = self.history.hold();
        let fork = journal.fork(Fork { generation, journal: number }).await.map_err(|error| error.to_string())?;
        self.record_journal().await?;
        self.node.election.forked(cause, suspected_at);
        drop(held);
        let (generation, from, journal) = (fork.generation, fork.index, fork.new);
        tracing::warn!(%generation, %from, %journal, "the journal was forked and now has a separate history");
        Ok(())
    }

    /// Keeps the cluster metadata up to date while this node is not a member, as long as it runs.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut twin_wait = TwinWait::default();
        loop {
            let pause =
                if self.node.election.view().is_dispatcher { REFRESH_INTERVAL } else { self.refresh_metadata().await };
            self.recover_if_set_back(&mut twin_wait).await;
            tokio::select! {
                () = self.node.next_tick(pause) => {}
                () = self.metadata.journal_changed.notified() => {}
            }
        }
    }

    /// Tells the election about each change of the journal, except its progress.
    pub(crate) async fn watch_journal(self: Arc<Self>) {
        let Some(journal) = self.node.journal() else { return };
        let mut status = journal.status();
        let mut known: Option<JournalStatus> = None;
        loop {
            {
                let now = status.borrow_and_update();
                if !known.as_ref().is_some_and(|known| known.is_same_except_progress(&now)) {
                    self.history.set(now.history);
                    if now.role == Role::Leader {
                        self.node.ledger.use_cluster_metadata(false);
                    }
                    self.node.election.journal_changed();
                    self.node.network.changed.send_replace(());
                    self.journal_changed(&now);
                    known = Some(now.clone());
                }
            }
            if status.changed().await.is_err() {
                return;
            }
        }
    }

    /// Handles a change of the journal's status. If the journal may have become a member, the dispatcher is asked at
    /// once.
    pub(crate) fn journal_changed(&self, own: &JournalStatus) {
        if self.node.ledger.uses_cluster_metadata() && is_member(own) {
            self.metadata.journal_changed.notify_one();
        }
    }

    /// Asks the dispatcher for cluster metadata. Returns the time until the next request. Other nodes are not asked,
    /// because they may not have the latest changes.
    async fn refresh_metadata(self: &Arc<Self>) -> Duration {
        let have = self.metadata.last.lock().hash;
        let Some(dispatcher) = self.node.election.view().dispatcher.filter(|node| *node != self.node.id) else {
            return RETRY_INTERVAL;
        };
        match self.node.call(dispatcher, &Call::ClusterMetadata { have }, ANSWER_LIMIT).await {
            Some(Reply::ClusterMetadata { applied, news }) => self.handle_metadata(applied, news),
            _ => RETRY_INTERVAL,
        }
    }

    fn handle_metadata(self: &Arc<Self>, applied: Index, news: Option<Box<ClusterMetadata>>) -> Duration {
        let Some(journal) = self.node.journal() else { return RETRY_INTERVAL };
        // A journal with an older history has rows that no other node has. `Rejoin` handles it.
        if self.is_overtaken() {
            return RETRY_INTERVAL;
        }
        let status = journal.status().borrow().clone();
        let dispatcher_term = match &news {
            Some(news) => news.dispatcher_term,
            None => self.metadata.last.lock().metadata.dispatcher_term,
        };
        // The other side of a split does not list this journal. A sole voter that believed it would never lead again.
        if status.history.is_some_and(|own| own != dispatcher_term.generation) {
            return RETRY_INTERVAL;
        }

        let is_news = news.is_some();
        let (metadata, before) = {
            let mut last = self.metadata.last.lock();
            if let Some(news) = news {
                last.hash = news.hash();
                last.metadata = Arc::from(news);
            }
            last.at = Some(self.node.clock.mono().0);
            (last.metadata.clone(), std::mem::replace(&mut last.applied, applied))
        };
        if is_news {
            self.node.ledger.set_cluster_metadata(&metadata, applied);
            self.node.removals.notify_one();
        }
        let membership = membership(&status, &metadata, before, applied);
        let (used_metadata, uses_metadata) =
            (self.node.ledger.uses_cluster_metadata(), membership == Membership::NotMember);
        let uses_metadata = uses_metadata && status.role != Role::Leader;
        if membership != Membership::Unsettled && uses_metadata != used_metadata {
            tracing::info!(member = !uses_metadata, "this node has started or stopped replicating the journal");
            self.node.ledger.use_cluster_metadata(uses_metadata);
        }
        if is_news {
            self.node.network.changed.send_replace(());
        }
        if is_news || uses_metadata || used_metadata {
            self.node.election.journal_changed();
        }
        if membership == Membership::Unsettled { RETRY_INTERVAL } else { REFRESH_INTERVAL }
    }

    /// Answers a node that asks for cluster metadata.
    pub(crate) fn metadata_reply(&self, have: u64) -> Reply {
        let view = self.node.election.view();
        let Some(journal) = self.node.journal().filter(|_| view.is_dispatcher) else {
            return Reply::NotDispatcher(view.dispatcher);
        };
        let status = journal.status().borrow().clone();
        let applied = status.applied.unwrap_or_default();
        let ledger = self.node.ledger.own();
        let mut sent = self.metadata.sent.lock();
        let is_current = (sent.applied, sent.metadata.dispatcher_term) == (ledger.applied(), ledger.dispatcher_term())
            && (&sent.metadata.voters, &sent.metadata.learners) == (&status.voters, &status.learners);
        if !is_current {
            let metadata =
                ClusterMetadata { voters: status.voters, learners: status.learners, ..ledger.cluster_metadata() };
            *sent = Sent { applied: ledger.applied(), hash: metadata.hash(), metadata };
        }
        drop(ledger);
        Reply::ClusterMetadata { applied, news: (sent.hash != have).then(|| Box::new(sent.metadata.clone())) }
    }

    /// Explains why the cluster metadata is too old to serve requests, if it is.
    pub(crate) fn why_stale(&self) -> Option<String> {
        let at = self.metadata.last.lock().at.unwrap_or_default();
        let ago = self.node.clock.mono().0.saturating_sub(at);
        (ago > METADATA_AGE_MAX_MS + self.node.network.round_trip().allowance_ms())
            .then(|| format!("this node doesn't store the journal, and the dispatcher has not responded for {ago} ms"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use relais_protocol::ids::RaftId;

    const ME: RaftId = RaftId(7 << 32 | 1);

    #[test]
    fn a_journal_is_a_member_if_the_dispatcher_lists_it_and_it_has_caught_up() {
        let status = |applied: Option<u64>| JournalStatus {
            id: ME,
            applied: applied.map(Index),
            learners: applied.map(|_| ME).into_iter().collect(),
            ..Default::default()
        };
        let metadata = |learners: &[RaftId]| ClusterMetadata {
            learners: learners.iter().copied().collect(),
            ..ClusterMetadata::default()
        };
        let cases = [
            (Some(50), &[ME][..], 50, 80, Membership::Member),
            (Some(49), &[ME], 50, 80, Membership::Unsettled),
            (None, &[ME], 0, 80, Membership::Unsettled),
            (None, &[], 0, 80, Membership::NotMember),
            (None, &[], 0, 0, Membership::NotMember),
            (Some(50), &[], 50, 51, Membership::NotMember),
            // The dispatcher may not have heard of it yet.
            (Some(50), &[], 50, 50, Membership::Unsettled),
            (Some(50), &[RaftId(7 << 32 | 2)], 50, 51, Membership::NotMember),
        ];
        for (own, learners, before, applied, expected) in cases {
            let result = membership(&status(own), &metadata(learners), Index(before), Index(applied));
            assert_eq!(result, expected, "{own:?} {learners:?} {before} {applied}");
        }
        let votes = ClusterMetadata { voters: [ME].into(), ..ClusterMetadata::default() };
        assert_eq!(membership(&status(Some(9)), &votes, Index(9), Index(9)), Membership::Member);
    }
}
