//! Starts the children of [trials](relais_protocol::workflows::trial), and keeps a run while an open trial reads its jobs.
//!
//! Only entries with the feature `Trials` can bring the field and the record, so older journals replay as before.

use crate::ledger::Ledger;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::{Job, JobPosition};
use relais_protocol::reason::{Reason, why};
use relais_protocol::record::{Outcome, Submit};
use std::collections::BTreeSet;

/// The trials that have not ended, each after the id of a run from which it borrows.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ReusedRuns(BTreeSet<(JobId, JobId)>);

impl ReusedRuns {
    pub(super) fn add(&mut self, job: &Job) {
        if let Some(trial) = job.spec.fields.trial()
            && !job.state.is_terminal()
        {
            self.0.extend(trial.reused_runs().into_iter().map(|origin| (origin, job.id)));
        }
    }

    pub(super) fn remove(&mut self, job: &Job) {
        let Some(trial) = job.spec.fields.trial() else { return };
        for origin in trial.reused_runs() {
            self.0.remove(&(origin, job.id));
        }
    }
}

impl Ledger {
    /// Returns an open trial that reads the jobs of this run.
    pub(in crate::ledger) fn borrowing_trial(&self, run: JobId) -> Option<JobId> {
        let mut trials = self.workflows.reused_runs.0.range((run, JobId(0))..=(run, JobId(u128::MAX)));
        trials.next().map(|(_, trial)| *trial)
    }

    /// Does nothing if the child exists.
    pub(super) fn start_trial_child(&mut self, position: JobPosition, child: Submit) -> Result<(), Reason> {
        match self.submit(position, child) {
            Outcome::Refused(_) => Err(why::child_files_missing()),
            _ => Ok(()),
        }
    }
}
