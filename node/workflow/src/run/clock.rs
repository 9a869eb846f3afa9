//! The time of a run, with all that its expressions know about it. Children and the runs of followers inherit it.

use crate::definition::Workflow;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::role::WorkflowRun;
use relais_protocol::time::UnixMs;
use relais_spec::json::Json;
use serde_json::json;

pub(crate) fn time(run: &Job) -> UnixMs {
    run.role().workflow_run().and_then(WorkflowRun::time).unwrap_or(run.created_at)
}

pub(crate) fn time_zone(run: &Job, workflow: &Workflow) -> String {
    if let Some(inherited) = run.spec.fields.trial().and_then(|trial| trial.time_zone.clone()) {
        return inherited;
    }

    match run.role().scheduled() {
        Some(inherited) if run.spec.fields.started_by().is_some() => inherited.time_zone.clone(),
        _ => workflow.times.time_zone(),
    }
}

pub(crate) fn previous_time(run: &Job, workflow: &Workflow) -> Option<UnixMs> {
    let inherited = run.spec.fields.started_by().and_then(|origin| origin.previous_time);
    let of_trial = run.spec.fields.trial().and_then(|trial| trial.previous_time);
    inherited.or(of_trial).or_else(|| workflow.times.last_before(time(run)))
}

pub(crate) fn is_backfill(run: &Job) -> bool {
    run.role().workflow_run().is_some_and(WorkflowRun::is_backfill)
}

/// Returns the value of the name `run`. Finding the previous time takes a search, so callers that don't read it leave it out.
pub(crate) fn fields(run: &Job, workflow: &Workflow, has_previous_time: bool) -> Json {
    let (time, time_zone) = (time(run), time_zone(run, workflow));
    let previous_time = if has_previous_time { previous_time(run, workflow) } else { None };
    Json::of(&json!({
        "id": run.id.to_string(),
        "workflow": workflow.name,
        "time": time.rfc3339(),
        "time_zone": time_zone,
        "date": time.in_zone(&time_zone).date().to_string(),
        "previous_time": previous_time.map(|time| time.rfc3339()),
        "last_success_time": run.spec.fields.last_success_time().map(|time| time.rfc3339()),
    }))
}
