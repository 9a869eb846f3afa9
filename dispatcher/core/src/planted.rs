//! Deliberate bugs. Each breaks one guarantee, to prove that the tests notice it.
//!
//! They are only compiled with the feature `planted`, which no release has. Even then, the environment variable
//! `RELAIS_PLANTED` must name the bug. Without the feature all functions here return `false`.

use relais_protocol::ids::Index;
use relais_protocol::record::{Committed, Outcome, Outcomes, Record};
use relais_protocol::state::StateName;

/// Applies records from an older dispatcher term.
#[must_use]
pub fn epoch_ignored() -> bool {
    is_planted("epoch-ignored")
}

/// Acknowledges a submission when it is proposed, before it is committed.
#[must_use]
pub fn early_acknowledgement() -> bool {
    is_planted("early-acknowledgement")
}

/// Returns the outcomes that the dispatcher reports early if [`early_acknowledgement`] is active.
pub(crate) fn assumed_outcomes(records: &[Record]) -> Committed {
    let each = records.iter().map(|record| match record {
        Record::Submit(submit) => Outcome::Submitted { id: submit.id, deduplicated: false, state: StateName::Queued },
        _ => Outcome::Done,
    });
    Committed { index: Index(0), outcomes: Outcomes { each: each.collect(), ..Outcomes::default() } }
}

/// Skips the pre-vote: a voter stands for election without asking the others.
#[must_use]
pub fn confirm_round_skipped() -> bool {
    is_planted("confirm-round-skipped")
}

/// Skips syncing the store to disk.
#[must_use]
pub fn sync_skipped() -> bool {
    is_planted("sync-skipped")
}

/// Makes the dispatcher actor panic each time it is started.
#[must_use]
pub fn dispatcher_panics() -> bool {
    is_planted("dispatcher-panics")
}

/// Keeps the old raft id of a node whose journal was set aside.
#[must_use]
pub fn old_raft_id_reused() -> bool {
    is_planted("old-raft-id-reused")
}

/// Answers reads without checking that the node still leads a majority.
#[must_use]
pub fn read_round_skipped() -> bool {
    is_planted("read-round-skipped")
}

/// Drops entries that are not known to be committed when a node takes over.
#[must_use]
pub fn tail_dropped() -> bool {
    is_planted("tail-dropped")
}

/// Omits tombstones from a merge.
#[must_use]
pub fn merge_drops_tombstones() -> bool {
    is_planted("merge-drops-tombstones")
}

/// Omits every seventh job from a merge.
#[must_use]
pub fn merge_drops_rows() -> bool {
    is_planted("merge-drops-rows")
}

/// Ignores that two merged jobs have the same idempotency key.
#[must_use]
pub fn merge_drops_aliases() -> bool {
    is_planted("merge-drops-aliases")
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
