//! Jobs: listing, counting, cancelling and deleting.

pub(crate) mod advice;
pub(crate) mod batch;
pub(crate) mod bulk;
pub(crate) mod clone;
pub(crate) mod dry_run;
pub(crate) mod events;
pub(crate) mod explain;
pub(crate) mod failures;
pub(crate) mod fields;
pub(crate) mod files;
mod foreign_files;
pub(crate) mod groups;
pub(crate) mod hidden;
pub(crate) mod logs;
mod outbox;
pub(crate) mod progress;
mod relatives;
pub(crate) mod resets;
pub(crate) mod retry;
pub(crate) mod secrets;
pub(crate) mod short_id;
pub(crate) mod stored_files;
pub(crate) mod submit;
pub(crate) mod trace;
mod unique_keys;
pub(crate) mod view;
pub(crate) mod waiting;
pub(crate) mod webhook;

use crate::Api;
use crate::commit::{commit, wait_until_applied};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::{Caller, Request};
use crate::http::response::{HandlerResult, Response};
use crate::read::{self, NodeNames};
use crate::resources::jobs::fields::Fields;
use crate::resources::jobs::view::JobView;
use actix_web::http::StatusCode;
use relais_core::ledger::{CountBy, JobFilter, JobSearch, Ledger};
use relais_protocol::fields::field;
use relais_protocol::ids::{Index, JobId};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::{QueueName, split_label};
use relais_protocol::jobs::state::StateName;
use relais_protocol::reason::StoredReason;
use relais_protocol::record::{Outcome, Record};
use relais_protocol::schedules::schedule::ScheduleName;
use relais_spec::json;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The query parameters that filter jobs.
pub(crate) const FILTER_PARAMETERS: [&str; 15] = [
    "state",
    "queue",
    "label",
    "name",
    "name_is",
    "submitted_by",
    "node",
    "since",
    "until",
    "group",
    "schedule",
    "task",
    "namespace",
    "unique_key",
    "search",
];
/// The value of `submitted_by` for the jobs of the caller.
const SUBMITTED_BY_CALLER: &str = "@me";
/// The number of rows to read before releasing the lock on the ledger, because the node can't apply journal entries
/// meanwhile. A large row counts as several.
const ROWS_PER_READ: usize = 250;
/// The maximum number of such reads for one page, and the maximum weight of its jobs ([`Job::weight`]), about 64 MiB. A
/// page that reaches a limit is short, and its cursor continues.
const READS_MAX: usize = 200;
const PAGE_WEIGHT_MAX: usize = 16_000;
/// A heavier page is turned into JSON like a long read.
const LARGE_PAGE_WEIGHT: usize = 1_000;
/// A heavier page waits for memory. That of 500 small jobs does not.
const UNRESERVED_WEIGHT_MAX: usize = 500;
/// The maximum length of the reason for a cancellation, in characters.
const REASON_CHARS_MAX: usize = 500;

#[derive(Serialize, ToSchema)]
#[schema(as = JobPage)]
pub(crate) struct Page<'a> {
    jobs: Vec<JobView<'a>>,
    next_cursor: Option<String>,
}

