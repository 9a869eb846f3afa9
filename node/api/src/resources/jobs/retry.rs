//! Retries: parents before their children, and with the jobs that were cancelled because a parent had not succeeded.

use super::{each_match, resolve};
use crate::commit::{changes_despite_refusal, commit_all, only_outcome, wait_until_applied};
use crate::http::problem::Problem;
use crate::http::request::{Caller, Request};
use crate::http::response::{HandlerResult, Response};
use crate::resources::jobs::view::JobView;
use crate::{Api, read};
use relais_core::ledger::{JobFilter, Ledger};
use relais_protocol::cluster::history::Stamp;
use relais_protocol::fields::{Fields, field};
use relais_protocol::ids::{Index, JobId};
use relais_protocol::jobs::group::GroupId;
use relais_protocol::jobs::job::{ErrorKind, Job, JobPosition};
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::spec::{JobSpec, Origin};
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::{Outcome, Record};
use relais_protocol::schedules::schedule::ScheduleName;
use relais_protocol::time::UnixMs;
use relais_spec::Warning;
use relais_spec::json;
use relais_workflow::run::rounds::MAY_REPEAT_WORK;
use serde::Deserialize;
use std::collections::{BTreeSet, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use utoipa::ToSchema;

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct RetryBody {
    /// Discard the job's checkpoint and start from the beginning.
    pub(super) from_start: Option<bool>,
}

impl RetryBody {
    /// Reads a body, and returns the function that makes the record for a job.
    pub(crate) fn read(body: &[u8]) -> Result<fn(JobId) -> Record, Problem> {
        Ok(json::read_optional::<Self>(body)?.record())
    }

    pub(super) fn record(&self) -> fn(JobId) -> Record {
        if self.from_start != Some(true) {
            return Record::retry;
        }
        |job| Record::Retry { job, fields: Fields::of(field::FromStart(())) }
    }
}

/// A job that may be retried.
pub(crate) struct Candidate {
    pub(crate) id: JobId,
    /// Whether the request has named it. Otherwise it depends on one that it has named.
    pub(crate) is_selected: bool,
    has_unknown_outcome: bool,
    /// The schedule that created it, and a hash of the work that it defined then.
    schedule: Option<(String, u64)>,
    /// A parent is always submitted before its children. Its id may be higher, if both were in one batch.
    order: (Stamp, JobPosition),
    created_at: UnixMs,
    group: Option<JobId>,
    parents: Vec<JobId>,
}

impl Candidate {
    /// Returns a job that the request has named.
    pub(crate) fn selected(job: &Job) -> Self {
        let is_member = matches!(job.spec.options().origin, Some(Origin::Member { .. }));
        Self {
            id: job.id,
            is_selected: true,
            has_unknown_outcome: job.has_unknown_outcome(),
            schedule: schedule_of(job).map(|name| (name.to_owned(), hash_of_work(&job.spec))),
            order: (job.submit_stamp, job.place),
            created_at: job.created_at,
            group: is_member.then(|| GroupId::of(job.id).as_job()),
            parents: Vec::new(),
        }
    }
}

/// A job that follows a scheduled one belongs to the same run, but does other work.
fn schedule_of(job: &Job) -> Option<&str> {
    let run = job.role().scheduled().filter(|_| matches!(job.role(), JobRole::Plain(_)))?;
    (run.id == job.id || run.id == GroupId::of(job.id).as_job()).then_some(run.schedule.as_str())
}

fn hash_of_work(spec: &JobSpec) -> u64 {
    let files: Vec<_> = spec.files().iter().map(|file| (&file.path, file.sha256)).collect();
    BuildHasherDefault::<DefaultHasher>::new().hash_one((&spec.payload, files))
}

/// Warns if the retry of these jobs may do work twice, or would run a command that has been replaced.
pub(crate) fn warnings(ledger: &Ledger, jobs: &[Candidate]) -> Vec<Warning> {
    unknown_outcome(jobs).into_iter().chain(changed_schedule(ledger, jobs)).collect()
}

fn changed_schedule(ledger: &Ledger, jobs: &[Candidate]) -> Option<Warning> {
    let origins: BTreeSet<&(String, u64)> = jobs.iter().filter_map(|job| job.schedule.as_ref()).collect();
    let (name, _) = origins.into_iter().find(|(name, work)| {
        let stored = ScheduleName::parse(name).ok().and_then(|name| ledger.schedule(&name));
        stored.is_some_and(|(row, _)| hash_of_work(&row.schedule.job) != *work)
    })?;
    let detail = format!(
        "the schedule `{name}` has changed, but a retry runs its old definition; to run the new one, use `relais schedules \
         trigger {name}`"
    );
    Some(Warning::new("/schedule", detail))
}

fn unknown_outcome(jobs: &[Candidate]) -> Option<Warning> {
    let unknown: Vec<JobId> = jobs.iter().filter(|job| job.has_unknown_outcome).map(|job| job.id).collect();
    let which = match unknown[..] {
        [] => return None,
        [only] => format!("job {only}"),
        [first, ..] => format!("{} jobs, such as {first},", unknown.len()),
    };
    Some(Warning::new("", format!("the outcome of {which} is unknown, {MAY_REPEAT_WORK}")))
}

/// Responds with a job or a run that was retried.
pub(crate) async fn respond(
    api: &Api,
    (id, index): (JobId, Index),
    dependents: usize,
    warnings: Vec<Warning>,
) -> HandlerResult {
    wait_until_applied(api, index).await;
    let Some((job, names)) = read::current_job(api, id) else {
        return Response::json(&serde_json::json!({ "id": id.to_string() }));
    };
    Response::json(&JobView::shown(api, &job, &names).retried_dependents(dependents).warnings(warnings))
}

/// Adds the jobs that were cancelled because of these, in the caller's queues. Returns all with parents before their children.
pub(crate) async fn with_dependents(
    api: &Api,
    caller: &Caller,
    mut all: Vec<Candidate>,
) -> Result<Vec<Candidate>, Problem> {
    let has_cancelled = api.backend.ledger().counts()[StateName::Cancelled as usize] > 0;
    // A job can depend on a group from before its members exist.
    let born = |one: &Candidate| one.group.map_or(one.created_at, |group| UnixMs(group.unix_ms()).min(one.created_at));
    if let Some(since) = all.iter().map(born).min().filter(|_| has_cancelled) {
        let selected: HashSet<JobId> = all.iter().map(|one| one.id).collect();
        let (states, queues) = (vec![StateName::Cancelled], caller.details.queues.clone());
        let filter = JobFilter { states, queues, since: Some(since), ..JobFilter::default() };
        let add = |job: &Job| {
            if job.error.as_ref().is_some_and(|error| error.kind == ErrorKind::Dependency)
                && !selected.contains(&job.id)
            {
                let parents = job.spec.options().depends_on.iter().map(|parent| parent.job).collect();
                all.push(Candidate { is_selected: false, parents, ..Candidate::selected(job) });
            }
        };
        each_match(api, &filter, add).await?;
    }
    {
        let ledger = api.backend.ledger();
        let of_group = |group: JobId| ledger.group_position(GroupId::of(group));
        all.sort_by_cached_key(|one| (one.group.and_then(of_group).unwrap_or(one.order), one.id));
    }
    let mut retried = HashSet::new();
    all.retain(|one| {
        let is_retried = one.is_selected || one.parents.iter().any(|parent| retried.contains(parent));
        retried.extend([one.id].into_iter().chain(one.group).filter(|_| is_retried));
        is_retried
    });
    Ok(all)
}

/// `POST /v1/jobs/{id}:retry`.
pub(crate) async fn one(api: &Api, request: &Request, text: &str) -> HandlerResult {
    let record = RetryBody::read(&request.body)?;
    let id = resolve(api, text).await?;
    read::refresh(api, false).await;
    let job =
        api.backend.ledger().job(id).filter(|job| job.state.is_terminal() && job.state.name() != StateName::Succeeded);
    let all = with_dependents(api, &request.caller, job.iter().map(Candidate::selected).collect()).await?;
    let dependents = all.iter().filter(|one| !one.is_selected).map(|one| Record::retry(one.id));
    let mut committed = commit_all(api, [record(id)].into_iter().chain(dependents).collect()).await?;
    let others = committed.outcomes.each.split_off(committed.outcomes.each.len().min(1));
    let (index, revived) = (committed.index, others.iter().filter(|outcome| **outcome == Outcome::Done).count());
    if changes_despite_refusal(api, &committed).await.is_none() {
        only_outcome(committed)?;
    }
    let warnings = warnings(&api.backend.ledger(), &all);
    respond(api, (id, index), revived, warnings).await
}
