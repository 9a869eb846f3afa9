//! Gives elections more time when several in a row have produced no dispatcher.
//!
//! An election takes a few syncs, one after the other. If disks are so slow that the next election starts before those
//! are done, none is ever won. So each voter counts the elections, its own and those of others, and waits twice as long
//! after each one.
//!
//! Between voters that are far apart, even the first election needs time. Its winner is heard only some round trips after
//! the vote.

use relais_protocol::backoff::Backoff;
use relais_protocol::time::Mono;

/// The number of elections that may fail without an effect. A lost packet or a split vote is no reason to wait.
const FREE_ELECTIONS: u32 = 3;
/// The time for the first election after those, and the longest time, in ms.
const EXTRA_WAIT: Backoff = Backoff { first_ms: 500, longest_ms: 16_000 };

/// The elections since there last was a dispatcher.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Patience {
    elections: u32,
    /// The raft term of the last election that was counted.
    term: u64,
    until: Mono,
}

impl Patience {
    /// Forgets all elections up to the raft term `term`.
    pub(super) fn reset(&mut self, term: u64) {
        *self = Self { term, ..Self::default() };
    }

    /// Counts an election of this node, whose journal shows the raft term `term`. A slow journal shows the new one late.
    pub(super) fn stood(&mut self, now: Mono, term: u64, election_ms: u64) {
        self.saw_term(now, self.term.max(term) + 1, election_ms);
    }

    /// Counts an election if the raft term is new. It gets `election_ms` at least.
    pub(super) fn saw_term(&mut self, now: Mono, term: u64, election_ms: u64) {
        if term <= self.term {
            return;
        }
        self.term = term;
        self.elections = self.elections.saturating_add(1);

        let doublings = self.elections.checked_sub(FREE_ELECTIONS + 1);
        let more_ms = doublings.map_or(0, |doublings| EXTRA_WAIT.ms(doublings));
        self.until = now.plus(election_ms + more_ms);
    }

    /// Returns whether the last election has had its time.
    pub(super) fn is_over(&self, now: Mono) -> bool {
        now >= self.until
    }
}
