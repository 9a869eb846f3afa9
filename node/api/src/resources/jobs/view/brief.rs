//! The short form of a leased job, for `Prefer: lease=brief`. It has what a worker needs to run the job, and leaves out
//! the fields that are not set.

use super::spec::opened_secrets;
use super::{
    ArrayView, AttemptView, CompletesView, DependencyView, EndingView, attempt, dependency, ending, failures,
    non_empty, stored_json,
};
use crate::read::NodeNames;
use crate::schema::{Id, Time};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::{Labels, OnLost, RetryPolicy};
use relais_protocol::message::AttemptInput;
use serde::Serialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

#[derive(Serialize)]
pub(crate) struct BriefJobView<'a> {
    id: Id,
    kind: &'a str,
    queue: &'a str,
    payload: &'a RawValue,
    attempt: u16,
    fence: Option<u64>,
    checkpoint: Option<&'a str>,

    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    secrets: Option<BTreeMap<&'a str, &'a str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    requires: Option<Task<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    retry: Option<Retry<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failures: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    labels: Option<&'a Labels>,
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    array: Option<ArrayView<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    completes: Option<CompletesView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    scheduled_at: Option<Time>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    depends_on: Vec<DependencyView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    attempts: Vec<AttemptView<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    endings: Vec<EndingView<'a>>,
}

#[derive(Serialize)]
struct Task<'a> {
    task: &'a str,
}

#[derive(Serialize)]
struct Retry<'a> {
    max_attempts: u16,
    on_lost: &'static str,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    non_retryable: &'a [String],
}

impl<'a> Retry<'a> {
    fn unless_default(policy: &'a RetryPolicy) -> Option<Self> {
        let on_lost = match policy.on_lost {
            OnLost::Retry if policy.max_attempts == 1 => return None,
            OnLost::Retry => "retry",
            OnLost::Fail => "fail",
        };
        Some(Self { max_attempts: policy.max_attempts, on_lost, non_retryable: &policy.non_retryable })
    }
}

impl<'a> BriefJobView<'a> {
    pub(crate) fn of(job: &'a Job, input: &'a AttemptInput, names: &NodeNames) -> Self {
        let options = job.spec.options();
        let payload = input.payload.as_ref().map_or(&job.spec.payload, |opened| &opened.0);
        let last = job.attempts.last();
        let listed_attempts = if job.attempts.len() > 1 { job.attempts.as_slice() } else { &[] };

        Self {
            id: Id(job.id),
            kind: &job.spec.kind,
            queue: job.spec.queue.as_str(),
            payload: stored_json(payload),
            attempt: last.map_or(0, |last| last.number),
            fence: last.map(|last| last.fence.0),
            checkpoint: input.checkpoint.as_deref(),
            name: non_empty(&job.spec.name),
            secrets: opened_secrets(&job.spec, input),
            requires: options.requires.fields.task().map(|task| Task { task }),
            retry: Retry::unless_default(&options.retry),
            failures: failures(job),
            labels: (!options.labels.is_empty()).then_some(&options.labels),
            metadata: non_empty(&options.metadata).map(stored_json),
            array: options.origin.as_ref().and_then(ArrayView::of),
            completes: CompletesView::of(&job.spec),
            scheduled_at: job.spec.run().map(|run| Time(run.time)),
            depends_on: options.depends_on.iter().map(dependency).collect(),
            attempts: listed_attempts.iter().map(|one| attempt(one, names)).collect(),
            endings: job.endings.iter().map(ending).collect(),
        }
    }
}
