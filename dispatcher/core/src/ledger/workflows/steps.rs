//! Which steps each run has, in all its rounds, and their deletion with the run.
//!
//! The run goes first, so nobody can continue half of it. If it has very many items, a row notes where later entries go on.

use crate::ledger::Ledger;
use crate::rows::tables;
use relais_protocol::codec;
use relais_protocol::feature::Feature;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::group::GroupId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::spec::QueueName;
use std::collections::BTreeMap;

/// A record deletes so many jobs of steps. A large one counts as several.
const ROWS_PER_RECORD: usize = 2_000;

/// The numbers of the stored jobs of one run. Sorted lists take less memory than maps.
#[derive(Debug, Default, PartialEq, Eq)]
struct StepsOfRun {
    /// A step that is a single job is listed under the id that it would have as a group.
    by_step: Vec<(GroupId, u64)>,
    by_queue: Vec<(QueueName, u64)>,
}

/// The steps of each run.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct StepIndex(BTreeMap<JobId, StepsOfRun>);

fn count_in<K: Ord + Clone>(counts: &mut Vec<(K, u64)>, key: &K, change: i64) {
    let at = counts.binary_search_by(|(other, _)| other.cmp(key)).unwrap_or_else(|at| {
        counts.insert(at, (key.clone(), 0));
        at
    });

    counts[at].1 = counts[at].1.saturating_add_signed(change);
    if counts[at].1 == 0 {
        counts.remove(at);
    }
}

impl StepIndex {
    pub(super) fn count(&mut self, run: JobId, job: &Job, change: i64) {
        let steps = self.0.entry(run).or_default();
        count_in(&mut steps.by_step, &GroupId::of(job.id), change);
        count_in(&mut steps.by_queue, &job.spec.queue, change);
        if steps.by_step.is_empty() {
            self.0.remove(&run);
        }
    }

    pub(super) fn runs(&self) -> impl Iterator<Item = JobId> {
        self.0.keys().copied()
    }

    pub(super) fn of(&self, run: JobId) -> impl Iterator<Item = GroupId> {
        self.0.get(&run).into_iter().flat_map(|steps| &steps.by_step).map(|(step, _)| *step)
    }
}

/// Returns the id that a step has if it is one job instead of this group.
pub(in crate::ledger) fn single_job_of(group: GroupId) -> JobId {
    JobId(group.last().0 + 1)
}

impl Ledger {
    /// Returns how many jobs the steps of a run have in each queue.
    pub(in crate::ledger) fn step_jobs_by_queue(&self, run: JobId) -> &[(QueueName, u64)] {
        self.workflows.steps.0.get(&run).map_or(&[], |steps| steps.by_queue.as_slice())
    }

    /// Returns the ids that the steps of a run have as groups, in all its rounds.
    pub(in crate::ledger) fn steps_of(&self, run: JobId) -> Vec<GroupId> {
        self.workflows.steps.of(run).collect()
    }

    /// Returns the jobs of this kind that the steps of a run have had, in all its rounds and versions.
    pub fn step_jobs(&self, run: JobId, kind: JobKind) -> impl Iterator<Item = Job> {
        let ids = self.workflows.steps.of(run).flat_map(move |step| {
            let count =
                self.group(step).filter(|group| group.spec.spec.kind() == kind).map_or(0, |group| group.row.count);
            (0..count).map(move |index| step.member(index)).chain([single_job_of(step)])
        });
        ids.filter_map(move |id| self.job(id)).filter(move |job| job.spec.kind() == kind)
    }

    /// Returns whether deleted runs still have steps. Each `Cleanup` record deletes some.
    #[must_use]
    pub fn is_deleting_steps(&self) -> bool {
        !self.workflows.deleted_runs.is_empty()
    }

    /// Follows the deletion of a job by a person. A run then leaves no summary, since its parameters may be why it had to go.
    pub(in crate::ledger) fn delete_rest_of_run(&mut self, job: &Job) {
        if job.role().workflow_run().is_some() && self.entry_has(Feature::History) {
            self.delete_run_summary(job.id);
            self.delete_steps(job.id, JobId(0), ROWS_PER_RECORD);
        }
    }

    pub(in crate::ledger) fn continue_deleting_steps(&mut self) {
        let mut rows = 0;
        while rows < ROWS_PER_RECORD
            && let Some((run, next)) = self.workflows.deleted_runs.first_key_value()
        {
            rows += self.delete_steps(*run, *next, ROWS_PER_RECORD - rows);
        }
    }

    /// Notes at which id the deletion of a run's steps goes on, or that it is complete.
    pub(super) fn set_next_step_to_delete(&mut self, run: JobId, next: Option<JobId>) {
        let row = next.map(|next| codec::encode(codec::FORMAT, &(run, next)));
        self.overlay.write(tables::key_of_job(tables::DELETED_RUN, run), row);
        match next {
            Some(next) => self.workflows.deleted_runs.insert(run, next),
            None => self.workflows.deleted_runs.remove(&run),
        };
    }

    /// Returns the rows that it has read. A step that other work needs stays, and later expires like any job.
    fn delete_steps(&mut self, run: JobId, from: JobId, max_rows: usize) -> usize {
        // A merge brings a run back if the other side has continued it.
        if self.stored_run(run).is_some() {
            self.set_next_step_to_delete(run, None);
            return 0;
        }

        let mut unused = Vec::new();
        let mut rows = 0;
        let mut next = None;
        for step in self.workflows.steps.of(run).filter(|step| single_job_of(*step) >= from) {
            self.jobs.oldest_first(&self.overlay, step.as_job().max(from), single_job_of(step), |job| {
                if rows >= max_rows {
                    next = Some(job.id);
                    return false;
                }

                rows += job.weight();
                if job.role().deleted_with() == Some(run) && !self.is_in_use(job, self.now()) {
                    unused.push(job.clone());
                }
                true
            });
            if next.is_some() {
                break;
            }
        }

        unused.iter().for_each(|job| self.remove_ended_job(job));
        self.set_next_step_to_delete(run, next);
        rows
    }
}
