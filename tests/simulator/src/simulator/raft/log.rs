//! The persistent state of the model journal: entries since the last purge, the membership as of each of them, the
//! term, the vote, and the high-water mark of synced entries.

use relais_core::rows::Changes;
use relais_protocol::ids::RaftId;
use relais_protocol::message::LogPosition;
use relais_protocol::record::Batch;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// The payload of an entry.
#[derive(Clone, Debug)]
pub(crate) enum Payload {
    /// The first entry of a new leader.
    Blank,
    Batch(Arc<Batch>),
    Membership(Arc<Membership>),
}

/// An entry of the log.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) term: u64,
    pub(crate) payload: Payload,
}

/// Voters and learners. During a change there are two sets of voters, and each must agree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Membership {
    pub(crate) sets: Vec<BTreeSet<RaftId>>,
    pub(crate) learners: BTreeSet<RaftId>,
}

impl Membership {
    pub(crate) fn new(voters: BTreeSet<RaftId>) -> Self {
        Self { sets: vec![voters], learners: BTreeSet::new() }
    }

    pub(crate) fn is_joint(&self) -> bool {
        self.sets.len() > 1
    }

    pub(crate) fn is_voter(&self, id: RaftId) -> bool {
        self.sets.iter().any(|set| set.contains(&id))
    }

    pub(crate) fn voters(&self) -> BTreeSet<RaftId> {
        self.sets.iter().flatten().copied().collect()
    }

    pub(crate) fn all(&self) -> BTreeSet<RaftId> {
        self.voters().union(&self.learners).copied().collect()
    }

    /// Returns whether the nodes for which `says` is true are a majority of each set.
    pub(crate) fn is_majority(&self, says: impl Fn(RaftId) -> bool) -> bool {
        let most = |set: &BTreeSet<RaftId>| set.iter().filter(|id| says(**id)).count() * 2 > set.len();
        !self.sets.is_empty() && self.sets.iter().all(most)
    }

    /// Returns the highest value that a majority of each set has reached.
    pub(crate) fn committed_by_majority(&self, value: impl Fn(RaftId) -> u64) -> u64 {
        let of_set = |set: &BTreeSet<RaftId>| {
            let mut values: Vec<u64> = set.iter().map(|id| value(*id)).collect();
            values.sort_unstable_by(|a, b| b.cmp(a));
            values.get(set.len() / 2).copied().unwrap_or(0)
        };
        self.sets.iter().map(of_set).min().unwrap_or(0)
    }
}

/// The ledger as of one entry, for a journal that is too far behind.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    pub(crate) at: LogPosition,
    pub(crate) members: Arc<Membership>,
    pub(crate) rows: Changes,
}

/// The log since its last purge.
#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    /// The position before the first entry.
    base: LogPosition,
    base_members: Arc<Membership>,
    entries: VecDeque<Entry>,
    /// The entries that change the membership.
    changes: Vec<(u64, Arc<Membership>)>,
}

impl Log {
    /// Returns a log with these first entries.
    pub(crate) fn with_entries(entries: Vec<Entry>) -> Self {
        let mut log = Self::default();
        for entry in entries {
            log.push(entry);
        }
        log
    }

    pub(crate) fn base(&self) -> LogPosition {
        self.base
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.base.index + self.entries.len() as u64
    }

    pub(crate) fn last(&self) -> LogPosition {
        self.entries.back().map_or(self.base, |entry| LogPosition::new(entry.term, self.last_index()))
    }

    /// Returns the entry at `index`, which counts from 1, unless it is purged or does not exist yet.
    pub(crate) fn entry(&self, index: u64) -> Option<&Entry> {
        self.entries.get(index.checked_sub(self.base.index + 1)? as usize)
    }

    /// Returns the term of the entry at `index`: 0 before the first entry, `None` if it is purged or does not exist
    /// yet.
    pub(crate) fn term_at(&self, index: u64) -> Option<u64> {
        if index == self.base.index {
            return Some(self.base.term);
        }
        self.entry(index).map(|entry| entry.term)
    }

    /// Returns up to `count` entries from `index` on.
    pub(crate) fn from(&self, index: u64, count: usize) -> Vec<Entry> {
        let skip = index.saturating_sub(self.base.index + 1) as usize;
        self.entries.iter().skip(skip).take(count).cloned().collect()
    }

    /// Returns the membership as of the last entry.
    pub(crate) fn members(&self) -> &Arc<Membership> {
        self.changes.last().map_or(&self.base_members, |(_, members)| members)
    }

    /// Returns the membership as of the entry at `index`.
    pub(crate) fn members_at(&self, index: u64) -> &Arc<Membership> {
        let change = self.changes.iter().rev().find(|(at, _)| *at <= index);
        change.map_or(&self.base_members, |(_, members)| members)
    }

    /// Returns the index of the last membership change.
    pub(crate) fn last_change(&self) -> u64 {
        self.changes.last().map_or(0, |(at, _)| *at)
    }

    pub(crate) fn push(&mut self, entry: Entry) {
        let index = self.last_index() + 1;
        if let Payload::Membership(members) = &entry.payload {
            self.changes.push((index, members.clone()));
        }
        self.entries.push_back(entry);
    }

    /// Removes all entries after `index`.
    pub(crate) fn truncate(&mut self, index: u64) {
        self.entries.truncate(index.saturating_sub(self.base.index) as usize);
        self.changes.retain(|(at, _)| *at <= index);
    }

    /// Removes all entries up to `index`.
    pub(crate) fn purge(&mut self, index: u64) {
        let Some(term) = self.term_at(index).filter(|_| index > self.base.index) else { return };
        self.base_members = self.members_at(index).clone();
        self.entries.drain(..(index - self.base.index) as usize);
        self.changes.retain(|(at, _)| *at > index);
        self.base = LogPosition::new(term, index);
    }

    /// Replaces the log up to the position of a snapshot. Later entries stay only if they continue from it.
    pub(crate) fn install(&mut self, at: LogPosition, members: Arc<Membership>) {
        if self.term_at(at.index) == Some(at.term) {
            self.purge(at.index);
        } else {
            *self = Self { base: at, base_members: members, ..Self::default() };
        }
    }
}

/// The state that survives a crash.
#[derive(Clone, Debug, Default)]
pub(crate) struct PersistentState {
    pub(crate) term: u64,
    pub(crate) voted: Option<RaftId>,
    pub(crate) log: Log,
    /// The high-water mark: the index of the last entry that was ever synced. It has a file of its own.
    pub(crate) high_water: u64,
}

impl PersistentState {
    /// Returns whether synced entries are missing, which may have been acknowledged.
    pub(crate) fn is_damaged(&self) -> bool {
        self.log.last_index() < self.high_water
    }
}
