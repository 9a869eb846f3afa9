//! Finds the documents whose `renamed_from` has yet to take effect.

use super::documents::Document;
use super::kinds::Kind;
use crate::commit::check_feature;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Caller;
use crate::resources::workflows::links;
use crate::{Api, queue_access};
use relais_protocol::feature::Feature;
use relais_protocol::schedules::schedule::ScheduleName;
use relais_spec::project::RENAMED_FROM;

/// Replaces `renamed_from` with the name under which the definition is stored. Removes it if there is nothing to rename, so
/// that the line can stay in a file that goes to several clusters.
pub(super) fn resolve(api: &Api, caller: &Caller, document: &mut Document<'_>) -> Result<(), Problem> {
    let (Some(former), Ok(name)) = (document.renamed_from.take(), ScheduleName::parse(&document.name)) else {
        return Ok(());
    };
    let pointer = format!("/{RENAMED_FROM}");
    let ledger = api.backend.ledger();
    let Some((row, _)) = ledger.schedule(&former).filter(|(row, _)| row.schedule.name != name) else { return Ok(()) };
    let stored = &row.schedule;
    if !caller.may_use_job(&stored.job) {
        return Err(queue_access::name_is_taken(former.as_str()).at(&pointer));
    }

    let conflict = |detail: String| Err(Problem::of_field(ProblemKind::Conflict, &pointer, detail));
    if stored.name != former {
        return conflict(format!("`{former}` was already renamed to `{}`; use that name here", stored.name));
    }
    if Kind::of(stored) != document.kind {
        return conflict(format!("`{former}` is a {}, so it can't become a {}", stored.kind(), document.kind.as_str()));
    }
    match ledger.schedule(&name) {
        Some((other, _)) if other.schedule.name != former => {
            return conflict(format!("both `{former}` and `{name}` exist; delete one of them, or remove this line"));
        }
        Some(_) => {}
        None => links::check_new_name(&ledger, caller, name.as_str())?,
    }

    drop(ledger);
    check_feature(api, Some(Feature::SafeDeploys), &pointer)?;
    document.renamed_from = Some(former);
    Ok(())
}
