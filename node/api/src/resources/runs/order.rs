//! The order in which runs are listed: the newest first. Ids don't give it, since the id of a child is a hash.

use super::filter::RunFilter;
use crate::http::problem::{Problem, ProblemKind};
use relais_core::ledger::{Ledger, RunEntry};
use relais_protocol::ids::JobId;
use relais_protocol::time::UnixMs;
use std::cmp::Reverse;
use std::fmt;

/// The place of a run in the list. Its text is a cursor.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    created_at: UnixMs,
    /// The id of the run. For a child, it is that of the item which has started it, so children keep the order of their items.
    origin: JobId,
}

impl Position {
    fn of(id: JobId, run: &RunEntry) -> Self {
        Self { created_at: run.created_at, origin: run.parent.as_ref().map_or(id, |parent| parent.wait) }
    }

    pub(super) fn parse(text: &str) -> Result<Self, Problem> {
        let parsed = || {
            let (created_at, origin) = text.split_once('_')?;
            Some(Self { created_at: UnixMs(created_at.parse().ok()?), origin: origin.parse().ok()? })
        };
        parsed().ok_or_else(|| {
            Problem::new(ProblemKind::InvalidRequest, "`cursor` must be the `next_cursor` from a previous page")
        })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{}_{}", self.created_at.0, self.origin)
    }
}

/// Returns the runs that pass a filter and are older than `before`, in any order.
pub(super) fn matching(ledger: &Ledger, filter: &RunFilter, before: Option<Position>) -> Vec<(Position, JobId)> {
    let passing = ledger.runs(None).filter(|(_, run)| filter.passes(run));
    let placed = passing.map(|(id, run)| (Position::of(id, run), id));
    placed.filter(|(position, _)| before.is_none_or(|before| *position < before)).collect()
}

/// Returns at most `limit` of the runs, the newest first.
pub(super) fn newest(mut runs: Vec<(Position, JobId)>, limit: usize) -> Vec<(Position, JobId)> {
    if runs.len() > limit {
        runs.select_nth_unstable_by_key(limit, |run| Reverse(*run));
        runs.truncate(limit);
    }
    runs.sort_unstable_by_key(|run| Reverse(*run));
    runs
}
