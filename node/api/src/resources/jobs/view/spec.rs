//! The fields of a spec that jobs and job templates have in common, in responses.

use super::{non_empty, stored_json};
use crate::schema::{self, Duration};
use relais_protocol::access::redaction;
use relais_protocol::jobs::file::JobFile;
use relais_protocol::jobs::spec::{
    Concurrency, Jitter, JobOptions, JobSpec, Labels, OnConflict, OnDisconnect, OnLost, Placement, Requires, StartTime,
    Unique,
};
use relais_protocol::message::AttemptInput;
use relais_protocol::size::bytes_text;
use serde::Serialize;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub(super) struct SpecView<'a> {
    #[schema(value_type = schema::Kind)]
    pub(super) kind: &'a str,
    pub(super) name: Option<&'a str>,
    #[schema(value_type = schema::QueueName)]
    pub(super) queue: &'a str,
    #[schema(value_type = schema::Priority)]
    pub(super) priority: u8,
    #[schema(value_type = Value)]
    pub(super) payload: Cow<'a, RawValue>,
    /// The names of an external job's secrets. In a lease, their values instead.
    #[schema(value_type = Option<BTreeMap<String, String>>, nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) secrets: Option<BTreeMap<&'a str, &'a str>>,
    /// Omitted for the default namespace.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) namespace: Option<&'a str>,
    /// If true, the payload is replaced with `{}` when the job succeeds. Omitted if false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) drop_payload: bool,
    /// Only in an `on_complete` job. Omitted if false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) only_on_failure: bool,
    pub(super) files: Vec<FileView>,
    pub(super) delay: Option<Duration>,
    pub(super) timeout: Option<Duration>,
    pub(super) grace: Option<Duration>,
    pub(super) retry: RetryView<'a>,
    #[schema(value_type = schema::OnDisconnect)]
    pub(super) on_disconnect: &'static str,
    pub(super) unique: Option<UniqueView<'a>>,
    pub(super) concurrency: Option<ConcurrencyView<'a>>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) share: Option<&'a str>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) debounce: Option<DebounceView<'a>>,
    pub(super) requires: RequiresView<'a>,
    #[schema(value_type = schema::Placement)]
    pub(super) placement: &'static str,
    #[schema(value_type = schema::Labels)]
    pub(super) labels: &'a Labels,
    #[schema(value_type = schema::Anything)]
    pub(super) metadata: &'a RawValue,
}

impl<'a> SpecView<'a> {
    pub(super) fn of(spec: &'a JobSpec) -> Self {
        Self::with_payload(spec, redacted(&spec.payload))
    }

    pub(super) fn with_payload(spec: &'a JobSpec, payload: Cow<'a, RawValue>) -> Self {
        let options = spec.options();
        Self {
            kind: &spec.kind,
            name: non_empty(&spec.name),
            queue: spec.queue.as_str(),
            priority: spec.priority,
            payload,
            secrets: spec.fields.secrets().map(|named| named.iter().map(|(own, stored)| (&**own, &**stored)).collect()),
            namespace: options.requires.fields.namespace().map(String::as_str),
            drop_payload: spec.fields.drops_payload().is_some(),
            only_on_failure: spec.fields.only_on_failure().is_some() && options.origin.is_none(),
            files: spec.files().iter().filter(|file| !file.is_folder()).map(FileView::of).collect(),
            delay: match options.start {
                StartTime::After(_) if spec.fields.debounce().is_some() => None,
                StartTime::After(ms) => Some(Duration(ms)),
                StartTime::Now | StartTime::At(_) => None,
            },
            timeout: options.timeout_ms.map(Duration),
            grace: spec.fields.grace().copied().map(Duration),
            retry: retry(options),
            on_disconnect: on_disconnect(options),
            unique: options.unique.as_ref().map(|unique| UniqueView::of(unique, spec)),
            concurrency: options.concurrency.as_ref().map(ConcurrencyView::of),
            share: spec.fields.share().map(String::as_str),
            debounce: spec.fields.debounce().map(|own| DebounceView {
                key: &own.key,
                delay: Duration(own.delay_ms),
                max_wait: own.max_wait_ms.map(Duration),
            }),
            requires: RequiresView::of(&options.requires),
            placement: placement(spec),
            labels: &options.labels,
            metadata: stored_json(non_empty(&options.metadata).unwrap_or("{}")),
        }
    }
}

/// Returns the values of a leased job's `secrets`.
pub(super) fn opened_secrets<'a>(spec: &'a JobSpec, input: &'a AttemptInput) -> Option<BTreeMap<&'a str, &'a str>> {
    let names = spec.fields.secrets()?.keys().map(String::as_str);
    Some(names.zip(input.secrets.iter().map(|value| value.0.as_str())).collect())
}

/// The payload with its secrets redacted.
fn redacted(payload: &str) -> Cow<'_, RawValue> {
    match redaction::redacted(payload) {
        Cow::Borrowed(text) => Cow::Borrowed(stored_json(text)),
        Cow::Owned(text) => RawValue::from_string(text).map_or(Cow::Borrowed(RawValue::NULL), Cow::Owned),
    }
}

