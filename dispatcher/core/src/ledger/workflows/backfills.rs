//! Keeps a backfill as wide as it was asked for. Its runs form `parallel` lines, in which each run depends on the one before it.

use crate::ledger::Ledger;
use relais_protocol::feature::Feature;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::role::WorkflowRun;

fn predecessor(run: &Job) -> Option<JobId> {
    run.spec.options().depends_on.first().map(|parent| parent.job)
}

impl Ledger {
    /// Returns an earlier run of a backfill whose failure a merge has taken back. A run that has begun after that failure starts
    /// no step, and does not end, until the earlier run has ended.
    #[must_use]
    pub fn reopened_run_before(&self, job: &Job) -> Option<JobId> {
        let is_backfill = job.role().workflow_run().is_some_and(WorkflowRun::is_backfill);
        let was_split = !self.lineage().is_empty();
        if !is_backfill || !was_split || job.cancel.is_some() {
            return None;
        }

        let before = |run: &Job| self.job(predecessor(run)?);
        let has_ended_before = |run: &Job| run.endings.iter().any(|ending| ending.rerun == run.rerun);
        let mut line = std::iter::successors(before(job), before);
        line.find(|run| !run.state.is_terminal() && has_ended_before(run)).map(|run| run.id)
    }

    /// Returns the run for which a run of a backfill must still wait, because those in between were cancelled before their turn.
    pub(in crate::ledger) fn open_run_before(&self, job: &Job) -> Option<JobId> {
        let is_backfill = job.role().workflow_run().is_some_and(WorkflowRun::is_backfill);
        if !is_backfill || !self.entry_has(Feature::OrderedRuns) {
            return None;
        }

        let mut earlier = self.job(predecessor(job)?)?;
        while earlier.state.is_terminal() && earlier.attempts.is_empty() {
            earlier = self.job(predecessor(&earlier)?)?;
        }
        (!earlier.state.is_terminal()).then_some(earlier.id)
    }
}
