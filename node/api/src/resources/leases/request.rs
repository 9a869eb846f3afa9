//! Validation of the body of `POST /v1/leases`.

use crate::http::problem::Problem;
use crate::resources::durations::duration;
use crate::{Api, schema};
use relais_protocol::ids::LeaseRequestId;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::lease::{
    EXTERNAL, GRANT_MAX, LEASE_MS, LEASE_MS_MAX, LEASE_MS_MIN, LeaseRequest, NAMESPACE_KEY, TASK_PREFIX,
};
use relais_protocol::jobs::spec::{LABELS_MAX, Labels, QueueName};
use relais_protocol::queues::queue::QueuePattern;
use relais_spec::fields::{FieldErrors, push};
use relais_spec::job::{namespace_error, task_error};
use serde::Deserialize;
use std::time::Duration;
use utoipa::ToSchema;

/// The maximum of `wait`, in ms.
const WAIT_MS_MAX: u64 = 600_000;
/// The maximum number of queues and of kinds in a request.
const NAMES_MAX: usize = 64;
/// The maximum number of tasks in a request.
const TASKS_MAX: usize = 1_000;
/// The maximum length of a worker's name, in characters.
const WORKER_CHARS_MAX: usize = 200;

/// A request for leases. `null` is the same as an omitted field.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = LeaseAsk)]
pub(crate) struct RawLeaseRequest {
    #[schema(value_type = Option<Vec<schema::QueueName>>, min_items = 1, max_items = 64)]
    queues: Option<Vec<String>>,
    #[schema(min_items = 1, max_items = 64)]
    kinds: Option<Vec<String>>,
    /// The tasks that the worker can run. If this is set, the worker receives only these tasks. To also receive jobs that have no
    /// task, specify `kinds` as well.
    #[schema(min_items = 1, max_items = 1000)]
    tasks: Option<Vec<String>>,
    /// The worker receives only the jobs of this namespace; `default` by default.
    #[schema(min_length = 1, max_length = 200)]
    namespace: Option<String>,
    #[schema(value_type = Option<schema::Labels>)]
    labels: Option<Labels>,
    #[schema(minimum = 1, maximum = 100, default = 1)]
    max: Option<i64>,
    #[schema(value_type = Option<schema::Duration>)]
    #[serde(default, deserialize_with = "relais_spec::number::text")]
    wait: Option<String>,
    #[schema(min_length = 1, max_length = 200)]
    worker: Option<String>,
    #[schema(value_type = Option<schema::Duration>)]
    #[serde(default, deserialize_with = "relais_spec::number::text")]
    lease: Option<String>,
}

/// Checks the body. Returns the request, and how long to wait for a job.
///
/// # Errors
/// A problem with the pointers of all invalid fields.
pub(crate) fn check(raw: RawLeaseRequest, id: u128) -> Result<(LeaseRequest, Duration), Problem> {
    let mut errors = FieldErrors::new();
    let wait_ms = duration(raw.wait.as_deref(), "/wait", 0, 0, WAIT_MS_MAX, &mut errors);
    let ask = LeaseRequest {
        id: LeaseRequestId(id),
        worker: worker(raw.worker, &mut errors),
        queues: queues(raw.queues, &mut errors),
        kinds: [kinds(raw.kinds, raw.tasks.is_some(), &mut errors), tasks(raw.tasks, &mut errors)].concat(),
        labels: labels(raw.labels, raw.namespace, &mut errors),
        max: max(raw.max, &mut errors),
        lease_ms: duration(raw.lease.as_deref(), "/lease", LEASE_MS, LEASE_MS_MIN, LEASE_MS_MAX, &mut errors),
    };
    if errors.is_empty() { Ok((ask, Duration::from_millis(wait_ms))) } else { Err(Problem::invalid_fields(errors)) }
}

