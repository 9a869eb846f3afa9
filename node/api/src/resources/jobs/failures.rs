//! `GET /v1/jobs:failures`: the failed jobs, in groups of the same work and the same error.

mod pattern;

use super::view::JobView;
use super::{filter, find_match};
use crate::Api;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::query::Query;
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::read::{self, NodeNames};
use crate::schema::{Id, Time};
use pattern::pattern_of;
use relais_formats::kind::describe;
use relais_formats::{CommandFields, Record as _, RequestFields};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::role::rules::BulkAction;
use relais_protocol::jobs::spec::DEFAULT_NAMESPACE;
use relais_protocol::jobs::state::StateName;
use relais_spec::json::Json;
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use utoipa::ToSchema;
use xxhash_rust::xxh3::xxh3_64;

/// The states of the jobs that are grouped, unless the request names others.
pub(super) const STATES: [StateName; 2] = [StateName::Failed, StateName::Expired];

/// The search ends after so many jobs, or when it has found so many groups.
const JOBS_MAX: usize = 100_000;
const GROUPS_MAX: usize = 5_000;
const EXAMPLES: usize = 5;
/// Names and errors are shown with so many characters.
const TEXT_CHARS: usize = 500;

/// Identifies a group. It follows from each job alone, so all nodes agree on it and nothing is stored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FailureId(u64);

impl FailureId {
    pub(super) fn of(job: &Job) -> Option<Self> {
        let error = job.error.as_ref()?;
        let spec = &job.spec;
        let work = name_of(job).map_or_else(|| pattern_of(&describe(spec.kind(), &spec.payload)), str::to_owned);
        let mut key = format!("{}\0{}\0{work}\0{}", spec.queue, spec.kind, pattern_of(&error.message.text()));
        key.extend(namespace_of(job).into_iter().flat_map(|name| ["\0", name]));
        Some(Self(xxh3_64(key.as_bytes())))
    }

    /// Reads the parameter `failure`.
    pub(super) fn in_query(query: &Query) -> Result<Option<Self>, Problem> {
        let Some(text) = query.one("failure")? else { return Ok(None) };
        match u64::from_str_radix(text, 16) {
            Ok(id) if text.len() == 16 => Ok(Some(Self(id))),
            _ => Err(Problem::new(ProblemKind::InvalidRequest, "`failure` must be a failure group id (16 hex digits)")),
        }
    }
}

/// The groups of failed jobs, largest first.
#[derive(Default, Serialize, ToSchema)]
pub(crate) struct FailurePage {
    groups: Vec<FailureGroup>,
    /// The number of smaller groups that were omitted because of `limit`.
    more_groups: usize,
    /// The number of matching jobs that are workflow runs, steps, service instances or file scans. They aren't grouped, because a
    /// bulk retry skips them.
    left_out: usize,
    /// Whether the search reached its limit, in which case older jobs aren't counted.
    truncated: bool,
}

/// A group of failed jobs that have the same queue and the same task or name. Their errors are identical apart from ids and
/// numbers.
#[derive(Serialize, ToSchema)]
struct FailureGroup {
    /// `POST /v1/jobs:retry?failure=ID` retries the group.
    id: String,
    /// The jobs' task, name or schedule. Falls back to the newest job's command, URL or kind.
    name: String,
    queue: String,
    /// Omitted for the default namespace.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Option<String>,
    /// The newest job's error.
    error: String,
    /// The line of `error` that explains the most, or `null` if it has only one line.
    error_line: Option<String>,
    count: usize,
    first_failed_at: Time,
    last_failed_at: Time,
    /// The five newest jobs.
    jobs: Vec<Id>,
}

fn namespace_of(job: &Job) -> Option<&str> {
    Some(job.spec.options().requires.effective_namespace()).filter(|name| *name != DEFAULT_NAMESPACE)
}

fn name_of(job: &Job) -> Option<&str> {
    let task = job.spec.options().requires.fields.task().map(String::as_str);
    task.or(super::view::non_empty(&job.spec.name)).or(job.schedule())
}

/// Describes a job without a name. It reads the job's view, which has no hidden values.
fn title_of(job: &Job, names: &NodeNames) -> String {
    let payload = Json::of(&JobView::of(job, names, "")).get("payload");
    let (command, url) = (CommandFields::of(payload.clone()).command, RequestFields::of(payload).url);
    let parts = command.json().items().chain(url.given_json());
    let words: Vec<String> = parts.filter_map(|word| Some(word.as_str()?.into_owned())).collect();
    if words.is_empty() { job.spec.kind.clone() } else { words.join(" ") }
}

impl FailureGroup {
    fn empty(id: FailureId, newest: &Job, names: &NodeNames) -> Self {
        let name = name_of(newest).map_or_else(|| title_of(newest, names), str::to_owned);
        let error = newest.error.as_ref().map(|error| error.message.text()).unwrap_or_default();
        let failed_at = newest.finished_at.unwrap_or(newest.created_at);
        Self {
            id: format!("{:016x}", id.0),
            name: format!("{name:.TEXT_CHARS$}"),
            queue: newest.spec.queue.to_string(),
            namespace: namespace_of(newest).map(str::to_owned),
            error_line: crate::error_line::of_message(&error),
            error: format!("{error:.TEXT_CHARS$}"),
            count: 0,
            first_failed_at: Time(failed_at),
            last_failed_at: Time(failed_at),
            jobs: Vec::new(),
        }
    }

    fn add(&mut self, job: &Job) {
        let failed_at = job.finished_at.unwrap_or(job.created_at);
        self.count += 1;
        self.first_failed_at = Time(self.first_failed_at.0.min(failed_at));
        self.last_failed_at = Time(self.last_failed_at.0.max(failed_at));
        if self.jobs.len() < EXAMPLES {
            self.jobs.push(Id(job.id));
        }
    }
}

pub(crate) async fn list(api: &Api, request: &Request) -> HandlerResult {
    let limit = request.query.integer("limit", 1, 500)?.unwrap_or(50) as usize;
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let names = NodeNames::of(&api.backend.ledger());
    let mut filter = filter(api, request, &api.backend.ledger(), &names)?;
    if filter.states.is_empty() {
        filter.states = STATES.to_vec();
    }

    let mut page = FailurePage::default();
    let mut groups = BTreeMap::new();
    let mut seen = 0;
    let add = |job: &Job| {
        if seen == JOBS_MAX || groups.len() == GROUPS_MAX {
            page.truncated = true;
        } else if job.role().left_out_of(BulkAction::Retry).is_some() {
            page.left_out += 1;
        } else if let Some(id) = FailureId::of(job) {
            groups.entry(id).or_insert_with(|| FailureGroup::empty(id, job, &names)).add(job);
        }
        seen += 1;
        page.truncated
    };
    find_match(api, &filter, add).await?;

    page.more_groups = groups.len().saturating_sub(limit);
    page.groups = groups.into_values().collect();
    page.groups.sort_by_key(|group| Reverse((group.count, group.last_failed_at.0)));
    page.groups.truncate(limit);
    Ok(Response::json(&page)?.with_staleness(freshness.stale_ms))
}
