//! Decides which queues may use a connection or a channel whose document has no `queues`.

use super::owners::Owner;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Caller;
use crate::queue_access::in_words;
use crate::resources::definitions::{must_name_limit, queues_if_left_out};
use relais_core::ledger::Ledger;
use relais_protocol::access::document::{Document, DocumentId};
use relais_protocol::queues::queue::QueuePattern;
use relais_spec::Warning;

/// Leaving the field out never opens a stored definition to all queues.
pub(super) fn implied(
    ledger: &Ledger,
    owner: &Owner,
    caller: &Caller,
    id: &DocumentId,
    stored: Option<&Document>,
) -> Result<Vec<QueuePattern>, Problem> {
    let is_team = caller.is_limited() || caller.admin_queues().is_some_and(|queues| !queues.is_empty());
    match (owner, stored) {
        (Owner::Declared(queues), _) if !queues.is_empty() => Ok(queues.clone()),
        (_, Some(stored)) if stored.queues.is_empty() || is_team || owner.team().is_some() => Ok(stored.queues.clone()),
        (_, Some(_)) => Err(must_name_limit(id, "queues", "[]")),
        (Owner::Declared(queues) | Owner::Known(queues), None) => Ok(queues.clone()),
        (Owner::None, None) => queues_if_left_out(ledger, caller, id, None),
        (Owner::Ambiguous, None) => {
            let detail = format!(
                "can't tell which queues may use the {id}, because the project's files don't specify which team owns the \
                 project. Add `queues: [NAME]` to this document or to relais.yaml, or `queues: []` to allow all queues"
            );
            Err(Problem::of_field(ProblemKind::Conflict, format!("/{}", id.kind.as_str()), detail))
        }
    }
}

/// Points out a team's definition that is open to all queues without saying so, perhaps since before the cluster had teams.
/// Other work may rely on that, so `apply` doesn't narrow it unasked.
pub(super) fn note_if_open(owner: &Owner, id: &DocumentId, definition: &Document) -> Option<Warning> {
    let team = owner.team().filter(|_| definition.queues.is_empty())?;
    let detail = format!(
        "every queue can use the {id}, although its project only uses {}; add `queues` to restrict access, or `queues: []` to \
         allow all queues",
        in_words(team)
    );
    Some(Warning::new(&format!("/{}", id.kind.as_str()), detail))
}
