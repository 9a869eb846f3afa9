//! A model of the replicated log: just enough of Raft to produce every outcome that openraft can, and no other. It does
//! no IO.
//!
//! It shares these rules with the real journal: it starts an election only on request; a voter refuses votes for 80 ms
//! after the last message of its leader; a node that learns of a higher term steps down; a new leader appends an empty
//! entry; a node restarts as a follower; the log is purged, and a follower that is too far behind gets a snapshot;
//! voters change through a joint set.

pub(crate) mod follower;
pub(crate) mod log;
pub(crate) mod members;
pub(crate) mod reads;

use log::{Entry, Log, Payload, PersistentState, Snapshot};
use reads::Reads;
use relais_core::planted::is_planted as planted;
use relais_protocol::ids::RaftId;
use relais_protocol::message::LogPosition;
use relais_protocol::record::Batch;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How long a voter refuses votes after a message of its leader, in ms.
const VOTE_LEASE_MS: u64 = 80;
/// The time after which an unanswered append is repeated, in ms.
const APPEND_RETRY_MS: u64 = 60;
/// The time after which an unanswered snapshot is repeated, in ms.
const SNAPSHOT_RETRY_MS: u64 = 400;
/// The default limit of entries in one append.
const APPEND_MAX: usize = 64;

/// A message between two journals.
#[derive(Clone, Debug)]
pub(crate) enum RaftMessage {
    Vote { term: u64, last: LogPosition },
    Voted { term: u64, yes: bool },
    Append(Append),
    Appended(Appended),
    Snapshot { term: u64, snapshot: Arc<Snapshot> },
}

/// Entries, or a heartbeat without any. The answer repeats `round`.
#[derive(Clone, Debug)]
pub(crate) struct Append {
    term: u64,
    before: LogPosition,
    entries: Vec<Entry>,
    commit: u64,
    round: u64,
}

/// The answer to an append: the index up to which both logs are equal and synced, or the index to try next.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Appended {
    term: u64,
    matched: Option<u64>,
    hint: u64,
    round: u64,
}

/// An effect that the caller must perform.
#[derive(Debug)]
pub(crate) enum RaftEffect {
    Send(RaftId, RaftMessage),
    /// Sync the log up to this index, then call `synced`.
    Sync(u64),
    /// Send the last checkpoint to this journal.
    SendSnapshot(RaftId),
    /// Replace the ledger by this snapshot.
    Install(Arc<Snapshot>),
    /// The read with this number may be answered once this index is applied; `None` if it fails.
    Readable(u64, Option<u64>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Role {
    Follower,
    Candidate(BTreeSet<RaftId>),
    Leader,
}

#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    next: u64,
    matched: u64,
    sent_at: Option<u64>,
    snapshot_at: Option<u64>,
}

/// The journal of one node.
pub(crate) struct Raft {
    pub(crate) id: RaftId,
    pub(crate) stable: PersistentState,
    role: Role,
    synced: u64,
    /// The last index that survives a crash for certain.
    durable: u64,
    pub(crate) commit: u64,
    heard_leader_at: Option<u64>,
    progress: BTreeMap<RaftId, Progress>,
    /// Appends to acknowledge once they are synced: the last index, the leader and the term.
    pending_acks: Vec<(u64, RaftId, u64)>,
    /// The index of the first entry of this leader.
    first_index: u64,
    reads: Reads,
    /// The last round of reads that was answered in this term.
    answered_round: u64,
    syncs_are_lost: bool,
    /// The limit of entries in one append.
    pub(crate) append_max: usize,
    /// A committed entry that a leader wanted to replace, which is a violation.
    pub(crate) conflict: Option<u64>,
}

impl Raft {
    pub(crate) fn new(id: RaftId, mut stable: PersistentState, commit: u64) -> Self {
        let synced = stable.log.last_index();
        if planted("vote-forgotten") {
            stable.voted = None;
        }
        Self {
            id,
            stable,
            role: Role::Follower,
            synced,
            durable: synced,
            commit,
            heard_leader_at: None,
            progress: BTreeMap::new(),
            pending_acks: Vec::new(),
            first_index: 0,
            reads: Reads::default(),
            answered_round: 0,
            syncs_are_lost: false,
            append_max: APPEND_MAX,
            conflict: None,
        }
    }

    pub(crate) fn leads(&self) -> bool {
        self.role == Role::Leader
    }

    pub(crate) fn is_voter(&self) -> bool {
        self.log().members().is_voter(self.id)
    }

