//! Starts the run of a stored workflow on request.

use super::find_current;
use crate::commit::commit;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::HandlerResult;
use crate::schema;
use crate::{Api, resources::runs};
use relais_core::timetable::Timetable;
use relais_protocol::fields::{Fields, field, of};
use relais_protocol::record::{Outcome, Record};
use relais_protocol::schedules::schedule::{Schedule, ScheduleName};
use relais_protocol::time::UnixMs;
use relais_spec::json::{self, Json, Object};
use relais_workflow::Workflow;
use relais_workflow::definition::params;
use serde::Deserialize;
use utoipa::ToSchema;

type Values = Option<Object<Json>>;

#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct RunBody {
    /// Parameter values. Omitted parameters use their defaults.
    #[schema(value_type = Option<schema::Anything>)]
    params: Values,
    /// The scheduled time to use for the run. Defaults to now. A date such as `2026-12-31` means that day's first
    /// scheduled time in the workflow's time zone, or the start of the day if it has none.
    time: Option<String>,
}

/// Returns the fields of a run with these values, and the hash of the request.
pub(super) fn fields(
    api: &Api,
    workflow: &Workflow,
    given: Values,
    time: Option<&str>,
) -> Result<(Fields<of::Trigger>, u64), Problem> {
    let given = given.map_or_else(|| Json::map::<&str>([]), |given| given.0);
    let values = params::resolve(&workflow.params, &given).map_err(Problem::invalid_fields)?;
    let time = time.map(UnixMs::parse_rfc3339).transpose().map_err(|why| Problem::invalid_field("/time", why))?;
    let request = format!("{} {time:?} {given}", api.backend.ledger().first_name(&workflow.name));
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
    let (fields, hash) = fields(api, workflow, body.params, body.time.as_deref())?;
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

/// Returns the time that a date stands for, so that a run for that date counts as the day's scheduled run.
fn time_on(date: &str, schedule: &Schedule) -> Option<UnixMs> {
    let (start, end) = UnixMs::bounds_of_date(date, &schedule.time_zone)?;
    let first = Timetable::of(schedule).ok().and_then(|times| times.next_after(UnixMs(start.0.saturating_sub(1))));
    Some(first.filter(|time| *time <= end).unwrap_or(start))
}

/// `POST /v1/workflows/{name}:run`.
pub(crate) async fn run(api: &Api, request: &Request) -> HandlerResult {
    let (mut body, wait) = (json::read_optional::<RunBody>(&request.body)?, request.query.wait()?);
    let schedule = find_current(api, request).await?.schedule;
    let workflow = runs::definition(api, &schedule.job)?;
    if let Some(time) = body.time.as_deref().and_then(|date| time_on(date, &schedule)) {
        body.time = Some(time.rfc3339());
    }
    let started = trigger(api, request, &workflow, body, request.caller.name.clone(), request.key.clone()).await?;
    runs::started(api, started, wait).await
}
