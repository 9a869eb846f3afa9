//! Jobs that don't exist yet, in responses: those of schedules, and `on_complete` jobs. Clients can send them back.

use super::spec::SpecView;
use super::stored_json;
use super::webhook::NotifyTemplateView;
use relais_formats::Payload;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::schedules::run::{GroupSize, RunArray};
use relais_protocol::schedules::schedule::Schedule;
use relais_spec::alert::AlertRuleView;
use serde::Serialize;
use serde_json::value::RawValue;
use utoipa::ToSchema;

/// Returns whether a job is a copy whose payload makes a group of it.
pub(crate) fn has_shards(spec: &JobSpec) -> bool {
    spec.kind() == JobKind::Copy
        && matches!(Payload::parse(&spec.payload), Ok(Payload::Copy(copy)) if copy.shards() > 1)
}

/// The template for a schedule's jobs, or for a follow-up job that runs after another job.
#[derive(Serialize, ToSchema)]
#[schema(as = JobTemplate)]
pub(crate) struct JobTemplateView<'a> {
    #[schema(inline)]
    #[serde(flatten)]
    spec: SpecView<'a>,
    notify: Option<NotifyTemplateView<'a>>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    alert: Option<AlertRuleView>,
    /// The array that the schedule submits for each run.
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
            GroupSize::EveryNode if schedule.job.fields.needs_every_node().is_some() => return job,
            GroupSize::EveryNode => return Self { spec: SpecView { placement: "every", ..job.spec }, ..job },
            GroupSize::Count(_) if has_shards(&schedule.job) => return job,
            GroupSize::Count(count) => (Some(*count), None),
            GroupSize::Inputs(lines) => (None, Some(lines.split('\n').map(stored_json).collect())),
        };
        Self { array: Some(ArrayTemplateView { count, inputs, first: *first, max_failures: *max_failures }), ..job }
    }

    pub(crate) fn of(spec: &'a JobSpec) -> Self {
        let options = spec.options();
        Self {
            spec: SpecView::of(spec),
            notify: options.notify.as_ref().map(NotifyTemplateView::of),
            alert: AlertRuleView::of(&spec.fields),
            array: None,
            on_complete: options.on_complete.as_deref().map(|follows| Box::new(Self::of(follows))),
        }
    }
}
