//! The source of a version: its definition as it is stored. A version is stored while its workflow or a run has it.

use super::redaction::shown_to;
use super::{conflict, find};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::{Caller, Request};
use crate::http::response::{HandlerResult, Response};
use crate::{Api, read, schema};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::schedules::schedule::ScheduleName;
use relais_workflow::Workflow;
use serde::Serialize;
use serde_json::value::RawValue;
use utoipa::ToSchema;

/// A version of a workflow.
#[derive(Serialize, ToSchema)]
pub(crate) struct WorkflowSource {
    workflow: String,
    version: String,
    /// The definition, in the same format as a `WorkflowSpec`. Files are listed by path and hash. Without the `submit`
    /// role, the values of `env` and `headers` are left out.
    #[schema(value_type = schema::Anything)]
    definition: Box<RawValue>,
}

fn respond(api: &Api, caller: &Caller, spec: &JobSpec) -> HandlerResult {
    let version = spec.role().workflow_run().ok_or_else(|| conflict("this is not a workflow"))?.version;
    let text = Workflow::stored_text(&api.backend.ledger(), version);
    let shown = text.and_then(|text| String::from_utf8(text).ok()).map(|text| shown_to(caller, spec, text));
    let definition = shown.and_then(|text| RawValue::from_string(text).ok());
    let definition = definition.ok_or_else(|| conflict("this version's definition is no longer stored"))?;
    Response::json(&WorkflowSource { workflow: version.workflow.clone(), version: version.name(), definition })
}

/// `GET /v1/runs/{id}/source`.
pub(crate) async fn of_run(api: &Api, request: &Request) -> HandlerResult {
    let run = find(api, request).await?;
    respond(api, &request.caller, &run.spec)
}

/// `GET /v1/workflows/{name}/source`.
pub(crate) async fn of_workflow(api: &Api, request: &Request) -> HandlerResult {
    let wanted = request.query.one("version")?.map(str::to_owned);
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let name = request.object.clone();
    let missing = match &wanted {
        Some(version) => {
            format!(
                "the workflow `{name}` has no stored version `{version}`; an old version is only kept while a stored run uses it"
            )
        }
        None => format!("there is no workflow `{name}`; GET /v1/workflows lists all workflows"),
    };

    let backend = api.backend.clone();
    let caller = request.caller.clone();
    let search = move || {
        let version_in = |spec: &JobSpec| {
            let version = spec.role().workflow_run()?.version;
            let is_wanted = wanted.as_ref().is_none_or(|wanted| *wanted == version.name());
            (is_wanted && caller.may_use_job(spec)).then(|| spec.clone())
        };

        let key = ScheduleName::parse(&name).ok()?;
        let newest = backend.ledger().schedule(&key).and_then(|(row, _)| version_in(&row.schedule.job));
        if newest.is_some() || wanted.is_none() {
            return newest;
        }

        let runs: Vec<JobId> =
            backend.ledger().runs(None).filter(|(_, run)| run.workflow == name).map(|(id, _)| id).collect();
        runs.into_iter().find_map(|id| version_in(&backend.ledger().job(id)?.spec))
    };

    let version = read::in_turn(api, search).await?;
    respond(
        api,
        &request.caller,
        &version.ok_or_else(|| freshness.not_found(Problem::new(ProblemKind::NotFound, missing)))?,
    )
}