/// A file attached to a job, without its contents.
#[derive(Serialize, ToSchema)]
#[schema(as = File)]
pub(super) struct FileView {
    path: String,
    mode: String,
    size: u64,
    sha256: String,
}

impl FileView {
    fn of(file: &JobFile) -> Self {
        let JobFile { path, size, sha256, .. } = file;
        let mode = file.permissions();
        Self { path: path.clone(), mode: format!("{mode:04o}"), size: *size, sha256: sha256.to_string() }
    }
}

#[derive(Serialize, ToSchema)]
#[schema(as = Unique)]
pub(super) struct UniqueView<'a> {
    key: &'a str,
    #[serde(rename = "for")]
    window: Option<Duration>,
    #[schema(value_type = schema::OnConflict)]
    on_conflict: &'static str,
    /// Omitted if the scope is `cluster`.
    #[schema(value_type = Option<schema::UniqueScope>, nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    scope: Option<&'static str>,
}

impl<'a> UniqueView<'a> {
    fn of(unique: &'a Unique, spec: &JobSpec) -> Self {
        let on_conflict = match unique.on_conflict {
            OnConflict::Return => "return",
            OnConflict::Reject => "reject",
            OnConflict::Replace => "replace",
        };
        let scope = spec.fields.unique_in_queue().map(|()| "queue");
        Self { key: &unique.key, window: unique.for_ms.map(Duration), on_conflict, scope }
    }
}

#[derive(Serialize, ToSchema)]
#[schema(as = Concurrency)]
pub(super) struct ConcurrencyView<'a> {
    key: &'a str,
    limit: u32,
}

impl<'a> ConcurrencyView<'a> {
    fn of(concurrency: &'a Concurrency) -> Self {
        Self { key: &concurrency.key, limit: concurrency.limit }
    }
}

#[derive(Serialize, ToSchema)]
#[schema(as = Retry)]
pub(super) struct RetryView<'a> {
    max_attempts: u16,
    initial_interval: Duration,
    backoff_coefficient: f64,
    maximum_interval: Duration,
    #[schema(value_type = schema::Jitter)]
    jitter: &'static str,
    #[schema(value_type = Vec<String>)]
    non_retryable: &'a [String],
    #[schema(value_type = schema::OnLost)]
    on_lost: &'static str,
    max_lost: u16,
}

/// The resources and labels that a node must have.
#[derive(Serialize, ToSchema)]
#[schema(as = Requires)]
pub(super) struct RequiresView<'a> {
    slots: u32,
    cpu: Option<f64>,
    #[schema(value_type = Option<schema::Size>)]
    memory: Option<String>,
    #[schema(value_type = schema::Labels)]
    labels: &'a Labels,
    #[schema(nullable = false, value_type = Option<schema::Resources>)]
    #[serde(skip_serializing_if = "Option::is_none")]
    resources: Option<&'a relais_protocol::nodes::units::Amounts>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    task: Option<&'a str>,
}

impl<'a> RequiresView<'a> {
    fn of(requires: &'a Requires) -> Self {
        Self {
            slots: requires.slots,
            cpu: (requires.cpu_millis > 0).then(|| f64::from(requires.cpu_millis) / 1_000.0),
            memory: (requires.memory_bytes > 0).then(|| bytes_text(requires.memory_bytes)),
            labels: &requires.labels,
            resources: requires.fields.resources(),
            task: requires.fields.task().map(String::as_str),
        }
    }
}

fn retry(options: &JobOptions) -> RetryView<'_> {
    let policy = &options.retry;
    RetryView {
        max_attempts: policy.max_attempts,
        initial_interval: Duration(policy.initial_interval_ms),
        backoff_coefficient: f64::from(policy.backoff_permille) / 1_000.0,
        maximum_interval: Duration(policy.maximum_interval_ms),
        jitter: match policy.jitter {
            Jitter::Full => "full",
            Jitter::None => "none",
        },
        non_retryable: &policy.non_retryable,
        on_lost: match policy.on_lost {
            OnLost::Retry => "retry",
            OnLost::Fail => "fail",
        },
        max_lost: policy.max_lost,
    }
}

fn placement(spec: &JobSpec) -> &'static str {
    let options = spec.options();
    match options.placement {
        _ if spec.fields.needs_every_node().is_some() => "every_or_fail",
        _ if options.requires.node.is_some() => "every",
        Placement::Spread => "spread",
        Placement::Pack => "pack",
    }
}

fn on_disconnect(options: &JobOptions) -> &'static str {
    match options.on_disconnect {
        OnDisconnect::Stop => "stop",
        OnDisconnect::Continue => "continue",
    }
}

#[derive(Serialize, ToSchema)]
#[schema(as = Debounce)]
pub(super) struct DebounceView<'a> {
    key: &'a str,
    delay: Duration,
    max_wait: Option<Duration>,
}