/// `GET /v1/jobs`.
pub(crate) async fn list(api: &Api, request: &Request) -> HandlerResult {
    let query = &request.query;
    let limit = query.integer("limit", 1, 500)?.unwrap_or(50) as usize;
    let fields = Fields::of(query)?;
    let has_payload = fields.as_ref().is_none_or(Fields::need_payload);
    let mut before = query.one("cursor")?.map(read_cursor).transpose()?;
    let freshness = read::refresh(api, query.is_local_read()?).await;
    let names = NodeNames::of(&api.backend.ledger());
    let filter = filter(api, request, &api.backend.ledger(), &names)?;
    let mut jobs: Vec<Job> = Vec::new();

    let mut reservation = None;
    for read in 0..READS_MAX {
        let (found, next) = match read {
            // Most lists need only this one.
            0 => api.backend.ledger().list(&filter, before, limit, ROWS_PER_READ.max(limit)),
            _ => read_on(api, &filter, before, limit - jobs.len()).await?,
        };
        jobs.extend(found.into_iter().map(|mut job| {
            if !has_payload {
                job.spec_mut().payload = String::new();
                job.spec_mut().fields.remove::<field::Files>();
                job.spec_mut().fields.remove::<field::Sealed>();
            }
            job
        }));
        before = next;
        let weight: usize = jobs.iter().map(Job::weight).sum();
        if weight > UNRESERVED_WEIGHT_MAX && reservation.is_none() {
            reservation = Some(api.response_memory.reserve().await?);
        }
        if before.is_none() || jobs.len() == limit || weight > PAGE_WEIGHT_MAX {
            break;
        }
    }
    let durability = api.backend.durability();
    let mut progress = progress::of_all(api, &jobs).await;
    let (backend, is_large) = (api.backend.clone(), jobs.iter().map(Job::weight).sum::<usize>() > LARGE_PAGE_WEIGHT);
    let render = move || {
        let shown = |job| JobView::of(job, &names, durability).checkpoint(&backend.ledger());
        let page = Page {
            jobs: jobs.iter().map(|job| shown(job).progress(progress.remove(&job.id))).collect(),
            next_cursor: before.map(cursor),
        };
        match fields {
            Some(fields) => fields.page(&page.jobs, page.next_cursor.as_deref()),
            None => Response::json(&page),
        }
    };
    let response = if is_large { read::in_turn(api, render).await? } else { render() };
    Ok(response?.with_reservation(reservation).with_staleness(freshness.stale_ms))
}

/// Reads the next rows of a long search.
async fn read_on(
    api: &Api,
    filter: &JobFilter,
    before: Option<JobId>,
    limit: usize,
) -> Result<(Vec<Job>, Option<JobId>), Problem> {
    let (backend, filter) = (api.backend.clone(), filter.clone());
    read::in_turn(api, move || backend.ledger().list(&filter, before, limit, ROWS_PER_READ)).await
}

fn cursor(before: JobId) -> String {
    format!("c{:032x}", before.0)
}

fn read_cursor(text: &str) -> Result<JobId, Problem> {
    let digits = text.strip_prefix('c').filter(|digits| digits.len() == 32);
    digits.and_then(|digits| u128::from_str_radix(digits, 16).ok()).map(JobId).ok_or_else(|| {
        Problem::new(
            ProblemKind::InvalidRequest,
            "invalid `cursor`; use the `next_cursor` of the previous page unchanged",
        )
    })
}

