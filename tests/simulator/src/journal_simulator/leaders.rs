//! Checks that voters keep their promises, by who leads in each term.
//!
//! openraft orders votes by term and then by candidate. So a second journal can lead in the same term if its id is
//! higher. One with a lower id can only win by votes that it got before a majority voted for the other.

use relais_protocol::ids::RaftId;
use std::collections::{BTreeMap, BTreeSet};

/// The leaders and candidates of all terms.
#[derive(Default)]
pub(super) struct Leaders {
    /// The highest leader of each term.
    highest: BTreeMap<u64, RaftId>,
    /// The candidates that stood before their term had a higher leader.
    in_time: BTreeSet<(u64, RaftId)>,
}

impl Leaders {
    /// Returns the number of terms with a leader.
    pub(super) fn terms(&self) -> usize {
        self.highest.len()
    }

    /// Records a candidate.
    pub(super) fn stands(&mut self, term: u64, id: RaftId) {
        if self.highest.get(&term).is_none_or(|leader| *leader <= id) {
            self.in_time.insert((term, id));
        }
    }

    /// Records a leader. Fails with the earlier leader whose voters must have broken their promise.
    pub(super) fn leads(&mut self, term: u64, id: RaftId) -> Result<(), RaftId> {
        self.stands(term, id);
        let highest = self.highest.entry(term).or_insert(id);
        *highest = id.max(*highest);
        if self.in_time.contains(&(term, id)) { Ok(()) } else { Err(*highest) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lower_candidate_must_not_win_a_term_that_had_a_leader_when_it_stood() {
        let mut leaders = Leaders::default();
        leaders.stands(7, RaftId(2));
        assert_eq!([3, 4, 2, 3].map(|id| leaders.leads(7, RaftId(id))), [Ok(()); 4]);
        leaders.stands(7, RaftId(1));
        assert_eq!(leaders.leads(7, RaftId(1)), Err(RaftId(4)));
        assert_eq!(leaders.leads(8, RaftId(1)), Ok(()));
    }
}
