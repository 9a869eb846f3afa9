//! Keeps a backfill as wide as it was asked for. Its runs form `parallel` lines, in which each run depends on the one before it.

use crate::ledger::Ledger;
use relais_protocol::feature::Feature;
use relais_protocol::ids::JobId;
use relais_protocol::job::Job;
use relais_protocol::role::WorkflowRun;

fn predecessor(run: &Job) -> Option<JobId> {
    run.spec.options().depends_on.first().map(|parent| parent.job)
}

impl Ledger {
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
