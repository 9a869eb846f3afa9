//! Remembers the last two [scans](relais_protocol::watch) of a workflow. The older one says how it fares while the newer one runs.

use crate::ledger::Ledger;
use relais_protocol::document::{DocumentChange, DocumentId, DocumentKind};
use relais_protocol::fields::Owner;
use relais_protocol::ids::JobId;
use relais_protocol::job::Job;
use relais_protocol::record::{Record, Submit};
use relais_protocol::schedule::Schedule;
use relais_protocol::state::StateName;

fn list_id(schedule: &Schedule) -> DocumentId {
    DocumentKind::CopyMark.named(&format!("scans_{}", schedule.name))
}

impl Ledger {
    /// Returns the scans of a workflow that are stored, newest first.
    pub fn scans(&self, schedule: &Schedule) -> impl Iterator<Item = Job> {
        let ids = schedule.fields.watch().and_then(|_| self.own_document(&list_id(schedule))).unwrap_or_default();
        ids.split(' ').filter_map(|id| self.job(JobId(id.parse().ok()?)))
    }

    /// Returns the last scan that has ended, if it has failed.
    #[must_use]
    pub fn failed_scan(&self, schedule: &Schedule) -> Option<Job> {
        let last = self.scans(schedule).find(|scan| scan.state.is_terminal());
        last.filter(|scan| matches!(scan.state.name(), StateName::Failed | StateName::Expired))
    }

    /// Returns the records that submit a scan, and delete the one before the last.
    #[must_use]
    pub fn next_scan(&self, schedule: &Schedule, scan: Submit) -> Vec<Record> {
        let mut known = self.scans(schedule).map(|job| job.id);
        let ids: Vec<String> = [scan.id].into_iter().chain(known.next()).map(|id| id.0.to_string()).collect();
        let list =
            DocumentChange::put(list_id(schedule), ids.join(" "), Some(Owner::Schedule(schedule.name.to_string())));
        let new = [Record::Submit(Box::new(scan)), Record::DocumentChanged(Box::new(list))];
        new.into_iter().chain(known.map(|job| Record::Delete { job })).collect()
    }
}
