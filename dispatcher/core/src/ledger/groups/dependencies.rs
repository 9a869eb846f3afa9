//! Dependencies between jobs.
//!
//! A job that depends on others is `blocked` until all of them have ended. Then it moves to its queue. If one of them
//! ends in a state that does not meet the condition, the job is cancelled, and so are the jobs that depend on it. A job
//! can only depend on jobs that already exist, so there are no cycles.
//!
//! Here, a *parent* is a job or a group that others depend on, and those are its *children*.
//!
//! The index depends only on stored rows: the blocked jobs, their dependencies, and the states of those. So a restarted
//! replica makes the same decisions as the others, also if an entry left some jobs to the next one. If a parent is
//! retried, its blocked children wait for it again. A missing parent counts as unfinished, because its row may arrive
//! with the next chunk of a merge, unless there is a tombstone for it.

mod index;

use super::{Groups, state_of_group};
use crate::ledger::Ledger;
use crate::ledger::cluster::start_at;
use relais_protocol::feature::Feature;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::{ErrorKind, Job};
use relais_protocol::jobs::spec::{Condition, Dependency, Origin};
use relais_protocol::jobs::state::{JobState, StateName};
use relais_protocol::reason::{Detail, why};
use relais_protocol::record::Refusal;
use std::collections::BTreeMap;

use index::parents_of;
pub(super) use index::{Dependencies, ParentCounts};

impl Groups {
    /// Prepares for an entry. `is_limited` tells whether its rules limit the work of one entry.
    pub(in crate::ledger) fn begin_entry(&mut self, is_limited: bool) {
        self.dependencies.begin(is_limited);
    }

    /// Returns whether some jobs need not wait any longer, but were not moved yet.
    pub(in crate::ledger) fn has_ready_dependents(&self) -> bool {
        self.dependencies.has_ready()
    }

    /// Has a blocked job looked at again.
    pub(in crate::ledger) fn wake_dependent(&mut self, job: JobId) {
        self.dependencies.wake(job);
    }

    /// Removes a job that is no longer blocked.
    pub(in crate::ledger) fn remove_dependent(&mut self, job: JobId) {
        self.dependencies.remove(job);
    }

    /// Updates the children of a job that changed its state.
    pub(in crate::ledger) fn parent_changed(&mut self, job: JobId, state: StateName) {
        self.dependencies.state_changed(job, state);
    }

    /// Updates the children of a deleted job: they can never run.
    pub(in crate::ledger) fn parent_deleted(&mut self, job: JobId) {
        self.dependencies.job_deleted(job);
    }

    /// Forgets the state of a job, unless it has children.
    pub(in crate::ledger) fn forget_parent(&mut self, job: JobId) {
        self.dependencies.remove_parent(job);
    }

    #[cfg(test)]
    pub(in crate::ledger) fn describe_dependencies(&self) -> String {
        let waiting: Vec<_> = self.dependencies.states().collect();
        format!("blocked {:?} {waiting:?} {}", self.dependencies.all_counts(), self.dependencies.has_ready())
    }
}

impl Ledger {
    fn state_of(&self, id: JobId) -> Option<StateName> {
        self.groups.dependencies.state(id).unwrap_or_else(|| self.state_of_work(id))
    }

    /// Returns the state of a job or a group. A group that has not ended counts as running.
    #[must_use]
    pub fn state_of_work(&self, id: JobId) -> Option<StateName> {
        self.groups.state(id).or_else(|| self.jobs.state(&self.overlay, id))
    }

    /// Returns a blocked job that depends on this job, or on its group.
    pub(in crate::ledger) fn waiting_child_of(&self, id: JobId) -> Option<JobId> {
        self.groups
            .dependencies
            .child_of(id)
            .or_else(|| self.groups.dependencies.child_of(self.groups.group_of(id)?.as_job()))
    }

    /// Returns the refusal for a new job if it depends on a job that does not exist.
    pub(in crate::ledger) fn unknown_parent(&mut self, depends_on: &[Dependency]) -> Option<Refusal> {
        let state_of = |id| state_of_group(&self.groups.entries, id).or_else(|| self.jobs.state(&self.overlay, id));
        self.groups.dependencies.cache_states(depends_on, state_of);
        let is_too_new = |id| self.groups.state(id).is_some() && !self.entry_has(Feature::GroupParents);
        let unknown = depends_on.iter().find(|parent| self.state_of(parent.job).is_none() || is_too_new(parent.job));
        unknown.map(|dependency| Refusal::NoSuchParent(dependency.job))
    }

    /// Returns a parent that ended in a state that does not meet the condition of `job`.
    #[must_use]
    pub fn failed_parent(&self, job: &Job) -> Option<(JobId, StateName)> {
        job.spec.options().depends_on.iter().find_map(|dependency| {
            let state = self.state_of(dependency.job).filter(|state| state.is_terminal())?;
            (!dependency.on.is_met_by(state)).then_some((dependency.job, state))
        })
    }

    /// Returns the state of a job whose dependencies are met.
    pub(in crate::ledger) fn unblocked_state(&self, job: &Job) -> JobState {
        let at = start_at(job.spec.options().start, job.created_at);
        if at > self.now() { JobState::Scheduled { at } } else { JobState::Queued }
    }

    /// Returns whether a parent of `job` has not ended, or an earlier run that it waits for.
    pub(in crate::ledger) fn has_unfinished_parent(&self, job: &Job) -> bool {
        let depends_on = &job.spec.options().depends_on;
        depends_on.iter().any(|dependency| !self.state_of(dependency.job).is_some_and(StateName::is_terminal))
            || self.waits_for_turn(job)
    }

