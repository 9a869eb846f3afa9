//! Shows each journal entry and the final ledger to the checks of stored workflows and alerts.

use super::stored::keep;
use crate::simulator::Simulation;
use relais_checkers::Violation;
use relais_core::ledger::{Effects, Event, Ledger};
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::job::Job;
use relais_protocol::record::{Batch, Record};

impl Simulation {
    /// Looks at an entry that a node has just applied. Each replica shows it again, and so does a node after a restart.
    pub(crate) fn observe_workload(&mut self, id: NodeId, batch: &Batch, applied: &Effects) {
        let has_alerting_schedule = self.schedules.iter().any(|set| set.schedule.fields.alert().is_some());
        if self.stored.is_none() && self.services.is_empty() && !has_alerting_schedule {
            return;
        }
        let Some(process) = self.nodes[id.0 as usize - 1].process.as_deref() else { return };
        let ledger = &process.ledger;

        self.alerts.observe(ledger);
        batch.records.iter().for_each(|record| self.alerts.observe_record(record));
        if let Some(stored) = &mut self.stored {
            for (record, outcome) in batch.records.iter().zip(&applied.outcomes.each) {
                stored.observe(record, outcome);
            }
        }

        // The changes that a merge brings were checked on the side that has made them.
        if batch.records.iter().any(|record| matches!(record, Record::Merge(_))) {
            return;
        }
        for (record, outcome) in batch.records.iter().zip(&applied.outcomes.each) {
            self.violations.extend(keep::check_decision(ledger, record, outcome));
        }
        for event in &applied.events {
            let Event::State { job, .. } = event else { continue };
            let Some(job) = ledger.job(*job) else { continue };

            self.alerts.observe_job(ledger, &job);
            if let Some(stored) = &self.stored {
                self.violations.extend(stored.backfill.check_order(ledger, &job));
            }
        }
    }

    /// Checks the final ledger, unless a violation has ended the simulation in the middle of its work.
    pub(crate) fn check_workload(&self, ledger: &Ledger, jobs: &[Job]) -> Vec<Violation> {
        let Some(recovery) = &self.history.recovery else { return Vec::new() };
        if recovery.all_ended.is_none() && recovery.gave_up.is_none() {
            return Vec::new();
        }

        let mut violations = self.alerts.check_deliveries(ledger);
        violations.extend(self.alerts.check_truth(ledger));
        if let Some(stored) = &self.stored {
            violations.extend(stored.check_starts(ledger));
            violations.extend(keep::check_stored(ledger, jobs));
        }
        violations
    }
}
