//! Finds the documents whose `renamed_from` has yet to take effect.

use super::documents::Document;
use super::kinds::Kind;
use crate::commit::check_feature;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Caller;
use crate::resources::workflows::links;
use crate::{Api, queue_access};
use relais_core::ledger::Ledger;
use relais_protocol::feature::Feature;
use relais_protocol::schedules::schedule::ScheduleName;
use relais_spec::project::RENAMED_FROM;
use std::collections::BTreeSet;

/// Treats a former name as a rename back if the project is pruned and no longer has the new name. That is what the commit from
/// before a rename looks like.
pub(super) fn undo_for_earlier_commit(ledger: &Ledger, project: &str, documents: &mut [Document<'_>]) {
    let mut used: BTreeSet<String> = BTreeSet::new();
    for document in documents.iter().filter(|document| document.kind >= Kind::Schedule) {
        used.insert(document.name.clone());
        used.extend(document.renamed_from.as_ref().map(ToString::to_string));
    }

    for document in documents.iter_mut().filter(|document| matches!(document.kind, Kind::Schedule | Kind::Workflow)) {
        let Some((row, _)) = ScheduleName::parse(&document.name).ok().and_then(|name| ledger.schedule(&name)) else {
            continue;
        };
        let is_own = row.schedule.fields.project().is_some_and(|owner| owner == project);
        if is_own && used.insert(row.schedule.name.to_string()) {
            document.renamed_from = Some(row.schedule.name.clone());
        }
    }
}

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
