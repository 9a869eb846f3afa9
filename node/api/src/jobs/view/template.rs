//! Jobs that don't exist yet, in responses: those of schedules, and `on_complete` jobs. Clients can send them back.

use super::parts::{ConcurrencyView, RequiresView, RetryView, UniqueView, on_disconnect, placement, retry};
use super::webhook::NotifyTemplateView;
use super::{FileView, non_empty, payload_and_files, stored_json};
use crate::schema::{self, Duration};
use relais_copy_spec::Payload;
use relais_protocol::run::{GroupSize, RunArray};
use relais_protocol::schedule::Schedule;
use relais_protocol::spec::{COPY, JobSpec, Labels, StartTime};
use relais_spec::alert::AlertRuleView;
use serde::Serialize;
use serde_json::value::RawValue;
use std::borrow::Cow;
use utoipa::ToSchema;

/// Returns whether a job is a copy whose payload makes a group of it.
pub(crate) fn has_shards(spec: &JobSpec) -> bool {
    spec.kind == COPY && matches!(Payload::parse(&spec.payload), Ok(Payload::Copy(copy)) if copy.shards() > 1)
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
    grace: Option<Duration>,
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
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    alert: Option<AlertRuleView>,
    /// The array that each run of a schedule is.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    array: Option<ArrayTemplateView<'a>>,
    #[schema(no_recursion)]
    on_complete: Option<Box<JobTemplateView<'a>>>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = ArrayTemplate)]
struct ArrayTemplateView<'a> {
    count: Option<u32>,
    #[schema(value_type = Option<Vec<Value>>)]
    inputs: Option<Vec<&'a RawValue>>,
    first: u32,
    max_failures: Option<u32>,
}

impl<'a> JobTemplateView<'a> {
    /// Returns the job of a schedule, with the field that makes a group of it.
    pub(crate) fn of_schedule(schedule: &'a Schedule) -> Self {
        let job = Self::of(&schedule.job);
        let Some(RunArray { size, first, max_failures }) = schedule.fields.array() else { return job };
        let (count, inputs) = match size {
            GroupSize::EveryNode => return Self { placement: "every", ..job },
            GroupSize::Count(_) if has_shards(&schedule.job) => return job,
            GroupSize::Count(count) => (Some(*count), None),
            GroupSize::Inputs(lines) => (None, Some(lines.split('\n').map(stored_json).collect())),
        };
        Self { array: Some(ArrayTemplateView { count, inputs, first: *first, max_failures: *max_failures }), ..job }
    }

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
            grace: spec.fields.grace().copied().map(Duration),
            retry: retry(options),
            on_disconnect: on_disconnect(options),
            unique: options.unique.as_ref().map(UniqueView::of),
            concurrency: options.concurrency.as_ref().map(ConcurrencyView::of),
            requires: RequiresView::of(&options.requires),
            placement: placement(options),
            labels: &options.labels,
            metadata: stored_json(non_empty(&options.metadata).unwrap_or("{}")),
            notify: options.notify.as_ref().map(NotifyTemplateView::of),
            alert: AlertRuleView::of(&spec.fields),
            array: None,
            on_complete: options.on_complete.as_deref().map(|follows| Box::new(Self::of(follows))),
        }
    }
}
