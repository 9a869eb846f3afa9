//! `POST /v1/workflows/{name}:backfill`: starts the runs of past times.
//!
//! It leaves out the [work](Work) that is done or under way. If another request starts some of that work before the commit,
//! the ledger refuses the plan, and the node makes a new one.

use super::find_current;
use crate::commit::commit_guarded;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::resources::runs::work::{Work, timetable_of};
use crate::schema::{self, Id, Time};
use crate::{Api, audit, premises, read, resources::runs};
use relais_core::timetable::Timetable;
use relais_protocol::access::guard::{Premise, SeenRuns};
use relais_protocol::fields::{Fields, field};
use relais_protocol::ids::JobId;
use relais_protocol::record::{Outcome, Record, Refusal};
use relais_protocol::time::UnixMs;
use relais_spec::json::{self, Json, Object};
use relais_workflow::cursors;
use relais_workflow::definition::params;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The most runs of one backfill. They fit into one journal entry, so a failover leaves none out.
const BACKFILL_MAX: usize = 1_000;
/// The most times that it looks at.
const TIMES_MAX: usize = 100_000;
/// The most plans for one request. Each backfill of the same dates at another node can outdate one.
const PLANS_MAX: usize = 20;

/// A node plans one backfill at a time, so that its own requests don't outdate each other's plans.
static PLANNING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct BackfillBody {
    /// The first date, in the workflow's time zone. An RFC 3339 timestamp is also accepted.
    #[schema(format = Date)]
    from: String,
    /// The last date, or a timestamp.
    #[schema(format = Date)]
    to: String,
    /// How many runs can be active at the same time.
    #[schema(minimum = 1, maximum = 1000, default = 1)]
    parallel: Option<usize>,
    /// Also rerun scheduled times that already succeeded.
    again: Option<bool>,
    /// Parameter values. Omitted parameters use the schedule's values.
    #[schema(value_type = Option<schema::Anything>)]
    params: Option<Object<Json>>,
}

