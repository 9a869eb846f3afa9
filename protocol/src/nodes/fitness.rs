//! The report of a node that judges itself unfit.

use serde::{Deserialize, Serialize};

/// Why a node is unfit, and what follows from that.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Unfitness {
    /// The reason, for people.
    pub reason: String,
    /// Whether its journal still takes entries. Otherwise its vote is of no use to a majority.
    pub can_write: bool,
    /// Whether its services must leave. Most trouble of a node does no harm to a service that already runs.
    pub stops_services: bool,
}