    pub(crate) fn log(&self) -> &Log {
        &self.stable.log
    }

    pub(crate) fn last(&self) -> LogPosition {
        self.stable.log.last()
    }

    /// Returns the state after a crash: all synced entries, and `more` of the others.
    pub(crate) fn after_crash(&self, more: u64) -> PersistentState {
        let mut stable = self.stable.clone();
        stable.log.truncate((self.durable + more).max(stable.log.base().index));
        stable.high_water = self.durable;
        stable
    }

    pub(crate) fn unsynced(&self) -> u64 {
        self.stable.log.last_index().saturating_sub(self.durable)
    }

    pub(crate) fn purge(&mut self, upto: u64) {
        self.stable.log.purge(upto.min(self.commit));
    }

    pub(crate) fn stand(&mut self, now: u64, out: &mut Vec<RaftEffect>) {
        if self.leads() || !self.is_voter() {
            return;
        }
        self.stable.term += 1;
        self.stable.voted = Some(self.id);
        self.role = Role::Candidate(BTreeSet::from([self.id]));
        let (term, last) = (self.stable.term, self.last());
        let voters = self.log().members().voters();
        let others = voters.into_iter().filter(|id| *id != self.id);
        out.extend(others.map(|to| RaftEffect::Send(to, RaftMessage::Vote { term, last })));
        self.count_votes(now, out);
    }

    /// Appends `batch` and returns its index, if this node leads.
    pub(crate) fn propose(&mut self, now: u64, batch: Arc<Batch>, out: &mut Vec<RaftEffect>) -> Option<u64> {
        self.leads().then(|| self.append_own(now, Payload::Batch(batch), out))
    }

    /// Sends a heartbeat to all members.
    pub(crate) fn heartbeat(&mut self, now: u64, out: &mut Vec<RaftEffect>) {
        self.send_all(now, true, out);
    }

    /// Repeats messages that were not answered in time.
    pub(crate) fn send_again(&mut self, now: u64, out: &mut Vec<RaftEffect>) {
        // With a single pending batch, no uncommitted end of a log is longer than the first entry of a new leader. So
        // this planted bug shows only if that is different, too.
        if planted("rank-without-term") && self.leads() && self.log().last_index() > self.commit {
            self.append_own(now, Payload::Blank, out);
        }
        self.send_all(now, false, out);
    }

    /// Notes that the log is synced up to `upto`. With `is_lost`, the disk only claims so.
    pub(crate) fn synced(&mut self, upto: u64, is_lost: bool, now: u64, out: &mut Vec<RaftEffect>) {
        self.synced = self.synced.max(upto.min(self.stable.log.last_index()));
        // After a failed sync, the kernel considers the lost pages written, and no later sync brings them back.
        self.syncs_are_lost |= is_lost;
        if !self.syncs_are_lost {
            self.durable = self.durable.max(self.synced);
        }
        let (synced, term) = (self.synced, self.stable.term);
        self.pending_acks.retain(|(end, to, asked)| {
            let due = *asked == term && *end <= synced;
            if due {
                let answer = Appended { term, matched: Some(*end), hint: 0, round: 0 };
                out.push(RaftEffect::Send(*to, RaftMessage::Appended(answer)));
            }
            !due && *asked == term
        });
        self.advance(now, out);
    }

    pub(crate) fn handle(&mut self, now: u64, from: RaftId, message: RaftMessage, out: &mut Vec<RaftEffect>) {
        match message {
            RaftMessage::Vote { term, last } => {
                let yes = self.may_vote(now, from, term, last, out);
                let term = self.stable.term;
                out.push(RaftEffect::Send(from, RaftMessage::Voted { term, yes }));
            }
            RaftMessage::Voted { term, yes } => {
                self.step_down_below(term, out);
                if let Role::Candidate(votes) = &mut self.role
                    && yes
                    && term == self.stable.term
                {
                    votes.insert(from);
                    self.count_votes(now, out);
                }
            }
            RaftMessage::Append(append) => self.on_append(now, from, append, out),
            RaftMessage::Appended(answer) => self.on_appended(now, from, answer, out),
            RaftMessage::Snapshot { term, snapshot } => self.on_snapshot(now, from, term, &snapshot, out),
        }
    }

    fn send_all(&mut self, now: u64, heartbeat: bool, out: &mut Vec<RaftEffect>) {
        if self.leads() {
            for to in self.progress.keys().copied().collect::<Vec<_>>() {
                self.send_append(now, to, heartbeat, out);
            }
        }
    }

