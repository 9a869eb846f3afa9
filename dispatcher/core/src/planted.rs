//! Deliberate bugs. Each breaks one guarantee, to prove that the tests notice it.
//!
//! They are only compiled with the feature `planted`, which no release has. Even then, the environment variable
//! `RELAIS_PLANTED` must name the bug. Without the feature no bug is active.

use relais_protocol::ids::Index;
use relais_protocol::record::{Committed, Outcome, Outcomes, Record};
use relais_protocol::state::StateName;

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
    let given = cfg!(feature = "planted").then(|| std::env::var("RELAIS_TOLERATED_STALL_MS").ok()).flatten();
    given.and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Returns whether the bug `name` is active. Models of code in other crates use it too.
#[must_use]
pub fn is_planted(name: &str) -> bool {
    planted_name() == name
}

#[cfg(feature = "planted")]
fn planted_name() -> &'static str {
    static PLANTED: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    PLANTED.get_or_init(|| std::env::var("RELAIS_PLANTED").unwrap_or_default())
}

/// There are no deliberate bugs without the feature.
#[cfg(not(feature = "planted"))]
fn planted_name() -> &'static str {
    ""
}
