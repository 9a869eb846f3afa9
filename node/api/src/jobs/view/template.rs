//! The parts of a spec that jobs and job templates have in common.

use crate::jobs::view::{FileView, non_empty, payload_and_files, stored_json};
use crate::schema::{self, Duration};
use relais_protocol::redaction::HIDDEN;
use relais_protocol::size::bytes_text;
use relais_protocol::spec::{
    Concurrency, Jitter, JobOptions, JobSpec, Labels, OnConflict, OnDisconnect, OnLost, Placement, Requires, StartTime,
    Unique,
};
use relais_protocol::webhook::Webhook;
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::borrow::Cow;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
#[schema(as = Unique)]
pub(crate) struct UniqueView<'a> {
    key: &'a str,
    #[serde(rename = "for")]
    window: Option<Duration>,
    #[schema(value_type = schema::OnConflict)]
    on_conflict: &'static str,
}

impl<'a> UniqueView<'a> {
    pub(crate) fn of(unique: &'a Unique) -> Self {
        let on_conflict = match unique.on_conflict {
            OnConflict::Return => "return",
            OnConflict::Reject => "reject",
            OnConflict::Replace => "replace",
        };
        Self { key: &unique.key, window: unique.for_ms.map(Duration), on_conflict }
    }
}

#[derive(Serialize, ToSchema)]
#[schema(as = Concurrency)]
pub(crate) struct ConcurrencyView<'a> {
    key: &'a str,
    limit: u32,
}

impl<'a> ConcurrencyView<'a> {
    pub(crate) fn of(concurrency: &'a Concurrency) -> Self {
        Self { key: &concurrency.key, limit: concurrency.limit }
    }
}

#[derive(Serialize, ToSchema)]
#[schema(as = Retry)]
pub(crate) struct RetryView<'a> {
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
pub(crate) struct RequiresView<'a> {
    slots: u32,
    cpu: Option<f64>,
    #[schema(value_type = Option<schema::Size>)]
    memory: Option<String>,
    #[schema(value_type = schema::Labels)]
    labels: &'a Labels,
}

impl<'a> RequiresView<'a> {
    pub(crate) fn of(requires: &'a Requires) -> Self {
        Self {
            slots: requires.slots,
            cpu: (requires.cpu_millis > 0).then(|| f64::from(requires.cpu_millis) / 1_000.0),
            memory: (requires.memory_bytes > 0).then(|| bytes_text(requires.memory_bytes)),
            labels: &requires.labels,
        }
    }
}

pub(crate) fn retry(options: &JobOptions) -> RetryView<'_> {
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

pub(crate) fn placement(options: &JobOptions) -> &'static str {
    match options.placement {
        _ if options.requires.node.is_some() => "every",
        Placement::Spread => "spread",
        Placement::Pack => "pack",
    }
}

pub(crate) fn on_disconnect(options: &JobOptions) -> &'static str {
    match options.on_disconnect {
        OnDisconnect::Stop => "stop",
        OnDisconnect::Continue => "continue",
    }
}

/// The job that a schedule submits, or that follows another job.
#[derive(Serialize, ToSchema)]
#[schema(as = JobTemplate)]
pub(crate) struct JobTemplateView<'a> {
    #[schema(value_type = schema::Kind)]
    kind: &'a str,
    name: Option<&'a str>,
    #[schema(value_type = schema::QueueName)]
    queue: &'a str,
    #[schema(value_type = schema::Priority)]
    priority: u8,
    #[schema(value_type = Value)]
    payload: Cow<'a, RawValue>,
    files: Vec<FileView>,
    delay: Option<Duration>,
    timeout: Option<Duration>,
    retry: RetryView<'a>,
    #[schema(value_type = schema::OnDisconnect)]
    on_disconnect: &'static str,
    unique: Option<UniqueView<'a>>,
    concurrency: Option<ConcurrencyView<'a>>,
    requires: RequiresView<'a>,
    #[schema(value_type = schema::Placement)]
    placement: &'static str,
    #[schema(value_type = schema::Labels)]
    labels: &'a Labels,
    #[schema(value_type = schema::Anything)]
    metadata: &'a RawValue,
    notify: Option<NotifyTemplateView<'a>>,
    #[schema(no_recursion)]
    on_complete: Option<Box<JobTemplateView<'a>>>,
}

impl<'a> JobTemplateView<'a> {
    pub(crate) fn of(spec: &'a JobSpec) -> Self {
        let options = spec.options();
        let (payload, files) = payload_and_files(spec);
        Self {
            kind: &spec.kind,
            name: non_empty(&spec.name),
            queue: spec.queue.as_str(),
            priority: spec.priority,
            payload,
            files,
            delay: match options.start {
                StartTime::After(ms) => Some(Duration(ms)),
                StartTime::Now | StartTime::At(_) => None,
            },
            timeout: options.timeout_ms.map(Duration),
            retry: retry(options),
            on_disconnect: on_disconnect(options),
            unique: options.unique.as_ref().map(UniqueView::of),
            concurrency: options.concurrency.as_ref().map(ConcurrencyView::of),
            requires: RequiresView::of(&options.requires),
            placement: placement(options),
            labels: &options.labels,
            metadata: stored_json(non_empty(&options.metadata).unwrap_or("{}")),
            notify: options.notify.as_ref().map(NotifyTemplateView::of),
            on_complete: options.on_complete.as_deref().map(|follows| Box::new(Self::of(follows))),
        }
    }
}

/// The webhook of a job template.
#[derive(Serialize, ToSchema)]
#[schema(as = NotifyShown)]
pub(crate) struct NotifyTemplateView<'a> {
    webhook: WebhookTemplateView<'a>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = WebhookUrl)]
struct WebhookTemplateView<'a> {
    #[schema(value_type = crate::schema::TextOrSecret)]
    url: super::WebhookUrl<'a>,
    /// Only for a signed webhook: its named secret, or `(left out)`.
    #[schema(nullable = false, value_type = Option<crate::schema::TextOrSecret>)]
    #[serde(skip_serializing_if = "Option::is_none")]
    secret: Option<Value>,
}

impl<'a> NotifyTemplateView<'a> {
    pub(crate) fn of(webhook: &'a Webhook) -> Self {
        let named = webhook.secret_name().map(|name| json!({ "secret": name }));
        let secret = named.or_else(|| webhook.secret.as_ref().map(|_| HIDDEN.into()));
        Self { webhook: WebhookTemplateView { url: super::WebhookUrl::of(webhook), secret } }
    }
}
