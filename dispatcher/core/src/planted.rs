//! Behaviour that only tests switch on. [`relais_planted`] says which builds have it.

pub use relais_planted::is_planted;

use relais_protocol::ids::Index;
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::{Committed, Outcome, Outcomes, Record};

/// Returns the outcomes that the dispatcher reports early with the bug `early-acknowledgement`.
pub(crate) fn assumed_outcomes(records: &[Record]) -> Committed {
    let each = records.iter().map(|record| match record {
        Record::Submit(submit) => Outcome::Submitted { id: submit.id, deduplicated: false, state: StateName::Queued },
        _ => Outcome::Done,
    });
    Committed { index: Index(0), outcomes: Outcomes { each: each.collect(), ..Outcomes::default() } }
}

/// Returns the [`tolerated_stall_ms`](crate::election::ElectionConfig::tolerated_stall_ms) that a test has given to its
/// nodes. This is no bug, but no release may have it: nodes with different values could run two attempts at once.
#[must_use]
pub fn tolerated_stall_ms() -> u64 {
    let given = relais_planted::ARE_BUILT_IN.then(|| std::env::var("RELAIS_TOLERATED_STALL_MS").ok()).flatten();
    given.and_then(|text| text.parse().ok()).unwrap_or(0)
}
