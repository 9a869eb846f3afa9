//! Starts runs on request: one of a stored workflow, or one of a definition that is only tried.

use super::{check, find_current, links};
use crate::commit::{commit, only_outcome};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::HandlerResult;
use crate::jobs::files::commit_with_files;
use crate::schema;
use crate::{Api, read, runs};
use relais_protocol::fields::{Fields, field, of};
use relais_protocol::record::{Outcome, Record, Submit};
use relais_protocol::schedule::ScheduleName;
use relais_protocol::time::UnixMs;
use relais_spec::access::Planned;
use relais_spec::json::{self, Json, Object};
use relais_workflow::{Workflow, params};
use serde::Deserialize;
use serde_json::value::RawValue;
use utoipa::ToSchema;

type Values = Option<Object<Json>>;

#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct RunBody {
    /// The values of parameters. The others have their defaults.
    #[schema(value_type = Option<schema::Anything>)]
    params: Values,
    /// The time for which it runs; by default now.
    #[schema(value_type = Option<schema::Time>)]
    time: Option<String>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct TryBody {
    #[schema(value_type = schema::WorkflowSpec)]
    definition: Box<RawValue>,
    #[schema(value_type = Option<schema::Anything>)]
    params: Values,
    #[schema(value_type = Option<schema::Time>)]
    time: Option<String>,
}

/// Returns the fields of a run with these values, and the hash of the request.
fn fields(workflow: &Workflow, given: Values, time: Option<&str>) -> Result<(Fields<of::Trigger>, u64), Problem> {
    let given = given.map_or_else(|| Json::map::<&str>([]), |given| given.0);
    let values = params::resolve(&workflow.params, &given).map_err(Problem::invalid_fields)?;
    let time = time.map(UnixMs::parse_rfc3339).transpose().map_err(|why| Problem::invalid_field("/time", why))?;
    let request = format!("{} {time:?} {given}", workflow.name);
    let hash = relais_spec::job::hash(request.as_bytes()).0.first_chunk().copied().unwrap_or_default();

    let fields = Fields::of(field::Params(values.to_string())).with_optional(time.map(field::Time));
    Ok((fields, u64::from_le_bytes(hash)))
}

/// Commits the start of a run of a stored workflow.
pub(super) async fn trigger(
    api: &Api,
    request: &Request,
    workflow: &Workflow,
    body: RunBody,
    by: String,
    key: Option<String>,
) -> Result<(Outcome, relais_protocol::ids::Index), Problem> {
    let (fields, hash) = fields(workflow, body.params, body.time.as_deref())?;
    let fields = fields.with_optional(key.map(|key| field::Key((key, hash))));
    let name = ScheduleName::parse(&workflow.name).map_err(|why| Problem::new(ProblemKind::Conflict, why))?;
    let job = request.job_id(api);
    let (mut outcome, index) = commit(api, Record::ScheduleTriggered { name, job, by, fields }).await?;
    // The record may have been sent twice.
    if let Outcome::Submitted { id, deduplicated, .. } = &mut outcome {
        *deduplicated &= *id != job;
    }
    Ok((outcome, index))
}

impl RunBody {
    pub(super) fn of(params: Json) -> Self {
        Self { params: Some(Object(params)), time: None }
    }
}

/// `POST /v1/workflows/{name}:run`.
pub(crate) async fn run(api: &Api, request: &Request) -> HandlerResult {
    let (body, wait) = (json::read_optional::<RunBody>(&request.body)?, request.query.wait()?);
    let workflow = runs::definition(api, &find_current(api, request).await?.schedule.job)?;
    let started = trigger(api, request, &workflow, body, request.caller.name.clone(), request.key.clone()).await?;
    runs::started(api, started, wait).await
}

/// `POST /v1/runs`: runs a definition without storing it. Its `on` and `alert` have no effect.
pub(crate) async fn try_out(api: &Api, request: &Request) -> HandlerResult {
    let (body, wait) = (json::read::<TryBody>(&request.body)?, request.query.wait()?);
    read::refresh(api, false).await.require_current()?;
    let checked = check(api, &request.caller, body.definition.get().as_bytes(), None, &Planned::new());
    let workflow = checked.map_err(|problem| problem.with_pointer_prefix("/definition"))?;
    let new = links::NewDefinition { definition: &workflow.definition, pointer: "/definition".to_owned() };
    links::check(api, &request.caller, &[new], &[])?;

    let (fields, body_hash) = fields(&workflow.definition, body.params, body.time.as_deref())?;
    let mut spec = workflow.schedule.job.clone();
    spec.set_tried(&fields, api.backend.now());
    spec.options.get_or_insert_default().idempotency_key.clone_from(&request.key);
    let version = workflow
        .schedule
        .definition()
        .version()
        .and_then(|version| version.sha256.0.first_chunk().copied())
        .unwrap_or_default();
    let body_hash = body_hash ^ u64::from_le_bytes(version);
    let submit = Submit { id: request.job_id(api), spec, body_hash, submitted_by: request.caller.name.clone() };
    let committed = commit_with_files(api, vec![Record::Submit(Box::new(submit))], &workflow.files).await?;
    runs::started(api, only_outcome(committed)?, wait).await
}
