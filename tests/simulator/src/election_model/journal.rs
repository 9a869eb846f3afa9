//! The journal of the model: votes, entries, and the effect of applying them.

use std::hash::{Hash, Hasher};

/// The largest length of a journal.
pub const ENTRIES_MAX: usize = 6;

/// A vote: (term, candidate), ordered as in openraft, which distinguishes two candidates of one term by their ids. Each
/// vote has one candidate, so it also identifies the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct RaftVote(u8);

impl RaftVote {
    /// Returns the vote for `node` in `term`.
    #[must_use]
    pub fn new(term: u8, node: u8) -> Self {
        Self(term * 4 + node)
    }

    /// Returns the term.
    #[must_use]
    pub fn term(self) -> u8 {
        self.0 / 4
    }

    /// Returns the candidate.
    #[must_use]
    pub fn node(self) -> u8 {
        self.0 % 4
    }
}

/// One run of a node's process, like (node, incarnation) in the product.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Incarnation {
    /// The node.
    pub node: u8,
    /// The number of restarts before it.
    pub restarts: u8,
}

/// The content of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Record {
    /// A dispatcher term starts.
    Promote(Incarnation),
    /// A job, in a batch with the epoch of the dispatcher that accepted it.
    Submit(Submit),
}

/// A submit with its epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Submit {
    /// The number of the submit.
    pub job: u8,
    /// The epoch of the dispatcher that accepted it.
    pub epoch: u8,
}

/// An entry of a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Entry {
    /// The vote of the leader that created it.
    pub vote: RaftVote,
    /// The content.
    pub record: Record,
}

/// The end of a journal. The greater one belongs to the more complete journal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct End {
    /// The vote of the last entry.
    pub vote: RaftVote,
    /// Returns the number of entries.
    pub len: u8,
}

/// The journal of a node, or the committed one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Journal {
    len: u8,
    entries: [Option<Entry>; ENTRIES_MAX],
}

/// Hashing takes most of the run time, so each existing entry is hashed as one number.
impl Hash for Journal {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u8(self.len);
        for (_, entry) in self.entries() {
            let record = match entry.record {
                Record::Promote(run) => [1, run.node, run.restarts],
                Record::Submit(submit) => [2, submit.job, submit.epoch],
            };
            state.write_u32(u32::from_le_bytes([entry.vote.0, record[0], record[1], record[2]]));
        }
    }
}

impl Journal {
    /// Returns the number of entries.
    #[must_use]
    pub fn len(&self) -> u8 {
        self.len
    }

    /// Returns whether there are no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns whether the journal is full.
    #[must_use]
    pub fn is_full(&self) -> bool {
        usize::from(self.len) == ENTRIES_MAX
    }

    /// Returns the entries with their index, from 0.
    pub fn entries(&self) -> impl Iterator<Item = (u8, Entry)> + '_ {
        self.entries.iter().flatten().zip(0..).map(|(entry, index)| (index, *entry))
    }

    /// Returns the entry at `index`, from 0.
    #[must_use]
    pub fn entry(&self, index: u8) -> Option<Entry> {
        self.entries.get(usize::from(index)).copied().flatten()
    }

    /// Returns the end of the journal.
    #[must_use]
    pub fn end(&self) -> End {
        let last = self.len.checked_sub(1).and_then(|index| self.entry(index));
        End { vote: last.map_or(RaftVote::default(), |entry| entry.vote), len: self.len }
    }

    /// Adds an entry. The journal must not be full.
    pub fn push(&mut self, entry: Entry) {
        self.entries[usize::from(self.len)] = Some(entry);
        self.len += 1;
    }

    /// Returns the first `len` entries.
    #[must_use]
    pub fn first(&self, len: u8) -> Self {
        let mut first = *self;
        first.len = len.min(self.len);
        first.entries[usize::from(first.len)..].fill(None);
        first
    }

    /// Returns whether `other` starts with this journal.
    #[must_use]
    pub fn is_prefix_of(&self, other: &Self) -> bool {
        self.len <= other.len && other.first(self.len) == *self
    }

    /// Returns the epoch after the first `len` entries. Each `Promote` raises it by one.
    #[must_use]
    pub fn epoch_at(&self, len: u8) -> u8 {
        let first = self.entries().take(usize::from(len));
        first.filter(|(_, entry)| matches!(entry.record, Record::Promote(_))).fold(0, |epoch, _| epoch + 1)
    }

    /// Returns whether `submit` takes effect in this journal: it must be at a place where its own epoch is in force.
    /// Otherwise it is void, as in the ledger.
    #[must_use]
    pub fn has(&self, submit: Submit) -> bool {
        self.entries()
            .any(|(index, entry)| entry.record == Record::Submit(submit) && self.epoch_at(index) == submit.epoch)
    }

    /// Returns the index after the last `Promote` of this leader, or 0.
    #[must_use]
    pub fn last_promote_by(&self, vote: RaftVote) -> u8 {
        let own = self.entries().filter(|(_, entry)| entry.vote == vote);
        own.filter(|(_, entry)| matches!(entry.record, Record::Promote(_)))
            .map(|(index, _)| index + 1)
            .last()
            .unwrap_or(0)
    }
}
