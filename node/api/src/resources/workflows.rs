//! Workflows: showing, setting, pausing and deleting. [`start`] and [`hooks`] start their runs.
//!
//! A workflow is stored as a schedule, so the two share their names.

pub(crate) mod backfill;
pub(crate) mod hooks;
pub(crate) mod links;
pub(crate) mod reloads;
pub(crate) mod start;
pub(crate) mod trial;
pub(crate) mod view;

use crate::commit::check_feature;
use crate::commit::{commit_and_wait, only_outcome, wait_until_applied};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::{Caller, Request};
use crate::http::response::{HandlerResult, Response};
use crate::resources::jobs::advice::Reviewer;
use crate::resources::jobs::files::commit_with_files;
use crate::resources::renames;
use crate::resources::schedules::view::{RUNS_SHOWN, Snapshot, warnings_of};
use crate::{Api, queue_access, read};
use actix_web::http::StatusCode;
use actix_web::http::header::LOCATION;
use relais_protocol::access::document::DocumentKind;
use relais_protocol::fields::field;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::record::Record;
use relais_protocol::schedules::schedule::{DefinitionKind, Schedule, ScheduleName, ScheduleRow, ScheduleSet};
use relais_protocol::workflows::watch::Watch;
use relais_spec::access::{Access, Planned};
use relais_spec::json::{self, EmptyBody};
use relais_spec::spelling::nearest;
use relais_spec::{Warning, default_queue};
use relais_workflow::files::store;
use relais_workflow::{ValidWorkflow, Workflow, check_scan, cursors, possible_jobs};
use view::{WorkflowPage, WorkflowView};

/// Returns a stored workflow that the caller may use. The ledger should be current.
pub(crate) fn find(api: &Api, caller: &Caller, name: &str) -> Result<ScheduleRow, Problem> {
    let ledger = api.backend.ledger();
    let is_workflow = |row: &&ScheduleRow| row.schedule.kind() == DefinitionKind::Workflow;
    let found = ScheduleName::parse(name).ok().and_then(|name| Some(ledger.schedule(&name)?.0));
    let Some(row) = found.filter(is_workflow) else {
        let all = ledger.schedules().map(|(row, _)| row).filter(is_workflow);
        let names = all.filter(|row| caller.may_use_job(&row.schedule.job)).map(|row| row.schedule.name.as_str());
        let advice = nearest(name, names).map_or_else(
            || "GET /v1/workflows lists all workflows".to_owned(),
            |near| format!("did you mean `{near}`?"),
        );
        return Err(Problem::new(ProblemKind::NotFound, format!("there is no workflow `{name}`; {advice}")));
    };
    queue_access::check_run(caller, &row.schedule.job).map(|()| row.clone())
}

/// Like [`find`], after the ledger has caught up.
async fn find_current(api: &Api, request: &Request) -> Result<ScheduleRow, Problem> {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    find(api, &request.caller, &request.object)
        .map_err(|problem| if problem.status() == 404 { freshness.not_found(problem) } else { problem })
}

/// `GET /v1/workflows`.
pub(crate) async fn list(api: &Api, request: &Request) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let (backend, caller) = (api.backend.clone(), request.caller.clone());
    let uses = api.uses.clone();
    let page = move || {
        let is_listed =
            |schedule: &Schedule| schedule.kind() == DefinitionKind::Workflow && caller.may_use_job(&schedule.job);
        let names: Vec<ScheduleName> = backend
            .ledger()
            .schedules()
            .filter(|(row, _)| is_listed(&row.schedule))
            .map(|(_, log)| log.name.clone())
            .collect();
        let workflows =
            names.iter().filter_map(|name| Some(WorkflowView::read(&*backend, &uses, &caller, name)?.without_steps()));
        Response::json(&WorkflowPage { workflows: workflows.collect() })
    };
    Ok(read::large_response(api, page).await?.with_staleness(freshness.stale_ms))
}

/// `GET /v1/workflows/{name}`.
pub(crate) async fn one(api: &Api, request: &Request) -> HandlerResult {
    let name = find_current(api, request).await?.schedule.name;
    result(api, &request.caller, &name, StatusCode::OK, None)
}

/// The other changes that the request with a workflow makes.
#[derive(Clone, Copy, Default)]
pub(crate) struct Deploy<'a> {
    /// The name under which the workflow is stored, if the request renames it.
    pub(crate) renamed_from: Option<&'a str>,
    /// The workflows that the request deletes.
    pub(crate) pruned: &'a [String],
}

