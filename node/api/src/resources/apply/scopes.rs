//! Decides which queues may use a connection or a channel whose document has no `queues`.

use super::owners::Owner;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Caller;
use crate::resources::definitions::{must_name_limit, queues_if_left_out};
use relais_core::ledger::Ledger;
use relais_protocol::access::document::{Document, DocumentId};
use relais_protocol::queues::queue::QueuePattern;

/// Leaving the field out never opens a stored definition to all queues.
pub(super) fn implied(
    ledger: &Ledger,
    owner: &Owner,
    caller: &Caller,
    id: &DocumentId,
    stored: Option<&Document>,
) -> Result<Vec<QueuePattern>, Problem> {
    // With teams, Relais may have chosen the scope itself, and the file was never meant to have one.
    let has_teams = caller.is_limited() || !ledger.team_queues().is_empty();
    match (owner, stored) {
        (Owner::Declared(queues), _) if !queues.is_empty() => Ok(queues.clone()),
        (_, Some(stored)) if stored.queues.is_empty() || has_teams || owner.team().is_some() => {
            Ok(stored.queues.clone())
        }
        (_, Some(_)) => Err(must_name_limit(id, "queues", "[]")),
        (Owner::Known(queues), None) if !queues.is_empty() => Ok(queues.clone()),
        (Owner::None | Owner::Declared(_) | Owner::Known(_), None) => queues_if_left_out(ledger, caller, id, None),
        (Owner::Ambiguous, None) => {
            let detail = format!(
                "can't tell which queues may use the {id}, because the project's files don't specify which team owns the \
                 project. Add `queues: [NAME]` to this document or to relais.yaml, or `queues: []` to allow all queues"
            );
            Err(Problem::of_field(ProblemKind::Conflict, format!("/{}", id.kind.as_str()), detail))
        }
    }
}
