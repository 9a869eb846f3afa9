//! Read access to jobs: lists, running attempts and start orders.

use super::search::JobSearch;
use crate::ledger::Ledger;
use relais_protocol::fields::{Fields, field};
use relais_protocol::group::GroupId;
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::job::Job;
use relais_protocol::message::StartOrder;
use relais_protocol::queue::QueuePattern;
use relais_protocol::state::{JobState, StateName};
use relais_protocol::time::UnixMs;

/// Selects jobs. Empty fields match every job.
#[derive(Clone, Debug, Default)]
pub struct JobFilter {
    /// The job is in one of these states.
    pub states: Vec<StateName>,
    /// The job is in this queue.
    pub queue: Option<String>,
    /// A token with these queues may see the job.
    pub queues: Vec<QueuePattern>,
    /// The job has all of these labels.
    pub labels: Vec<(String, String)>,
    /// The name of the job contains this text.
    pub name: Option<String>,
    /// The name of the job is this text.
    pub name_is: Option<String>,
    /// The job was submitted with a token of this name; without a token if it is empty.
    pub submitted_by: Option<String>,
    /// The last attempt of the job is or was on this node.
    pub node: Option<NodeId>,
    /// The job was created at or after this time.
    pub since: Option<UnixMs>,
    /// The job was created before this time.
    pub until: Option<UnixMs>,
    /// The job is a member of this group.
    pub group: Option<GroupId>,
    /// The schedule with this name has made the job.
    pub schedule: Option<String>,
    /// The search finds the job.
    pub search: Option<JobSearch>,
}

impl JobFilter {
    /// Returns whether `job` matches the filter.
    #[must_use]
    pub fn passes(&self, job: &Job) -> bool {
        let options = job.spec.options();
        (self.states.is_empty() || self.states.contains(&job.state.name()))
            && self.queue.as_ref().is_none_or(|queue| queue == job.spec.queue.as_str())
            && job.spec.is_open_to(&self.queues)
            && self.labels.iter().all(|(key, value)| options.labels.get(key) == Some(value))
            && self.name.as_ref().is_none_or(|name| job.spec.name.contains(name.as_str()))
            && self.name_is.as_ref().is_none_or(|name| job.spec.name == *name)
            && self.submitted_by.as_ref().is_none_or(|name| job.submitted_by == *name)
            && self.node.is_none_or(|node| job.attempts.last().is_some_and(|a| a.node == node))
            && self.since.is_none_or(|since| job.created_at >= since)
            && self.until.is_none_or(|until| job.created_at < until)
            && self.schedule.as_deref().is_none_or(|name| job.schedule() == Some(name))
            && self.search.as_ref().is_none_or(|search| search.finds(job))
    }
}

impl Ledger {
    /// Returns a job. Members of a group that are not created yet are returned in their expected state.
    #[must_use]
    pub fn job(&self, id: JobId) -> Option<Job> {
        self.jobs.read(&self.overlay, id).or_else(|| self.future_member(id))
    }

    /// Returns up to `limit` jobs with an id in the range, newest first.
    #[must_use]
    pub fn jobs_between(&self, from: JobId, to: JobId, limit: usize) -> Vec<Job> {
        let mut found = Vec::new();
        self.jobs.newest_first(&self.overlay, from, to, |job| {
            found.push(job.clone());
            found.len() < limit
        });
        found
    }

    /// Returns up to `limit` jobs that match `filter`, newest first, with an id below `before`. Reads at most
    /// `max_rows` rows, of which a large one counts as several. If there may be more jobs, the second value is the
    /// `before` of the next call.
    #[must_use]
    pub fn list(
        &self,
        filter: &JobFilter,
        before: Option<JobId>,
        limit: usize,
        max_rows: usize,
    ) -> (Vec<Job>, Option<JobId>) {
        let (from, last) = match (filter.group, filter.search.as_ref().and_then(|search| search.short_id)) {
            (Some(group), _) => (group.as_job(), group.last()),
            (None, Some(short_id)) => short_id.range,
            (None, None) => (JobId(0), JobId(u128::MAX)),
        };
        let to = before.map_or(last, |before| last.min(JobId(before.0.saturating_sub(1))));
        let from = filter.since.map_or(from, |since| from.max(self.jobs.table.first_id_since(since)));
        if from > to {
            return (Vec::new(), None);
        }
        let (mut found, mut rows_read, mut last, mut more) = (Vec::new(), 0, None, false);
        self.jobs.newest_first(&self.overlay, from, to, |job| {
            if found.len() == limit || rows_read >= max_rows {
                more = true;
                return false;
            }
            rows_read = rows_read.saturating_add(job.weight());
            last = Some(job.id);
            if filter.passes(job) {
                found.push(job.clone());
            }
            // Stop after a large row without looking at the next one, which may be large, too.
            more = job.weight() > 1 && rows_read >= max_rows && found.len() < limit;
            !more
        });
        (found, last.filter(|_| more))
    }

    /// Returns the order to start an attempt, or `None` if it is not running.
    #[must_use]
    pub fn start_order(&self, id: JobId, fence: Fence) -> Option<StartOrder> {
        let (job, _) = self.running_job(id, fence)?;
        let options = job.spec.options();
        let limits = options.requires.limits().filter(|_| job.spec.kind == "exec");
        let mut order = StartOrder {
            job: id,
            fence,
            timeout_ms: options.timeout_ms,
            on_disconnect: options.on_disconnect,
            slots: options.requires.slots,
            kind: job.spec.kind.clone(),
            payload: job.spec.payload.clone(),
            origin: options.origin.clone(),
            traced: options.metadata.contains("\"traceparent\"").then(|| options.metadata.clone()),
            fields: Fields::default().with_optional(limits.map(field::Limits)),
        };

        order.fields.inherit(&job.spec.fields);
        if let Some(attempt) = job.attempts.last() {
            order.fields.inherit(&attempt.fields);
        }
        if !options.depends_on.is_empty() {
            order.fields.set(field::Parents(options.depends_on.iter().map(|parent| parent.job).collect()));
        }
        Some(order)
    }

    /// Returns a job and its node, if this attempt of it runs. This reads nothing from the disk.
    #[must_use]
    pub fn running_job(&self, id: JobId, attempt: Fence) -> Option<(&Job, NodeId)> {
        let job = self.jobs.in_memory(id)?;
        let JobState::Running { node, fence, .. } = job.state else { return None };
        (fence == attempt).then_some((job, node))
    }

    /// Returns whether the cancellation of a running job was requested.
    #[must_use]
    pub fn is_cancel_requested(&self, id: JobId) -> bool {
        self.jobs.in_memory(id).is_some_and(|job| job.cancel.is_some())
    }

    pub(in crate::ledger) fn each_job(&self, mut visit: impl FnMut(&Job)) {
        self.jobs.newest_first(&self.overlay, JobId(0), JobId(u128::MAX), |job| {
            visit(job);
            true
        });
    }
}
