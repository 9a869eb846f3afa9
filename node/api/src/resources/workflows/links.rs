//! Checks new definitions against the stored workflows that they call, follow or wait for, and against those that name them.

use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Caller;
use crate::{Api, resources::runs};
use relais_core::ledger::Ledger;
use relais_protocol::fields::field;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::schedules::schedule::Schedule;
use relais_protocol::workflows::link::Links;
use relais_spec::Warning;
use relais_workflow::Workflow;
use relais_workflow::links::{self, mentions};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A definition in a request.
pub(crate) struct NewDefinition<'a> {
    pub(crate) definition: &'a Workflow,
    /// Its place in the request.
    pub(crate) pointer: String,
}

fn set_author(run: &mut JobSpec, author_queues: &[relais_protocol::queues::queue::QueuePattern]) {
    if let Some(links) = run.fields.links().cloned() {
        run.fields.set(field::Links(Box::new(Links { author_queues: author_queues.to_vec(), ..*links })));
    }
}

/// Refuses new links to workflows of other queues, and notes the limits of the caller, because those workflows can change later.
pub(super) fn authorize(
    ledger: &Ledger,
    caller: &Caller,
    new: &Workflow,
    stored_name: &str,
    run: &mut JobSpec,
) -> Result<(), Problem> {
    set_author(run, &caller.details.queues);

    let mut granted = BTreeSet::new();
    for mention in mentions(new).into_iter().filter(|mention| mention.other != new.name) {
        let Some(other) = ledger.workflow(&mention.other).filter(|other| !ledger.may_link(run, &other.job)) else {
            continue;
        };
        if !may_keep_link(ledger, caller, stored_name, run, other) {
            let detail = format!(
                "`{}` uses a queue that the token can't access; apply this workflow with a token that can access both workflows' \
                 queues",
                mention.other
            );
            return Err(Problem::of_field(ProblemKind::Forbidden, mention.pointer, detail));
        }
        granted.insert(mention.other);
    }

    run.fields.extend((!granted.is_empty()).then(|| field::GrantedLinks(granted.into_iter().collect())));
    Ok(())
}

/// A team may edit its workflow and keep waiting for, or following, what the stored version does. A call is different: its
/// step chooses the parameters of the other team's run.
fn may_keep_link(ledger: &Ledger, caller: &Caller, name: &str, new: &JobSpec, other: &Schedule) -> bool {
    let Some(stored) = ledger.workflow(name).map(|stored| &stored.job) else { return false };
    let Some((old_links, new_links)) = stored.fields.links().zip(new.fields.links()) else { return false };

    let is_in = |names: &[String]| names.iter().any(|name| ledger.is_same_name(name, other.name.as_str()));
    let is_same_use = !is_in(&new_links.calls)
        && (is_in(&old_links.waits_for) || !is_in(&new_links.waits_for))
        && (is_in(&old_links.follows) || !is_in(&new_links.follows));
    is_same_use && !ledger.waits_reach_queues() && caller.may_use_job(stored) && ledger.may_link(stored, &other.job)
}

/// Refuses a new workflow that would take the place of one that another team's workflow names.
pub(crate) fn check_new_name(ledger: &Ledger, caller: &Caller, name: &str) -> Result<(), Problem> {
    if naming(ledger, name).all(|other| caller.may_use_job(&other.job)) {
        return Ok(());
    }
    let detail = format!(
        "a workflow that the token can't access already refers to `{name}`; choose another name, or use another token"
    );
    Err(Problem::of_field(ProblemKind::Forbidden, "/workflow", detail))
}

/// Returns whether a workflow stays as it is. Another author counts as a change only if the earlier one lacks a right.
pub(crate) fn is_unchanged(ledger: &Ledger, before: &Schedule, new: &Schedule) -> bool {
    let mut new = new.clone();
    if let Some(links) = before.job.fields.links()
        && links.all().filter_map(|name| ledger.workflow(name)).all(|other| ledger.may_link(&before.job, &other.job))
    {
        set_author(&mut new.job, &links.author_queues);
        new.job.fields.remove::<field::GrantedLinks>();
        new.job.fields.extend(before.job.fields.granted_links().cloned().map(field::GrantedLinks));
    }
    *before == new
}

/// Returns the stored workflows that call, follow or wait for this one.
pub(crate) fn naming<'a>(ledger: &'a Ledger, name: &'a str) -> impl Iterator<Item = &'a Schedule> {
    let all = ledger.schedules().map(|(row, _)| &row.schedule);
    all.filter(move |other| {
        other.job.fields.links().is_some_and(|links| links.all().any(|named| ledger.is_same_name(named, name)))
    })
}