pub(crate) fn filter(api: &Api, request: &Request, ledger: &Ledger, names: &NodeNames) -> Result<JobFilter, Problem> {
    let wrong = |detail: String| Problem::new(ProblemKind::InvalidRequest, detail);
    let query = &request.query;
    let now = api.backend.now();
    let (since, until) = (query.time_or_age("since", now)?, query.time_or_age("until", now)?);
    let queues = request.caller.details.queues.clone();
    let mut filter = JobFilter { since, until, queues, ..JobFilter::default() };
    for state in query.all("state").flat_map(|states| states.split(',')) {
        let known = StateName::parse(&state.trim().to_ascii_lowercase()).ok_or_else(|| {
            let states: Vec<&str> = StateName::ALL.iter().map(|state| state.as_str()).collect();
            wrong(format!("`state` is `{state}`, but must be one of {}", states.join(", ")))
        })?;
        filter.states.push(known);
    }
    if let Some(queue) = query.one("queue")? {
        let queue = QueueName::parse(queue).map_err(|why| wrong(format!("`queue`: {why}")))?;
        filter.queue = Some(queue.as_str().to_owned());
    }
    for label in query.all("label") {
        let (key, value) = split_label(label)
            .ok_or_else(|| wrong(format!("`label` is `{label}`, but must be KEY:VALUE or KEY=VALUE")))?;
        filter.labels.push((key.to_owned(), value.to_owned()));
    }
    filter.name = query.one("name")?.map(str::to_owned);
    filter.task = query.one("task")?.map(str::to_owned);
    filter.namespace = query.one("namespace")?.map(str::to_owned);
    filter.name_is = query.one("name_is")?.map(str::to_owned);
    if filter.name_is.as_deref() == Some("") {
        // It is probably an unset variable, and would select all jobs without a name.
        return Err(wrong("`name_is` is empty, but must be a job's full name".to_owned()));
    }
    filter.submitted_by = query
        .one("submitted_by")?
        .map(|name| if name == SUBMITTED_BY_CALLER { request.caller.name.clone() } else { name.to_owned() });
    filter.search = query.one("search")?.map(|text| JobSearch::new(text, relais_formats::kind::describe));
    if let Some(group) = query.one("group")? {
        let group = group.parse().map_err(|_| wrong(format!("`group` is `{group}`, which is not a group id")))?;
        filter.group = Some(group);
    }
    if let Some(name) = query.one("schedule")? {
        let name = ScheduleName::parse(name).map_err(|why| wrong(format!("`schedule`: {why}")))?;
        filter.schedule_names = vec![name.to_string()];
        if let Some((row, _)) = ledger.schedule(&name) {
            filter.schedule_names = row.names().map(str::to_owned).collect();
        }
    }
    if let Some(name) = query.one("node")? {
        let node = names.id(name);
        filter.node = Some(
            node.ok_or_else(|| wrong(format!("`node`: there is no node `{name}`; known nodes: {}", names.list())))?,
        );
    }
    if let Some(key) = query.one("unique_key")? {
        let mut holders = ledger.unique_holders(key);
        holders.retain(|job| filter.passes(job));
        unique_keys::check_one_owner(key, &holders).map_err(wrong)?;
        filter.ids = Some(holders.iter().map(|job| job.id).collect());
    }
    Ok(filter)
}

#[derive(Serialize, ToSchema)]
#[schema(as = JobCounts)]
pub(crate) struct Counts {
    total: u64,
    groups: BTreeMap<String, u64>,
}

/// Calls `visit` for each matching job, newest first.
pub(crate) async fn each_match(api: &Api, filter: &JobFilter, mut visit: impl FnMut(&Job)) -> Result<(), Problem> {
    let is_last = |job: &Job| {
        visit(job);
        false
    };
    find_match(api, filter, is_last).await
}

/// Calls `is_last` for each matching job, newest first, until it returns `true`.
pub(crate) async fn find_match(
    api: &Api,
    filter: &JobFilter,
    mut is_last: impl FnMut(&Job) -> bool,
) -> Result<(), Problem> {
    let mut before = None;
    loop {
        let (found, next) = read_on(api, filter, before, usize::MAX).await?;
        before = next;
        if found.iter().any(&mut is_last) || before.is_none() {
            return Ok(());
        }
    }
}

/// `GET /v1/jobs:count`. Without a filter, it reads no jobs.
pub(crate) async fn count(api: &Api, request: &Request) -> HandlerResult {
    let by_queue = match request.query.one("group_by")? {
        None | Some("state") => false,
        Some("queue") => true,
        Some(other) => {
            let detail = format!("`group_by` is `{other}`, but must be state or queue");
            return Err(Problem::new(ProblemKind::InvalidRequest, detail));
        }
    };
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let names = NodeNames::of(&api.backend.ledger());
    let filter = filter(api, request, &api.backend.ledger(), &names)?;
    let groups = if FILTER_PARAMETERS.iter().any(|name| request.query.all(name).next().is_some()) {
        count_matching(api, &filter, by_queue).await?
    } else {
        count_all(&api.backend.ledger(), &request.caller, by_queue)
    };
    Ok(Response::json(&Counts { total: groups.values().sum(), groups })?.with_staleness(freshness.stale_ms))
}

