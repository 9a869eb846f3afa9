//! `GET /v1/workers`: the external workers that have asked for jobs lately, or that run some.

use crate::commit::unexpected_reply;
use crate::http::problem::Problem;
use crate::http::request::{Caller, Request};
use crate::http::response::{HandlerResult, Response};
use crate::{Api, read, schema};
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::lease::{NAMESPACE_KEY, TASK_PREFIX, WORKER_GONE_MS, WorkerGroup};
use relais_protocol::jobs::spec::Labels;
use relais_protocol::jobs::state::JobState;
use relais_protocol::message::{Call, Reply};
use relais_protocol::time::duration_text;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub(crate) struct WorkerPage<'a> {
    workers: Vec<WorkerView<'a>>,
}

/// An external worker. After a failover, a busy worker's capabilities are unknown until its next request for jobs.
#[derive(Default, Serialize, ToSchema)]
#[schema(as = Worker)]
struct WorkerView<'a> {
    name: &'a str,
    /// The number of leases that the worker holds.
    running: usize,
    /// The time since the worker last requested jobs.
    last_request_ms: Option<u64>,
    /// Omitted unless the worker has named one.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Option<&'a str>,
    /// The queues that the worker takes jobs from. Empty means all queues.
    #[schema(value_type = Vec<String>)]
    queues: BTreeSet<&'a str>,
    #[schema(value_type = Vec<String>)]
    kinds: BTreeSet<&'a str>,
    #[schema(value_type = Vec<String>)]
    tasks: BTreeSet<&'a str>,
    #[schema(value_type = schema::Labels)]
    labels: Labels,
}

async fn groups(api: &Api) -> Result<Vec<WorkerGroup>, Problem> {
    match api.backend.ask_dispatcher(Call::Workers).await? {
        Reply::Workers(groups) => Ok(groups),
        _ => Err(unexpected_reply()),
    }
}

/// Counts the leases of each worker, without the jobs that a caller may not see.
fn leases(api: &Api, caller: Option<&Caller>) -> BTreeMap<String, usize> {
    let (ledger, mut counts) = (api.backend.ledger(), BTreeMap::new());
    for (id, fence) in ledger.running_on(NodeId::EXTERNAL_WORKER) {
        if let Some(((worker, _), (job, _))) = ledger.external_worker(id, fence).zip(ledger.running_job(id, fence))
            && caller.is_none_or(|caller| caller.may_use_job(&job.spec))
        {
            *counts.entry(worker.worker.clone()).or_default() += 1;
        }
    }
    counts
}

pub(crate) async fn list(api: &Api, request: &Request) -> HandlerResult {
    let (groups, caller) = (groups(api).await?, &request.caller);
    read::refresh(api, false).await;
    let leases = leases(api, Some(caller));
    let busy = leases
        .iter()
        .map(|(name, running)| (name.as_str(), WorkerView { name, running: *running, ..WorkerView::default() }));
    let mut workers: BTreeMap<&str, WorkerView<'_>> = busy.collect();
    for WorkerGroup { ask, workers: names } in &groups {
        let is_own = !ask.queues.is_empty() && ask.queues.iter().all(|queue| caller.may_use(queue.as_str()));
        for (name, age) in names.iter().filter(|_| is_own || !caller.is_limited()) {
            let view = workers.entry(name.as_str()).or_insert_with(|| WorkerView { name, ..WorkerView::default() });
            let (kinds, tasks) = ask.kinds_and_tasks();
            view.last_request_ms = Some(view.last_request_ms.map_or(*age, |other| other.min(*age)));
            view.queues.extend(ask.queues.iter().map(|queue| queue.as_str()));
            view.kinds.extend(kinds.iter().map(String::as_str));
            view.tasks.extend(tasks.iter().filter_map(|task| task.strip_prefix(TASK_PREFIX)));
            view.labels.extend(ask.labels.clone());
            view.labels.remove(NAMESPACE_KEY);
            view.namespace = ask.namespace().map(String::as_str);
        }
    }
    Response::json(&WorkerPage { workers: workers.into_values().collect() })
}

/// Returns the end of the explanation of a queued external job, if no live worker would take it.
pub(crate) async fn why_none_takes(api: &Api, job: &Job) -> String {
    let requires = &*job.requirements_of_worker();
    if job.state != JobState::Queued || job.spec.kind() != JobKind::External {
        return String::new();
    }
    let Ok(groups) = groups(api).await else { return String::new() };
    let known: BTreeSet<&String> = groups.iter().flat_map(|group| &group.workers).map(|(name, _)| name).collect();
    let takes = |WorkerGroup { ask, .. }: &WorkerGroup| {
        ask.takes(requires) && relais_protocol::queues::queue::selects(&ask.queues, job.spec.queue.as_str())
    };
    if groups.iter().any(takes) || leases(api, None).keys().any(|name| !known.contains(name)) {
        return String::new();
    }
    let namespace = requires.fields.namespace().map(|name| format!(" of namespace `{name}`")).unwrap_or_default();
    match requires.fields.task() {
        _ if requires.fields.avoided_labels().is_some() => {
            "; the current workers declined it, and its output says why".to_owned()
        }
        Some(task) => format!("; no worker{namespace} handles the task `{task}` in queue `{}`", job.spec.queue),
        None => format!("; no worker has requested this kind of job in the last {}", duration_text(WORKER_GONE_MS)),
    }
}