/// Reads a definition, and checks its steps like submits. `planned` has the documents that are set with it.
pub(crate) fn check(
    api: &Api,
    caller: &Caller,
    text: &[u8],
    name: Option<&str>,
    planned: &Planned,
    deploy: Deploy<'_>,
) -> Result<ValidWorkflow, Problem> {
    let mut workflow = relais_workflow::check(text, name)?;
    let stored_name = deploy.renamed_from.unwrap_or(&workflow.definition.name).to_owned();
    // The list of seen files is stored under this name.
    if let Some(watch) = workflow.schedule.definition().watch().cloned() {
        let first_name = api.backend.ledger().first_name(&stored_name).to_owned();
        workflow.schedule.set_watch(Watch { workflow: first_name, ..watch });
    }

    let mut warnings: Vec<Warning> = Vec::new();
    links::authorize(&api.backend.ledger(), caller, &workflow.definition, &stored_name, &mut workflow.schedule.job)?;
    let mut problems = Vec::new();
    for (step, job) in workflow.definition.steps.iter().flat_map(|step| possible_jobs(step).map(move |job| (step, job)))
    {
        let authorized = job.and_then(|mut valid| {
            Access { ledger: &api.backend.ledger(), hints: caller.hints(), planned }
                .check(&mut valid.spec)
                .map(|()| valid)
        });
        let mut valid = match authorized {
            Ok(valid) => valid,
            Err(error) => {
                problems.push(step.locate(error).into());
                continue;
            }
        };
        let has_worker = step.kind().needs_worker();
        let check = if has_worker { queue_access::check_spec } else { queue_access::check_queues };
        let allowed =
            queue_access::check_sql(api, caller, &valid.spec, planned).and_then(|()| check(api, caller, &valid.spec));
        problems.extend(allowed.err().map(|problem| problem.with_pointer_prefix(&format!("/steps/{}", step.name))));
        // No node offers the kind of an approval or a wait.
        if has_worker {
            Reviewer::new(api, caller).review(&valid.spec, &mut valid.warnings);
        }
        valid.warnings.iter_mut().for_each(|warning| warning.pointer = step.pointer(&warning.pointer));
        warnings.extend(valid.warnings);
    }
    let (schedule, ledger) = (&workflow.schedule, api.backend.ledger());
    let access = Access { ledger: &ledger, hints: caller.hints(), planned };
    let of_alert = schedule.fields.alert().map(|rule| access.check_alert(rule, &schedule.job.queue));
    let secret = workflow.definition.hook.as_ref().map(|hook| DocumentKind::Secret.named(&hook.secret));
    let of_hook = secret.map(|id| access.find(&schedule.job.queue, &id, "/on/webhook/secret").map(drop));
    let of_files = schedule.definition().watch().map(|watch| check_scan(watch, |scan| access.check(scan)));
    problems.extend([of_alert, of_hook, of_files].into_iter().filter_map(|checked| Some(checked?.err()?.into())));
    problems.extend(store::check_store(&access, &workflow.definition).err().map(Problem::from));
    let mut hazards = reloads::errors(&ledger, caller, &workflow, planned);
    drop(ledger);
    let source = || api.backend.ledger();
    let names = (stored_name.as_str(), deploy.pruned);
    match cursors::review_change(&source, &api.versions, &workflow.definition, names, |job| caller.may_use_job(job)) {
        Ok(advice) => warnings.extend(advice),
        Err(errors) => hazards.extend(errors),
    }
    problems.extend((!hazards.is_empty()).then(|| Problem::invalid_fields(hazards)));
    if let Some((feature, pointer)) = workflow.definition.newer_field() {
        problems.extend(check_feature(api, Some(feature), &pointer).err());
    }
    Problem::first_or_all(problems)?;
    queue_access::check_run(caller, &schedule.job)?;
    if schedule.definition().watch().is_some() {
        queue_access::check_kind(caller, JobKind::Copy.name(), schedule.job.queue.as_str(), || "/on/files".to_owned())?;
    }
    warnings.extend(warnings_of(schedule, api.backend.now()).into_iter().map(|warning| warning.under("/on/schedule")));
    let unheard = schedule.fields.alert().filter(|rule| rule.to.is_none());
    warnings.extend(unheard.and_then(|rule| Reviewer::new(api, caller).unheard_alert(Some(rule), &schedule.job)));
    workflow.warnings.extend(warnings);
    workflow.warnings.sort_by(|one, other| (&one.pointer, &one.detail).cmp(&(&other.pointer, &other.detail)));
    workflow.warnings.dedup_by(|one, other| (&one.pointer, &one.detail) == (&other.pointer, &other.detail));
    Ok(workflow)
}