/// Checks that some node has offered each kind. The ledger of this node may be behind, so it catches up before a kind
/// is refused.
pub(crate) async fn check_kinds(api: &Api, ask: &LeaseRequest) -> Result<(), Problem> {
    let unknown = || {
        let ledger = api.backend.ledger();
        ask.kinds_and_tasks().0.iter().position(|kind| !ledger.is_known_kind(kind))
    };
    if unknown().is_none() {
        return Ok(());
    }
    // Without a dispatcher, the data of this node decides.
    let _ = api.backend.wait_until_current().await;
    match unknown() {
        None => Ok(()),
        Some(index) => {
            let detail =
                format!("no node has ever supported the kind `{}`; start a node that supports it", ask.kinds[index]);
            Err(Problem::invalid_field(format!("/kinds/{index}"), detail))
        }
    }
}

fn worker(name: Option<String>, errors: &mut FieldErrors) -> String {
    let name = name.unwrap_or_else(|| EXTERNAL.to_owned());
    if !(1..=WORKER_CHARS_MAX).contains(&name.chars().count()) || name.chars().any(char::is_control) {
        push(errors, "/worker", "must be 1 to 200 characters long, with no control characters");
    }
    name
}

fn max(max: Option<i64>, errors: &mut FieldErrors) -> u16 {
    let max = max.unwrap_or(1);
    if !(1..=i64::from(GRANT_MAX)).contains(&max) {
        push(errors, "/max", &format!("is {max}, but must be an integer from 1 to {GRANT_MAX}"));
    }
    max.clamp(1, i64::from(GRANT_MAX)) as u16
}

/// Checks the length of an optional list.
fn listed(names: Option<Vec<String>>, pointer: &str, errors: &mut FieldErrors) -> Option<Vec<String>> {
    let names = names?;
    if names.is_empty() || names.len() > NAMES_MAX {
        push(errors, pointer, &format!("must have 1 to {NAMES_MAX} items; omit it to accept any value"));
    }
    Some(names)
}

fn queues(names: Option<Vec<String>>, errors: &mut FieldErrors) -> Vec<QueuePattern> {
    let names = listed(names, "/queues", errors).unwrap_or_default();
    let mut queues = Vec::with_capacity(names.len());
    for (index, name) in names.iter().enumerate() {
        match QueueName::parse(name) {
            Ok(queue) => queues.push(queue.into()),
            Err(why) => push(errors, &format!("/queues/{index}"), &why),
        }
    }
    queues.sort_unstable();
    queues.dedup();
    queues
}

fn tasks(names: Option<Vec<String>>, errors: &mut FieldErrors) -> Vec<String> {
    let Some(names) = names else { return Vec::new() };
    if names.is_empty() || names.len() > TASKS_MAX {
        push(errors, "/tasks", &format!("must have 1 to {TASKS_MAX} items"));
    }
    for (index, name) in names.iter().enumerate().take(TASKS_MAX) {
        task_error(name).into_iter().for_each(|why| push(errors, &format!("/tasks/{index}"), why));
    }
    let mut tasks: Vec<String> = names.iter().map(|name| [TASK_PREFIX, name].concat()).collect();
    tasks.sort_unstable();
    tasks
}

fn kinds(names: Option<Vec<String>>, has_tasks: bool, errors: &mut FieldErrors) -> Vec<String> {
    let Some(names) = listed(names, "/kinds", errors) else {
        return if has_tasks { Vec::new() } else { vec![EXTERNAL.to_owned()] };
    };
    for (index, kind) in names.iter().enumerate() {
        if kind.starts_with(TASK_PREFIX) {
            push(errors, &format!("/kinds/{index}"), "is not a job kind; list tasks in `tasks` instead");
        }
        if JobKind::named(kind).is_built_in() {
            push(
                errors,
                &format!("/kinds/{index}"),
                &format!(
                    "is `{kind}`, a built-in kind that only runs on nodes; external workers can't lease such jobs"
                ),
            );
        }
    }
    names
}

fn labels(labels: Option<Labels>, namespace: Option<String>, errors: &mut FieldErrors) -> Labels {
    let mut labels = labels.unwrap_or_default();
    if labels.len() > LABELS_MAX {
        push(errors, "/labels", "has more than 16 labels");
    }
    labels.remove(NAMESPACE_KEY);
    if let Some(namespace) = namespace {
        namespace_error(&namespace).into_iter().for_each(|why| push(errors, "/namespace", why));
        labels.insert(NAMESPACE_KEY.to_owned(), namespace);
    }
    labels
}