    pub(in crate::ledger) fn block(&mut self, job: &Job) {
        let state_of = |id| state_of_group(&self.groups.entries, id).or_else(|| self.jobs.state(&self.overlay, id));
        self.groups.dependencies.add(job, state_of);
        if self.deleted_parent(job).is_some() {
            self.groups.dependencies.ready.insert(job.id);
        }
    }

    /// Moves jobs whose dependencies have ended, up to the limit of the entry.
    pub(super) fn release_dependents(&mut self) {
        while self.transitions_left > 0
            && let Some(id) = self.groups.dependencies.ready.pop_first()
        {
            let Some(mut job) = self.take_job(id) else { continue };
            if job.state != JobState::Blocked || self.waits_for_merge(id) {
                self.jobs.put_back(job);
                continue;
            }
            let counts = self.groups.dependencies.counts(id);
            if counts.unmet > 0
                && let Some((parent, state)) = self.failed_parent(&job)
            {
                self.cancel_unmet(job, parent, state.as_str());
            } else if let Some(parent) = self.deleted_parent(&job) {
                self.cancel_unmet(job, parent, why::deleted_during_split());
            } else if counts.unfinished == 0
                && let Some(earlier) = self.open_run_before(&job)
            {
                job.spec_mut().options.get_or_insert_default().depends_on =
                    vec![Dependency { job: earlier, on: Condition::Finished }];
                self.change_state(job, JobState::Blocked);
            } else if counts.unfinished == 0 && !self.waits_for_turn(&job) {
                self.tell_final_state(&mut job);
                let state = self.unblocked_state(&job);
                self.change_state(job, state);
            } else {
                self.jobs.put_back(job);
                continue;
            }
            self.use_transition();
        }
    }

    /// After a merge, an `on_complete` job can [wait](Ledger::review_completion) for the real end of its job or group.
    fn tell_final_state(&self, job: &mut Job) {
        if let Some(Origin::Completion { of, .. }) = job.spec.options().origin
            && job.spec.options().depends_on.iter().any(|parent| parent.job == of)
            && let Some(state) = self.state_of(of)
        {
            job.spec_mut().options.get_or_insert_default().origin = Some(Origin::Completion { of, state });
        }
    }

    /// Clears the cache at the end of an entry.
    pub(super) fn forget_parent_states(&mut self) {
        self.groups.dependencies.clear_cache();
    }

    /// Returns a parent of a blocked job that was deleted.
    fn deleted_parent(&self, job: &Job) -> Option<JobId> {
        if self.groups.dependencies.counts(job.id).missing == 0 {
            return None;
        }
        let is_deleted = |id: &JobId| self.tombstones.has_job(*id, 0) && self.state_of(*id).is_none();
        parents_of(job).into_iter().map(|(id, _)| id).find(is_deleted)
    }

    /// Removes the dependencies on deleted jobs, so that the job can run again.
    pub(in crate::ledger) fn forget_deleted_parents(&self, job: &mut Job) {
        if let Some(options) = job.spec_mut().options.as_mut() {
            options.depends_on.retain(|dependency| self.state_of(dependency.job).is_some());
        }
    }

    fn cancel_unmet(&mut self, mut job: Job, parent: JobId, state: impl Detail) {
        let on = job.spec.options().depends_on.iter().find(|dependency| dependency.job == parent);
        let on = on.map_or("", |dependency| dependency.on.as_str());
        job.error = Some(self.job_error(ErrorKind::Dependency, why::dependency_unmet(parent, on, state)));
        self.change_state(job, JobState::Cancelled);
    }

    /// Builds the index. All rows must be loaded before, because a parent may come after its children.
    pub(in crate::ledger) fn load_blocked(&mut self, blocked: &[Job]) {
        // This way, only the jobs that need not wait any longer are marked as ready.
        self.groups.dependencies.begin(true);
        blocked.iter().for_each(|job| self.block(job));
    }

    /// Returns the blocked jobs that depend on this job, in no certain order.
    pub fn waiting_for(&self, id: JobId) -> impl Iterator<Item = JobId> {
        self.groups.dependencies.children_of(id)
    }

    /// Returns up to `limit` unfinished parents of `job`, and their total number.
    #[must_use]
    pub fn waits_for(&self, job: &Job, limit: usize) -> (Vec<JobId>, usize) {
        let is_unfinished = |id: &JobId| !self.state_of(*id).is_some_and(StateName::is_terminal);
        let unfinished: Vec<JobId> = parents_of(job).into_iter().map(|(id, _)| id).filter(is_unfinished).collect();
        let all = unfinished.len();
        (unfinished.into_iter().take(limit).collect(), all)
    }

    pub(in crate::ledger) fn check_dependencies(&self, jobs: &[Job]) -> Option<String> {
        let blocked = jobs.iter().filter(|job| job.state == JobState::Blocked);
        let parents: BTreeMap<_, _> =
            blocked.map(|job| (job.id, ParentCounts::of(job, |id| self.state_of_work(id)))).collect();
        let indexed = self.groups.dependencies.all_counts();
        if indexed != parents {
            return Some(format!("the parents are {parents:?}, but the index has {indexed:?}"));
        }
        let outdated = self.groups.dependencies.states().find(|(id, state)| self.state_of_work(*id) != *state);
        outdated.map(|(id, state)| format!("the cached state {state:?} of job {id} is outdated"))
    }
}
