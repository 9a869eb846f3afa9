//! Traces a job that Relais created by itself back to the job that it follows from. Every copy of the cluster that has that root,
//! such as the other side of a split or the cluster before a restore, creates the same job.

use crate::ledger::Ledger;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::Origin;

/// Returns the job, group or run whose progress created this job.
fn creator_of(job: &Job) -> Option<JobId> {
    if let Some(Origin::Completion { of, .. }) = job.spec.options().origin {
        return Some(of);
    }
    let followed_run = || job.spec.fields.started_by()?.after.iter().max().copied();
    job.role().step().map(|step| step.run.id).or_else(|| job.parent().map(|parent| parent.run)).or_else(followed_run)
}

impl Ledger {
    /// Returns the first stored job in the chain of creators, which may be `job` itself. A member stands for its group.
    pub(in crate::ledger) fn root_of(&self, job: &Job) -> Job {
        self.creators_of(job).last().unwrap_or_else(|| job.clone())
    }

    /// Returns the job's creator, that one's creator, and so on.
    pub(super) fn creators_of(&self, job: &Job) -> impl Iterator<Item = Job> {
        let creator = move |job: &Job| {
            let id = creator_of(job)?;
            self.job(self.group_with_id(id).map_or(id, |group| group.member(0)))
        };
        std::iter::successors(creator(job), creator)
    }
}
