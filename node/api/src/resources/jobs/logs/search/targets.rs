//! Finds the attempts whose output a search covers.

use super::cursor::Cursor;
use crate::resources::jobs::ROWS_PER_READ;
use crate::resources::jobs::logs::AttemptOutput;
use relais_core::ledger::{JobFilter, Ledger};
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::jobs::job::{Attempt, AttemptOutcome, Job};
use relais_worker::output::InlineOutput;

/// A batch ends with the job that reaches this number of attempts.
const TARGETS_MAX: usize = 250;
/// The row of a job has only its last attempts.
pub(super) const ATTEMPTS_STORED: usize = 50;

/// The jobs to search.
#[derive(Clone)]
pub(super) struct Scope {
    pub(super) filter: JobFilter,
    pub(super) run: Option<JobId>,
    pub(super) workflow: Option<String>,
}

/// An attempt to search.
pub(super) struct Target {
    pub(super) start: Cursor,
    pub(super) name: String,
    /// Where its output is; `None` if it is known to have none.
    pub(super) place: Option<Place>,
    /// The end of its output, as stored with the job.
    pub(super) tail: Vec<u8>,
    /// Whether it has ended without a word about its output.
    pub(super) is_unreported: bool,
    /// Whether it follows attempts that the job no longer has.
    pub(super) follows_forgotten: bool,
    pub(super) is_last_of_job: bool,
}

/// Where an attempt's output is stored.
pub(super) enum Place {
    Node(NodeId),
    Row(InlineOutput),
}

impl Scope {
    /// Returns the next attempts, and the cursor after them if there may be more.
    pub(super) fn targets(&self, ledger: &Ledger, from: Cursor) -> (Vec<Target>, Option<Cursor>) {
        let before = JobId(from.job.0.saturating_add(1));
        let (jobs, next) = if self.run.is_some() || self.workflow.is_some() {
            self.steps(ledger, before)
        } else {
            ledger.list(&self.filter, Some(before), TARGETS_MAX, ROWS_PER_READ)
        };

        let mut targets = Vec::new();
        for job in &jobs {
            if targets.len() >= TARGETS_MAX {
                return (targets, Some(Cursor::at(job.id, 0)));
            }

            let mut attempts: Vec<&Attempt> = job.attempts.iter().collect();
            attempts.sort_by_key(|attempt| attempt.number);
            attempts.retain(|attempt| job.id != from.job || attempt.number >= from.attempt);
            targets.extend(attempts.into_iter().map(|attempt| Target::of(job, attempt, from)));
        }
        (targets, next.map(Cursor::below))
    }

    /// Lists steps of the next run. Their ids begin with the same millisecond as the run's, so the jobs between runs are not read.
    fn steps(&self, ledger: &Ledger, before: JobId) -> (Vec<Job>, Option<JobId>) {
        let after_ms_of = |id: JobId| JobId::first_at(id.unix_ms() + 1);
        let earlier = ledger.runs(Some(after_ms_of(JobId(before.0 - 1))));
        let of_workflow = earlier.filter(|(_, run)| self.workflow.as_ref().is_none_or(|name| run.workflow == *name));
        let parent_of = |id: &JobId| Some(ledger.run_entry(*id)?.parent.as_ref()?.run);
        let is_within = |id: JobId, run: JobId| std::iter::successors(Some(id), parent_of).any(|above| above == run);
        let mut selected = of_workflow.map(|(id, _)| id).filter(|id| self.run.is_none_or(|run| is_within(*id, run)));
        let Some(newest) = selected.next() else { return (Vec::new(), None) };

        let first = JobId::first_at(newest.unix_ms());
        let runs: Vec<JobId> = selected.take_while(|id| *id >= first).chain([newest]).collect();
        let (mut jobs, next) =
            ledger.list(&self.filter, Some(before.min(after_ms_of(newest))), TARGETS_MAX, ROWS_PER_READ);
        jobs.retain(|job| job.role().step().is_some_and(|step| runs.contains(&step.run.id)));
        (jobs, Some(next.map_or(first, |next| next.max(first))))
    }
}

impl Target {
    fn of(job: &Job, attempt: &Attempt, from: Cursor) -> Self {
        let output = AttemptOutput::of(job, attempt);
        let end = attempt.end.as_ref();

        // The dispatcher can end an attempt in other ways, and then knows nothing of its output.
        let has_finished =
            end.is_some_and(|end| matches!(end.outcome, AttemptOutcome::Succeeded | AttemptOutcome::Failed));
        let is_silent = output.external_worker.is_some() || (has_finished && output.tail_bytes == Some(0));

        let is_resumed = job.id == from.job && attempt.number == from.attempt;
        let is_first = job.attempts.iter().all(|other| other.number >= attempt.number);
        let place = output.inline.map_or(Place::Node(output.node), Place::Row);
        Self {
            start: if is_resumed { from } else { Cursor::at(job.id, attempt.number) },
            name: job.spec.name.clone(),
            place: (!is_silent).then_some(place),
            tail: end.map(|end| end.output_tail.clone()).unwrap_or_default(),
            is_unreported: output.has_ended && output.tail_bytes.is_none(),
            follows_forgotten: is_first && attempt.number > 1 && job.attempts.len() >= ATTEMPTS_STORED,
            is_last_of_job: job.attempts.iter().all(|other| other.number <= attempt.number),
        }
    }
}
