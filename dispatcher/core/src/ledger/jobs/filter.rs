//! What a list or a count of jobs asks for.

use super::search::JobSearch;
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::jobs::group::GroupId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::state::StateName;
use relais_protocol::queues::queue::QueuePattern;
use relais_protocol::time::UnixMs;

/// The property by which jobs are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CountBy {
    /// Their state.
    State,
    /// Their queue.
    Queue,
}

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
    /// The job was made by a schedule under one of these names.
    pub schedule_names: Vec<String>,
    /// The job is a task with this name.
    pub task: Option<String>,
    /// The job is external, and in this namespace.
    pub namespace: Option<String>,
    /// The job is one of these.
    pub ids: Option<Vec<JobId>>,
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
            && (self.schedule_names.is_empty() || self.schedule_names.iter().any(|name| job.schedule() == Some(name)))
            && self.task.as_ref().is_none_or(|task| options.requires.fields.task() == Some(task))
            && self
                .namespace
                .as_ref()
                .is_none_or(|own| options.requires.is_external() && options.requires.effective_namespace() == own)
            && self.ids.as_ref().is_none_or(|ids| ids.contains(&job.id))
            && self.search.as_ref().is_none_or(|search| search.finds(job))
    }
}
