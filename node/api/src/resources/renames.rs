//! Guards the former names of workflows and schedules.

use crate::http::problem::{Problem, ProblemKind};
use relais_protocol::schedules::schedule::Schedule;

/// A former name can read, start or pause its definition. Whoever replaces or deletes it probably doesn't know about the rename.
pub(crate) fn check_is_current(given: &str, stored: &Schedule) -> Result<(), Problem> {
    let (kind, current) = (stored.kind(), stored.name.as_str());
    if given == current {
        return Ok(());
    }
    let detail = format!(
        "the {kind} `{given}` was renamed to `{current}`, and its old name still refers to it; use the new name, or choose \
         another one. To undo the rename, apply it with `renamed_from: {current}`"
    );
    Err(Problem::new(ProblemKind::Conflict, detail))
}