    fn step_down_below(&mut self, term: u64, out: &mut Vec<RaftEffect>) {
        if term > self.stable.term {
            self.stable.term = term;
            self.stable.voted = None;
            self.heard_leader_at = None;
            self.answered_round = 0;
            self.follow(out);
        }
    }

    fn follow(&mut self, out: &mut Vec<RaftEffect>) {
        self.role = Role::Follower;
        self.reads.fail_all(out);
    }

    fn count_votes(&mut self, now: u64, out: &mut Vec<RaftEffect>) {
        let Role::Candidate(votes) = &self.role else { return };
        if self.log().members().is_majority(|id| votes.contains(&id)) {
            self.role = Role::Leader;
            self.progress.clear();
            self.update_progress();
            self.first_index = self.append_own(now, Payload::Blank, out);
        }
    }

    fn append_own(&mut self, now: u64, payload: Payload, out: &mut Vec<RaftEffect>) -> u64 {
        // openraft ends the stream to a node before it sends the entry that removes that node.
        if let Payload::Membership(members) = &payload {
            let all = members.all();
            self.progress.retain(|id, _| all.contains(id));
        }
        self.stable.log.push(Entry { term: self.stable.term, payload });
        let index = self.stable.log.last_index();
        out.push(RaftEffect::Sync(index));
        self.send_all(now, false, out);
        index
    }

    fn send_append(&mut self, now: u64, to: RaftId, heartbeat: bool, out: &mut Vec<RaftEffect>) {
        let (term, commit, round) = (self.stable.term, self.commit, self.reads.round());
        let (last, base) = (self.stable.log.last_index(), self.stable.log.base());
        let Some(progress) = self.progress.get_mut(&to) else { return };
        if progress.next <= base.index {
            if progress.snapshot_at.is_none_or(|at| now >= at + SNAPSHOT_RETRY_MS) {
                progress.snapshot_at = Some(now);
                out.push(RaftEffect::SendSnapshot(to));
            }
            if !heartbeat {
                return;
            }
        }
        let in_flight = progress.sent_at.is_some_and(|at| now < at + APPEND_RETRY_MS);
        let pending = progress.next <= last && !in_flight && progress.next > base.index;
        if !pending && !heartbeat {
            return;
        }
        let (next, count) = (progress.next.max(base.index + 1), if pending { self.append_max } else { 0 });
        if pending {
            progress.sent_at = Some(now);
        }
        let entries = self.stable.log.from(next, count);
        let before = LogPosition::new(self.stable.log.term_at(next - 1).unwrap_or(0), next - 1);
        out.push(RaftEffect::Send(to, RaftMessage::Append(Append { term, before, entries, commit, round })));
    }

    fn on_appended(&mut self, now: u64, from: RaftId, answer: Appended, out: &mut Vec<RaftEffect>) {
        self.step_down_below(answer.term, out);
        if !self.leads() || answer.term != self.stable.term {
            return;
        }
        let Some(progress) = self.progress.get_mut(&from) else { return };
        match answer.matched {
            Some(end) => {
                if end + 1 > progress.next {
                    progress.sent_at = None;
                }
                progress.matched = progress.matched.max(end);
                progress.next = progress.next.max(end + 1);
            }
            None => {
                progress.next = answer.hint.clamp(progress.matched + 1, progress.next.max(progress.matched + 1));
                progress.sent_at = None;
            }
        }
        self.reads.on_heartbeat_answered(from, answer.round, self.id, self.stable.log.members(), out);
        self.send_append(now, from, false, out);
        self.advance(now, out);
    }

    /// Commits the entries that a majority has synced, if the last one is of this term.
    fn advance(&mut self, now: u64, out: &mut Vec<RaftEffect>) {
        if !self.leads() {
            return;
        }
        let has = |id: RaftId| {
            if id == self.id { self.synced } else { self.progress.get(&id).map_or(0, |progress| progress.matched) }
        };
        let mut committed_by_majority = self.log().members().committed_by_majority(has);
        if planted("one-copy") {
            committed_by_majority = committed_by_majority.max(self.synced);
        }
        let of_this_term =
            planted("old-term-committed") || self.log().term_at(committed_by_majority) == Some(self.stable.term);
        if committed_by_majority > self.commit && of_this_term {
            self.commit = committed_by_majority;
            // Tells the others at once, so that reads and hashes don't wait for the next heartbeat.
            self.heartbeat(now, out);
            self.finish_change(now, out);
        }
    }
}