fn count_all(ledger: &Ledger, caller: &Caller, by_queue: bool) -> BTreeMap<String, u64> {
    let queues = || ledger.queues().filter(|queue| caller.may_use(&queue.name));
    if by_queue {
        return queues().map(|queue| (queue.name, queue.counts.iter().sum())).collect();
    }
    let mut counts = [0; StateName::ALL.len()];
    if caller.is_limited() {
        queues().for_each(|queue| counts.iter_mut().zip(queue.counts).for_each(|(total, count)| *total += count));
    } else {
        counts = ledger.counts();
    }
    StateName::ALL.iter().zip(counts).map(|(state, count)| (state.as_str().to_owned(), count)).collect()
}

async fn count_matching(api: &Api, filter: &JobFilter, by_queue: bool) -> Result<BTreeMap<String, u64>, Problem> {
    let mut groups = BTreeMap::new();
    if !by_queue {
        groups.extend(StateName::ALL.iter().map(|state| (state.as_str().to_owned(), 0)));
    }

    let by = if by_queue { CountBy::Queue } else { CountBy::State };
    let mut before = None;
    loop {
        let backend = api.backend.clone();
        let filter = filter.clone();
        let (counted, next) =
            read::in_turn(api, move || backend.ledger().count(&filter, by, before, ROWS_PER_READ)).await?;
        for (name, jobs) in counted {
            *groups.entry(name).or_default() += jobs;
        }

        before = next;
        if before.is_none() {
            return Ok(groups);
        }
    }
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct CancelBody {
    #[schema(max_length = 500)]
    reason: Option<String>,
}

impl CancelBody {
    /// The reason, if it is not too long.
    pub(crate) fn reason(self) -> Result<StoredReason, Problem> {
        let reason = self.reason.unwrap_or_default();
        if reason.chars().count() > REASON_CHARS_MAX {
            return Err(Problem::invalid_field("/reason", "is longer than 500 characters"));
        }
        Ok(reason.into())
    }
}

/// `POST /v1/jobs/{id}:cancel`.
pub(crate) async fn cancel(api: &Api, request: &Request, text: &str) -> HandlerResult {
    let reason = json::read_optional::<CancelBody>(&request.body)?.reason()?;
    let id = resolve(api, text).await?;
    let (outcome, index) = commit(api, Record::Cancel { job: id, reason }).await?;
    let status = match outcome {
        Outcome::Cancelled { now: false } => StatusCode::ACCEPTED,
        _ => StatusCode::OK,
    };
    job_response(api, id, index, status).await
}

/// `DELETE /v1/jobs/{id}`.
pub(crate) async fn delete(api: &Api, text: &str) -> HandlerResult {
    let id = resolve(api, text).await?;
    commit(api, Record::Delete { job: id }).await?;
    Ok(Response::no_content())
}

/// The job id for a full or short id. A full id needs no lookup, because the commit fails if there is no such job.
async fn resolve(api: &Api, text: &str) -> Result<JobId, Problem> {
    if let Ok(id) = text.parse() {
        return Ok(id);
    }
    let freshness = read::refresh(api, false).await;
    read::find_job(api, text, freshness).map(|(job, _)| job.id)
}

pub(crate) async fn job_response(api: &Api, id: JobId, index: Index, status: StatusCode) -> HandlerResult {
    wait_until_applied(api, index).await;
    match read::current_job(api, id) {
        Some((job, names)) => Response::json_with_status(status, &JobView::shown(api, &job, &names)),
        None => Response::json_with_status(status, &serde_json::json!({ "id": id.to_string() })),
    }
}

/// `GET /v1/jobs/{id}`.
pub(crate) async fn show(api: &Api, request: &Request, text: &str) -> HandlerResult {
    let wait = request.query.wait()?;
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let (mut job, mut names) = read::find_job(api, text, freshness)?;
    if let Some(wait) = wait.filter(|_| !job.state.is_terminal()) {
        (job, names) = read::await_end(api, job.id, wait).await.unwrap_or((job, names));
    }
    let progress = progress::of(api, &job).await;
    Ok(Response::json(&JobView::shown(api, &job, &names).progress(progress))?.with_staleness(freshness.stale_ms))
}
