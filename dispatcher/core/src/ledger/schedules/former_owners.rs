//! Keeps a schedule or a workflow apart from a deleted one that had its name in other queues.
//!
//! Runs outlive their definition, and only its name links them to it. A team that deletes its workflow and applies it again keeps
//! that history. Another team that takes the name must not get it.

use crate::ledger::Ledger;
use relais_protocol::feature::Feature;
use relais_protocol::schedules::run::Run;
use relais_protocol::schedules::schedule::{ScheduleName, ScheduleRow};
use relais_protocol::time::UnixMs;

impl Ledger {
    /// Returns the row of a definition, if earlier runs with its name need a check.
    pub(in crate::ledger) fn owner_of_name(&self, name: &str) -> Option<&ScheduleRow> {
        let (row, _) = self.schedule(&ScheduleName::parse(name).ok()?)?;
        self.entry_has(Feature::TeamsApart).then_some(row)
    }

    /// Returns whether a run belongs to a deleted definition whose name has passed to other queues.
    pub(in crate::ledger) fn is_of_former_owner(&self, run: &Run) -> bool {
        let Some(owner) = self.owner_of_name(&run.schedule) else { return false };
        if let Some(job) = self.job(run.id) {
            return predates(owner, job.created_at, job.spec.queue.as_str());
        }

        let group = self.group_with_id(run.id);
        let array = group.and_then(|group| self.groups.row(group).zip(self.group_spec(group)));
        array.is_some_and(|(row, template)| predates(owner, row.created_at, template.spec.queue.as_str()))
    }
}

/// Returns whether a run is older than a definition, and in a queue that the definition does not use.
pub(in crate::ledger) fn predates(owner: &ScheduleRow, created_at: UnixMs, queue: &str) -> bool {
    created_at < owner.created_at && owner.schedule.job.queues().all(|own| own != queue)
}
