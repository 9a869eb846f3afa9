//! The lineage of the cluster's history: each time a node continued without a majority, and whether the history that it
//! left behind was merged.

use crate::ledger::{Event, Ledger};
use crate::rows::tables;
use relais_protocol::cluster::history::{Lineage, Side, Takeover};
use relais_protocol::codec;
use relais_protocol::feature::Feature;
use relais_protocol::ids::DispatcherTerm;
use relais_protocol::record::{Outcome, Refusal};

impl Ledger {
    /// Returns the takeovers that led to the current history, oldest first.
    #[must_use]
    pub fn lineage(&self) -> &[Lineage] {
        &self.cluster.lineage
    }

    /// Returns which generations, epochs and node ids this side may use.
    #[must_use]
    pub fn side(&self) -> Side {
        self.cluster.head.side
    }

    /// Returns which epochs this history may use. A merge does not free the others: if the other node restarts before it has heard
    /// of the merge, it goes on with them.
    pub(super) fn side_of_epochs(&self) -> Side {
        let began = self.cluster.lineage.last().filter(|_| self.entry_has(Feature::EpochsKeepTheirSide));
        began.map_or(self.cluster.head.side, |began| began.side)
    }

    /// Returns whether this history left another one behind that is not completely merged.
    #[must_use]
    pub fn is_merge_pending(&self) -> bool {
        self.cluster.head.unhealed
    }

    /// Returns the total number of duplicate executions that merges found.
    #[must_use]
    pub fn duplicate_executions(&self) -> u64 {
        self.cluster.head.duplicates
    }

    pub(in crate::ledger) fn apply_takeover(&mut self, takeover: Takeover) -> Outcome {
        if takeover.generation <= self.cluster.head.dispatcher_term.generation {
            return Outcome::Refused(Refusal::StaleTerm);
        }
        self.cluster.head.dispatcher_term.generation = takeover.generation;
        self.cluster.head.side = takeover.side;
        self.cluster.head.unhealed = true;
        self.cluster.head.dispatcher_term.epoch = self.cluster.head.dispatcher_term.epoch.after(takeover.cause);
        self.cluster.lineage.push(Lineage {
            generation: takeover.generation,
            node: takeover.node,
            cause: takeover.cause,
            side: takeover.side,
            began: self.applied,
            common: takeover.common,
            at: takeover.at,
            healed: None,
        });
        self.reset_journal_ids(takeover.node);
        self.write_lineage();
        self.events.push(Event::TakenOver(takeover));
        Outcome::Done
    }

    /// Writes the row of the current generation.
    fn write_lineage(&mut self) {
        let Some(row) = self.cluster.lineage.last() else { return };
        let key = tables::key(tables::LINEAGE, &row.generation.0.to_be_bytes());
        self.overlay.write(key, Some(codec::encode(codec::FORMAT, row)));
    }

    pub(in crate::ledger) fn count_duplicates(&mut self, found: u32) {
        self.cluster.head.duplicates += u64::from(found);
    }

    /// Notes that all rows of the other side are merged.
    pub(in crate::ledger) fn end_split(&mut self, other: DispatcherTerm) {
        self.cluster.head.side = Side::Both;
        self.cluster.head.unhealed = false;
        if let Some(own) = self.cluster.lineage.last_mut() {
            let from = (other.generation, other.epoch);
            own.healed = own.healed.max(Some(from));
        }
        self.write_lineage();
    }
}