/// Returns the workflows that a stored one names but can't use.
pub(super) fn lacks(ledger: &Ledger, run: &JobSpec) -> Vec<String> {
    let names: BTreeSet<&str> = run.fields.links().into_iter().flat_map(|links| links.all()).collect();
    let lack = |name: &str| match ledger.workflow(name) {
        None => Some(format!("the workflow `{name}`")),
        Some(other) if !ledger.may_link(run, &other.job) => Some(format!("access to the workflow `{name}`")),
        Some(_) => None,
    };
    names.into_iter().filter_map(lack).collect()
}

/// Returns the stored workflows that name one of the `changed` ones, and all that those or the new ones lead to.
fn neighbours(api: &Api, new: &[NewDefinition<'_>], changed: &BTreeSet<&str>) -> Vec<(JobSpec, Arc<Workflow>)> {
    let ledger = api.backend.ledger();
    let mut open: Vec<String> =
        new.iter().flat_map(|new| mentions(new.definition)).map(|mention| mention.other).collect();
    open.extend(changed.iter().flat_map(|name| naming(&ledger, name)).map(|other| other.name.to_string()));

    let mut seen = BTreeSet::new();
    let mut found = Vec::new();
    while let Some(name) = open.pop() {
        if let Some(other) = ledger.workflow(&name)
            && !changed.contains(other.name.as_str())
            && seen.insert(other.name.clone())
        {
            open.extend(other.job.fields.links().into_iter().flat_map(|links| links.all()).map(str::to_owned));
            found.push(other.job.clone());
        }
    }

    drop(ledger);
    found.into_iter().filter_map(|run| runs::definition(api, &run).ok().map(|definition| (run, definition))).collect()
}

/// Checks the workflows as they will be. A stored workflow that the change breaks gives a warning, since it may be changed next.
/// `renamed` has the stored and the new name of each workflow that the request renames.
pub(crate) fn check(
    api: &Api,
    caller: &Caller,
    new: &[NewDefinition<'_>],
    pruned: &[&str],
    renamed: &[(String, String)],
) -> Result<Vec<Warning>, Problem> {
    let new_name = |name: &str| renamed.iter().find(|(from, _)| from == name).map_or(name, |(_, to)| to).to_owned();
    let mut renames: BTreeMap<String, String> =
        api.backend.ledger().renames().map(|(former, current)| (former.to_owned(), new_name(current))).collect();
    renames.extend(renamed.iter().cloned());

    let gone = pruned.iter().copied().chain(renamed.iter().map(|(from, _)| from.as_str()));
    let changed = new.iter().map(|new| new.definition.name.as_str()).chain(gone).collect();
    let mut stored = neighbours(api, new, &changed);
    // A workflow of another team that a new definition still names has passed `authorize`.
    let mentioned = new.iter().flat_map(|new| mentions(new.definition)).map(|one| one.other);
    let named: BTreeSet<String> = mentioned.map(|name| renames.get(&name).cloned().unwrap_or(name)).collect();
    stored.retain(|(run, definition)| caller.may_use_job(run) || named.contains(&definition.name));
    let all: Vec<&Workflow> =
        new.iter().map(|new| new.definition).chain(stored.iter().map(|(_, old)| &**old)).collect();
    let place_of = |name: &str| new.iter().find(|new| new.definition.name == name).map(|new| new.pointer.as_str());

    let mut problems = Vec::new();
    let mut warnings = Vec::new();
    for finding in links::check(&all, &renames) {
        match place_of(&finding.workflow).map(|place| format!("{place}{}", finding.pointer)) {
            Some(pointer) if finding.is_error => problems.push(Problem::invalid_field(pointer, finding.detail)),
            Some(pointer) => warnings.push(Warning::new(&pointer, finding.detail)),
            None => {
                let Some(other) = finding.others.iter().find(|name| changed.contains(name.as_str())) else { continue };
                let pointer = place_of(other).map_or_else(|| "/prune".to_owned(), |place| format!("{place}/workflow"));
                warnings.push(Warning::new(
                    &pointer,
                    format!("breaks the workflow `{}`: {}", finding.workflow, finding.detail),
                ));
            }
        }
    }
    Problem::first_or_all(problems).map(|()| warnings)
}