/// The runs of a backfill, oldest first.
#[derive(Serialize, ToSchema)]
pub(crate) struct Backfill {
    runs: Vec<BackfillRun>,
    /// The number of scheduled times that were skipped because they already have a successful or active run.
    left_out: usize,
    dry_run: bool,
    /// Warnings about earlier work that the backfill can't redo. Omitted if there are none.
    #[schema(required = false)]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

#[derive(Serialize, ToSchema)]
struct BackfillRun {
    /// The run's id, or `null` in a dry run.
    id: Option<Id>,
    time: Time,
}

fn too_many() -> Problem {
    Problem::invalid_field("/to", format!("would create more than {BACKFILL_MAX} runs; backfill fewer dates at a time"))
}

/// Returns the times on the dates of a request that have passed.
fn past_times(timetable: &Timetable, zone: &str, body: &BackfillBody, now: UnixMs) -> Result<Vec<UnixMs>, Problem> {
    let bounds = |text: &str, pointer: &str| {
        let exact = || UnixMs::parse_rfc3339(text).ok().map(|time| (time, time));
        let expected = "must be a date like 2026-12-31, or a time like 2026-12-31T06:00:00Z";
        UnixMs::bounds_of_date(text, zone).or_else(exact).ok_or_else(|| Problem::invalid_field(pointer, expected))
    };
    let (from, _) = bounds(&body.from, "/from")?;
    let (_, to) = bounds(&body.to, "/to")?;
    if to < from || from > now {
        return Err(Problem::invalid_field("/from", "must be in the past, and not after `to`"));
    }

    let first = timetable.next_after(UnixMs(from.0.saturating_sub(1)));
    let all = std::iter::successors(first, |time| timetable.next_after(*time));
    let times: Vec<UnixMs> = all.take_while(|time| *time <= to.min(now)).take(TIMES_MAX).collect();
    if times.len() == TIMES_MAX { Err(too_many()) } else { Ok(times) }
}

pub(crate) async fn start(api: &Api, request: &Request) -> HandlerResult {
    let body = json::read::<BackfillBody>(&request.body)?;
    // The guard sees only runs from the first to the last time. The plan must also know a manual run later on the last day.
    if !request.query.boolean("dry_run")? {
        read::refresh(api, false).await.require_current()?;
    }

    let _turn = PLANNING.lock().await;
    for _ in 0..PLANS_MAX {
        if let Some(backfill) = try_start(api, request, &body).await? {
            return Response::json(&backfill);
        }
    }
    Err(Refusal::PremiseChanged.into())
}

/// Plans the runs and commits them. Returns `None` if the plan was outdated, so that it has started nothing.
///
/// Each run waits for an earlier one, so that only `parallel` of them go on at a time.
async fn try_start(api: &Api, request: &Request, body: &BackfillBody) -> Result<Option<Backfill>, Problem> {
    let dry_run = request.query.boolean("dry_run")?;
    let parallel = body.parallel.unwrap_or(1);
    if !(1..=BACKFILL_MAX).contains(&parallel) {
        return Err(Problem::invalid_field("/parallel", "must be from 1 to 1000"));
    }

    let schedule = find_current(api, request).await?.schedule;
    let workflow = runs::definition(api, &schedule.job)?;
    let of_schedule = params::stored(&schedule.job);
    let given = Json::map(of_schedule.members().chain(body.params.iter().flat_map(|given| given.0.members())));
    let params = params::resolve(&workflow.params, &given).map_err(Problem::invalid_fields)?;

    let repeat = if body.again == Some(true) { cursors::check_repeat(&workflow) } else { Ok(None) };
    let warnings = Vec::from_iter(repeat.map_err(|why| Problem::of_field(ProblemKind::Conflict, "/again", why))?);

    let timetable = timetable_of(&schedule)?;
    let all = past_times(&timetable, &schedule.time_zone, body, api.backend.now())?;
    let (Some(first), Some(last)) = (all.first(), all.last()) else {
        audit::nothing_changed();
        return Ok(Some(Backfill { runs: Vec::new(), left_out: 0, dry_run, warnings }));
    };

    // Before the plan, so that a run which the plan misses is missing here, too.
    let seen = api.backend.ledger().seen_runs(schedule.name.as_str(), *first..=*last, Vec::new());
    let work =
        Work { schedule: &schedule, workflow: &workflow, params: &params, repeats_successes: body.again == Some(true) };
    let times = work.missing(api, &timetable, &all);
    if times.len() > BACKFILL_MAX {
        return Err(too_many());
    }

    let mut ids: Vec<JobId> = times.iter().map(|_| api.backend.new_job_id()).collect();
    ids.sort_unstable();
    let record = |(at, time): (usize, &UnixMs)| {
        let after = at.checked_sub(parallel).map(|before| ids[before]);
        let fields =
            Fields::of(field::Params(params.to_string())).with(field::Time(*time)).with(field::Backfill(after));
        Record::ScheduleTriggered { name: schedule.name.clone(), job: ids[at], by: request.caller.name.clone(), fields }
    };
    if dry_run || times.is_empty() {
        audit::nothing_changed();
    } else {
        let records = times.iter().enumerate().map(record).collect();
        if !commit_plan(api, SeenRuns { own: ids.clone(), ..seen }, records).await? {
            return Ok(None);
        }
    }

    let runs =
        ids.iter().zip(&times).map(|(id, time)| BackfillRun { id: (!dry_run).then_some(Id(*id)), time: Time(*time) });
    Ok(Some(Backfill { runs: runs.collect(), left_out: all.len() - times.len(), dry_run, warnings }))
}

/// Returns `false` if the whole plan was outdated.
async fn commit_plan(api: &Api, seen: SeenRuns, records: Vec<Record>) -> Result<bool, Problem> {
    let same_runs = vec![Premise::SameRuns(Box::new(seen))];
    let outcomes = premises::with(same_runs, commit_guarded(api, records)).await?.outcomes.each;
    if outcomes.iter().all(|outcome| *outcome == Outcome::Refused(Refusal::PremiseChanged)) {
        return Ok(false);
    }

    for outcome in outcomes {
        if let Outcome::Refused(refusal) = outcome {
            return Err(refusal.into());
        }
    }
    Ok(true)
}
