//! Starts runs on request: one of a stored workflow, one of a definition that is only tried, or those of past times.

use super::{check, find_current};
use crate::commit::{commit, commit_or_fail, only_outcome};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::jobs::files::commit_with_files;
use crate::schema::{self, Id, Time};
use crate::{Api, audit, read, runs};
use actix_web::http::StatusCode;
use relais_core::timetable::Timetable;
use relais_protocol::fields::{Fields, field, of};
use relais_protocol::record::{Outcome, Record, Submit};
use relais_protocol::schedule::{FiringOutcome, Schedule, ScheduleName};
use relais_protocol::state::StateName;
use relais_protocol::time::UnixMs;
use relais_spec::access::Planned;
use relais_spec::json::{self, Json, Object};
use relais_workflow::{Workflow, params};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::HashSet;
use utoipa::ToSchema;

/// The most runs of one backfill. They fit into one journal entry, so a failover leaves none out.
const BACKFILL_MAX: usize = 1_000;
/// The most times that it looks at.
const TIMES_MAX: usize = 100_000;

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

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct BackfillBody {
    /// The first date, in the time zone of the workflow.
    #[schema(format = Date)]
    from: String,
    /// The last date.
    #[schema(format = Date)]
    to: String,
    /// How many of the runs go on at a time.
    #[schema(minimum = 1, maximum = 1000, default = 1)]
    parallel: Option<usize>,
    /// Also run the times that have succeeded.
    again: Option<bool>,
    /// The values of parameters. The others are those of the schedule.
    #[schema(value_type = Option<schema::Anything>)]
    params: Values,
}

/// The runs of a backfill, oldest first.
#[derive(Serialize, ToSchema)]
pub(crate) struct Backfill {
    runs: Vec<BackfillRun>,
    /// The number of times whose run has succeeded or has not ended.
    left_out: usize,
    dry_run: bool,
}

#[derive(Serialize, ToSchema)]
struct BackfillRun {
    /// `null` in a dry run.
    id: Option<Id>,
    time: Time,
}

/// Returns the times of a workflow on these dates that have passed. One without a schedule has each midnight.
fn times(schedule: &Schedule, body: &BackfillBody, now: UnixMs) -> Result<Vec<UnixMs>, Problem> {
    let bounds = |text: &str, pointer: &str| {
        let wrong = || Problem::invalid_field(pointer, "must be a date like 2026-12-31");
        UnixMs::bounds_of_date(text, &schedule.time_zone).ok_or_else(wrong)
    };
    let (from, to) = (bounds(&body.from, "/from")?.0, bounds(&body.to, "/to")?.1);
    if to < from || from > now {
        return Err(Problem::invalid_field("/from", "must be in the past, and not after `to`"));
    }
    let has_times = !schedule.cron.is_empty() || schedule.fields.every().is_some();
    let timetable =
        if has_times { Timetable::of(schedule) } else { Timetable::new("0 0 * * *", "UTC", &Fields::default()) };
    let timetable = timetable.map_err(|error| Problem::new(ProblemKind::Conflict, error.to_string()))?;
    let all = std::iter::successors(timetable.next_after(UnixMs(from.0.saturating_sub(1))), |time| {
        timetable.next_after(*time)
    });
    Ok(all.take_while(|time| *time <= to.min(now)).take(TIMES_MAX).collect())
}

/// Returns the times that need no run: it has not ended, or unless `again` is set, it has succeeded.
fn covered(api: &Api, schedule: &Schedule, again: bool) -> HashSet<UnixMs> {
    let ledger = api.backend.ledger();
    let counts = |state: StateName| !state.is_terminal() || state == StateName::Succeeded && !again;
    let runs =
        ledger.runs(None).map(|(_, run)| run).filter(|run| run.is_stored && run.workflow == schedule.name.as_str());
    // The log remembers runs that retention has deleted.
    let firings = ledger.schedule(&schedule.name).into_iter().flat_map(|(_, log)| &log.firings);
    let logged = firings.filter(|firing| {
        matches!(firing.outcome, FiringOutcome::Job(_)) && firing.fields.ended().is_some_and(|end| counts(end.state))
    });
    let logged = logged.map(|firing| firing.fields.time().copied().unwrap_or(firing.scheduled_at));
    runs.filter(|run| counts(run.state)).map(|run| run.time).chain(logged).collect()
}

/// `POST /v1/workflows/{name}:backfill`. Each run waits for an earlier one, so that only `parallel` of them go on at a time.
pub(crate) async fn backfill(api: &Api, request: &Request) -> HandlerResult {
    let (body, dry_run) = (json::read::<BackfillBody>(&request.body)?, request.query.boolean("dry_run")?);
    let parallel = Some(body.parallel.unwrap_or(1)).filter(|count| (1..=BACKFILL_MAX).contains(count));
    let parallel = parallel.ok_or_else(|| Problem::invalid_field("/parallel", "must be from 1 to 1000"))?;
    let schedule = find_current(api, request).await?.schedule;
    let (mut times, covered) =
        (times(&schedule, &body, api.backend.now())?, covered(api, &schedule, body.again == Some(true)));
    let all = times.len();
    times.retain(|time| !covered.contains(time));
    if times.len() > BACKFILL_MAX || all == TIMES_MAX {
        return Err(Problem::invalid_field(
            "/to",
            format!("makes more than {BACKFILL_MAX} runs; backfill fewer dates at a time"),
        ));
    }
    let of_schedule = params::stored(&schedule.job);
    let given = Json::map(of_schedule.members().chain(body.params.iter().flat_map(|given| given.0.members())));
    let (shared, _) = fields(&*runs::definition(api, &schedule.job)?, Some(Object(given)), None)?;
    let mut ids: Vec<_> = times.iter().map(|_| api.backend.new_job_id()).collect();
    ids.sort_unstable();
    let record = |(at, time): (usize, &UnixMs)| {
        let after = at.checked_sub(parallel).map(|before| ids[before]);
        let fields = shared.clone().with(field::Time(*time)).with(field::Backfill(after));
        Record::ScheduleTriggered { name: schedule.name.clone(), job: ids[at], by: request.caller.name.clone(), fields }
    };
    if dry_run || times.is_empty() {
        audit::nothing_changed();
    } else {
        commit_or_fail(api, times.iter().enumerate().map(record).collect()).await?;
    }
    let runs =
        ids.iter().zip(&times).map(|(id, time)| BackfillRun { id: (!dry_run).then_some(Id(*id)), time: Time(*time) });
    Response::json_with_status(StatusCode::OK, &Backfill { runs: runs.collect(), left_out: all - times.len(), dry_run })
}