/// Returns the stored workflow that a new one replaces.
pub(crate) fn replaced(api: &Api, caller: &Caller, name: &ScheduleName) -> Result<Option<Schedule>, Problem> {
    let Some(before) = api.backend.ledger().schedule(name).map(|(row, _)| row.schedule.clone()) else {
        return links::check_new_name(&api.backend.ledger(), caller, name.as_str()).map(|()| None);
    };
    if !caller.may_use_job(&before.job) {
        return Err(queue_access::name_is_taken(name.as_str()).at("/workflow"));
    }
    renames::check_is_current(name.as_str(), &before).map_err(|problem| problem.at("/workflow"))?;
    if before.kind() != DefinitionKind::Workflow {
        let detail = format!("a {} named `{name}` already exists; delete it, or choose another name", before.kind());
        return Err(Problem::of_field(ProblemKind::Conflict, "/workflow", detail));
    }
    Ok(Some(before))
}

/// `PUT /v1/workflows/{name}`.
pub(crate) async fn set(api: &Api, request: &Request) -> HandlerResult {
    read::refresh(api, false).await.require_current()?;
    let body = view::without_read_only(&request.body);
    let body = request.caller.with_default_queue(&body, default_queue::in_workflow);
    let mut workflow = check(api, &request.caller, &body, Some(&request.object), &Planned::new(), Deploy::default())?;
    let name = workflow.schedule.name.clone();
    let before = replaced(api, &request.caller, &name)?;
    let new = links::NewDefinition { definition: &workflow.definition, pointer: String::new() };
    workflow.warnings.extend(links::check(api, &request.caller, &[new], &[], &[])?);

    workflow
        .schedule
        .fields
        .extend(before.as_ref().and_then(|before| before.fields.project().cloned()).map(field::Project));
    let record = Record::ScheduleSet(Box::new(ScheduleSet { schedule: workflow.schedule.clone(), paused: None }));
    let (_, index) = commit_with_files(api, vec![record], &workflow.files).await.and_then(only_outcome)?;
    wait_until_applied(api, index).await;
    let status = if before.is_some() { StatusCode::OK } else { StatusCode::CREATED };
    Ok(result(api, &request.caller, &name, status, Some(workflow))?
        .with_header(LOCATION, &format!("/v1/workflows/{name}")))
}

/// `DELETE /v1/workflows/{name}`. Its runs are kept. Those that have begun go on, and the others are cancelled.
pub(crate) async fn remove(api: &Api, request: &Request) -> HandlerResult {
    let stored = find_current(api, request).await?.schedule;
    renames::check_is_current(&request.object, &stored)?;
    commit_and_wait(api, Record::ScheduleRemoved(stored.name)).await?;
    Ok(Response::no_content())
}

/// `POST /v1/workflows/{name}:pause` and `:resume`.
pub(crate) async fn pause(api: &Api, request: &Request, on: bool) -> HandlerResult {
    let _: EmptyBody = json::read_optional(&request.body)?;
    let name = find_current(api, request).await?.schedule.name;
    commit_and_wait(api, Record::SchedulePaused { name: name.clone(), on }).await?;
    result(api, &request.caller, &name, StatusCode::OK, None)
}

/// If this node has not applied a change yet, the response has only the name.
fn result(
    api: &Api,
    caller: &Caller,
    name: &ScheduleName,
    status: StatusCode,
    checked: Option<ValidWorkflow>,
) -> HandlerResult {
    match WorkflowView::read(&*api.backend, &api.uses, caller, name).map(|view| view.with_awaited(api, caller, name)) {
        Some(view) => Response::json_with_status(status, &view.with_warnings(checked.map(|checked| checked.warnings))),
        None => Response::json_with_status(status, &serde_json::json!({ "workflow": name.as_str() })),
    }
}

/// Copies what the ledger knows of a workflow, and its stored text.
fn snapshot(ledger: &relais_core::ledger::Ledger, name: &ScheduleName) -> Option<(Snapshot, Vec<u8>)> {
    let text = Workflow::stored_text(ledger, ledger.schedule(name)?.0.schedule.definition().version()?)?;
    Some((Snapshot::of(ledger, name, RUNS_SHOWN)?, text))
}
