//! The jobs whose fate a parent's failure has decided, and that haven't started: those that were cancelled for it, and those that
//! it has released. They wait for their parent again if the failure is overruled.

use crate::ledger::Ledger;
use relais_protocol::feature::Feature;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::{ErrorKind, Job};
use relais_protocol::jobs::spec::Condition;
use relais_protocol::jobs::state::JobState;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct DecidedDependents {
    /// Pairs of a parent and a child.
    edges: BTreeSet<(JobId, JobId)>,
    /// A job's dependencies can change before it leaves the index, so its row can't say which edges to remove.
    parents: BTreeMap<JobId, Vec<JobId>>,
}

impl DecidedDependents {
    pub(super) fn add(&mut self, job: &Job) {
        let depends_on = &job.spec.options().depends_on;
        if depends_on.is_empty() {
            return;
        }

        let is_unmet = job.error.as_ref().is_some_and(|error| error.kind == ErrorKind::Dependency);
        let is_decided_by = |on: Condition| match job.state {
            JobState::Cancelled => is_unmet && on == Condition::Succeeded,
            JobState::Queued | JobState::Scheduled { .. } => job.attempts.is_empty() && on == Condition::Failed,
            _ => false,
        };
        let parents: Vec<JobId> = depends_on.iter().filter(|one| is_decided_by(one.on)).map(|one| one.job).collect();
        if !parents.is_empty() {
            self.edges.extend(parents.iter().map(|parent| (*parent, job.id)));
            self.parents.insert(job.id, parents);
        }
    }

    pub(super) fn remove(&mut self, job: JobId) {
        for parent in self.parents.remove(&job).unwrap_or_default() {
            self.edges.remove(&(parent, job));
        }
    }

    fn of(&self, parent: JobId) -> impl Iterator<Item = JobId> {
        self.edges.range((parent, JobId(0))..=(parent, JobId(u128::MAX))).map(|(_, child)| *child)
    }

    pub(super) fn check(&self, jobs: &[Job]) -> Option<String> {
        let mut expected = Self::default();
        jobs.iter().for_each(|job| expected.add(job));
        (expected != *self).then(|| format!("the decided dependents are {expected:?}, but the index has {self:?}"))
    }
}

impl Ledger {
    pub(in crate::ledger) fn has_decided_dependents(&self, parent: JobId) -> bool {
        self.entry_has(Feature::AtMostOnce) && self.jobs.decided_dependents.of(parent).next().is_some()
    }

    /// Lets the dependents of a job or group follow its overruled failure. Returns `false` if the entry is full before that.
    pub(in crate::ledger) fn review_dependents(&mut self, parent: JobId) -> bool {
        if !self.has_decided_dependents(parent) {
            return true;
        }

        for id in self.jobs.decided_dependents.of(parent).collect::<Vec<JobId>>() {
            let Some(child) = self.job(id).filter(|child| self.must_wait_again(child)) else { continue };
            if !self.use_transition() {
                return false;
            }

            if child.state == JobState::Cancelled {
                self.reopen_job(id);
                self.note_changed_part(&child, true);
            } else if let Some(child) = self.take_job(id) {
                self.change_state(child, JobState::Blocked);
            }
        }
        true
    }

    fn must_wait_again(&self, child: &Job) -> bool {
        let is_unmet = self.failed_parent(child).is_some();
        if child.state != JobState::Cancelled {
            return is_unmet || self.has_unfinished_parent(child);
        }

        let is_stopped =
            child.cancel.is_some() || self.groups.cancel_of_member(child.id, self.rules_in_force()).is_some();
        let is_superseded = child.replaced_by.is_some() || self.conflicting_key_holder(child).is_some();
        !(is_unmet || is_stopped || is_superseded)
    }
}
