//! The result of one seed.

use super::pair::PairCounts;
use super::plan::Profile;
use relais_checkers::Violation;
use std::collections::BTreeMap;

/// The result of one seed.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// The kind of simulation.
    pub profile: Profile,
    /// The hash of the trace, which is equal for equal runs.
    pub trace_hash: u64,
    /// The number of events.
    pub events: u64,
    /// The number of jobs in the final record.
    pub jobs: usize,
    /// The number of dispatcher terms.
    pub terms: usize,
    /// The number of acknowledged submits.
    pub acked: usize,
    /// How often each feature was used.
    pub features: BTreeMap<&'static str, u32>,
    /// The number of faults of each kind.
    pub faults: BTreeMap<String, u32>,
    /// The numbers of orders and reports that were refused because of their dispatcher term.
    pub refused: (u64, u64),
    /// The number of answered linearizable reads.
    pub reads: usize,
    /// The number of installed snapshots.
    pub snapshots: u64,
    /// The number of voter changes.
    pub voter_changes: u64,
    /// The number of damaged journals that were put aside.
    pub put_aside: u64,
    /// The events of a pair.
    pub pair: PairCounts,
    /// The violations.
    pub violations: Vec<Violation>,
}
