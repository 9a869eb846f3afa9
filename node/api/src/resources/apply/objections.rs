//! Finds the changes that would undo what somebody relies on. An `apply` makes them only with `force`.

use super::kinds::Kind;
use super::objects::Object;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Caller;
use crate::resources::workflows::links;
use relais_core::ledger::Ledger;
use relais_formats::increments_identity;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::record::Record;
use relais_protocol::schedules::schedule::{FiringLog, Schedule, ScheduleName, ScheduleRow};
use relais_protocol::time::UnixMs;
use relais_spec::{FieldError, Warning};

/// A dry run shows the objections as warnings, together with the changes.
pub(super) fn judge(objections: Vec<Warning>, dry_run: bool) -> Result<Vec<Warning>, Problem> {
    if dry_run || objections.is_empty() {
        return Ok(objections);
    }
    let errors = objections.into_iter().map(|Warning { pointer, detail }| FieldError { pointer, detail });
    Err(Problem::with_field_errors(ProblemKind::Conflict, errors.collect()))
}

/// Objects to a change of an object that belongs to a project other than the request's.
pub(super) fn to_new_owner(object: &Object, project: Option<&str>) -> Option<Warning> {
    let owner = object.stored_project().filter(|owner| Some(owner.as_str()) != project && object.record.is_some())?;
    let remedy =
        if project.is_some() { "move it to this project" } else { "overwrite it until that project's next deploy" };
    let detail =
        format!("belongs to the project `{owner}`; change it there, or choose another name. To {remedy}, add --force");
    Some(Warning::new(&format!("/{}", object.kind.as_str()), detail))
}

/// `planned` has the objects of the request's documents.
pub(super) fn to_pruning(
    ledger: &Ledger,
    caller: &Caller,
    project: &str,
    planned: &[Object],
    pruned: &[Object],
) -> Vec<Warning> {
    let mut details = Vec::from_iter(replaces_everything(project, planned, pruned));
    for object in pruned.iter().filter(|object| matches!(object.kind, Kind::Schedule | Kind::Workflow)) {
        let Some((row, log)) = ScheduleName::parse(&object.name).ok().and_then(|name| ledger.schedule(&name)) else {
            continue;
        };

        let is_paused = row.paused.then(|| "is paused".to_owned());
        let has_runs = has_unfinished_runs(ledger, row, log).then(|| "has unfinished runs".to_owned());
        let is_named = user_of(ledger, caller, &object.name, planned, pruned).map(|user| format!("is used by {user}"));
        let is_copied = successor_of(&row.schedule, planned)
            .map(|new| format!("has copied the data that `{new}` would copy again"));
        let uses: Vec<String> = [is_paused, has_runs, is_named, is_copied].into_iter().flatten().collect();
        if !uses.is_empty() {
            let (kind, name) = (object.kind.as_str(), &object.name);
            details.push(format!(
                "would delete the {kind} `{name}`, which {}. If you renamed it, add `renamed_from: {name}` to its new \
                 definition. To delete it anyway, add --force",
                uses.join(" and ")
            ));
        }
    }
    details.into_iter().map(|detail| Warning::new("/prune", detail)).collect()
}

/// This is what a copied `relais.yaml` looks like. Two projects may well define the same queue or connection, so only work counts,
/// unless the project has none.
fn replaces_everything(project: &str, planned: &[Object], pruned: &[Object]) -> Option<String> {
    let loses_work = pruned.iter().any(|object| object.kind >= Kind::Schedule);
    let is_kept = |object: &Object| {
        object.stored_project().as_deref() == Some(project) && (object.kind >= Kind::Schedule || !loses_work)
    };
    let example = pruned.first().filter(|_| !planned.iter().any(is_kept))?;
    Some(format!(
        "would replace the entire project `{project}`, including the {} `{}`. If these files are another project, change \
         `project` in relais.yaml. If you renamed a workflow or schedule, add `renamed_from`. To replace the project anyway, \
         add --force",
        example.kind.as_str(),
        example.name
    ))
}

fn has_unfinished_runs(ledger: &Ledger, row: &ScheduleRow, log: &FiringLog) -> bool {
    let mut logged = log.open.iter().chain(log.waiting()).filter_map(|id| ledger.state_of_work(*id));
    // The log doesn't list the runs of backfills.
    let mut of_workflow = ledger.runs_for(row.schedule.name.as_str(), UnixMs(0)..=UnixMs(u64::MAX));
    logged.any(|state| !state.is_terminal()) || of_workflow.any(|(_, run)| !run.state.is_terminal())
}

/// Names a workflow that would still refer to this one afterwards.
fn user_of(ledger: &Ledger, caller: &Caller, name: &str, planned: &[Object], pruned: &[Object]) -> Option<String> {
    let is_changed = |stored: &Schedule| {
        let mut changed =
            planned.iter().chain(pruned).filter(|object| object.kind == Kind::Workflow && object.record.is_some());
        changed.any(|object| object.stored_name() == stored.name.as_str())
    };
    let refers_to_it = |new: &&Schedule| {
        new.job.fields.links().is_some_and(|links| links.all().any(|named| ledger.is_same_name(named, name)))
    };
    let staying = links::naming(ledger, name).filter(|stored| !is_changed(stored));
    let user = staying.chain(new_definitions(planned).filter(refers_to_it)).next()?;

    Some(match caller.may_use_job(&user.job) {
        true => format!("the workflow `{}`", user.name),
        false => "a workflow that the token can't access".to_owned(),
    })
}

/// Returns a new schedule with the same incremental copy. The checks of a workflow look for its twins themselves.
fn successor_of<'a>(pruned: &Schedule, planned: &'a [Object]) -> Option<&'a ScheduleName> {
    let identity_of = |schedule: &Schedule| {
        (schedule.job.kind() == JobKind::Copy).then(|| increments_identity(&schedule.job.payload)).flatten()
    };
    let identity = identity_of(pruned)?;
    let mut created = new_definitions(planned.iter().filter(|object| object.before.is_none()));
    created.find(|new| identity_of(new).as_ref() == Some(&identity)).map(|new| &new.name)
}

fn new_definitions<'a>(objects: impl IntoIterator<Item = &'a Object>) -> impl Iterator<Item = &'a Schedule> {
    objects.into_iter().filter_map(|object| match &object.record {
        Some(Record::ScheduleSet(set)) => Some(&set.schedule),
        _ => None,
    })
}
