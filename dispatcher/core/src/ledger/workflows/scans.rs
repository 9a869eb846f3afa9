//! The [scans](relais_protocol::workflows::watch) of workflows. The last two are kept: the older one says how the workflow fares while the
//! newer one runs.

use crate::ledger::Ledger;
use relais_protocol::access::document::DocumentChange;
use relais_protocol::cluster::history::Stamp;
use relais_protocol::fields::Owner;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::state::StateName;
use relais_protocol::old_form::scan_list;
use relais_protocol::record::{Record, Submit};
use relais_protocol::schedules::schedule::Schedule;
use std::collections::BTreeMap;

/// The stored scans.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Scans {
    /// The scans of each workflow, with the change that has submitted each. Ids have the wrong order if a clock was set back.
    by_workflow: BTreeMap<String, BTreeMap<JobId, Stamp>>,
    workflow_of: BTreeMap<JobId, String>,
}

impl Scans {
    pub(super) fn add(&mut self, workflow: &str, scan: &Job) {
        self.by_workflow.entry(workflow.to_owned()).or_default().insert(scan.id, scan.submit_stamp);
        self.workflow_of.insert(scan.id, workflow.to_owned());
    }

    pub(super) fn remove(&mut self, id: JobId) {
        let Some(workflow) = self.workflow_of.remove(&id) else { return };
        let Some(scans) = self.by_workflow.get_mut(&workflow) else { return };
        scans.remove(&id);
        if scans.is_empty() {
            self.by_workflow.remove(&workflow);
        }
    }

    fn newest_first(&self, workflow: &str) -> Vec<JobId> {
        let mut scans: Vec<_> = self.by_workflow.get(workflow).into_iter().flatten().collect();
        scans.sort_unstable_by_key(|(id, submitted)| (**submitted, **id));
        scans.into_iter().rev().map(|(id, _)| *id).collect()
    }
}

impl Ledger {
    /// Returns the scans of a workflow that are stored, newest first.
    pub fn scans(&self, schedule: &Schedule) -> impl Iterator<Item = Job> {
        let watch = schedule.definition().watch();
        let ids = watch.map(|watch| self.workflows.scans.newest_first(&watch.workflow)).unwrap_or_default();

        // A deleted workflow of the same name may have left scans that have ended.
        let created_at = self.schedule(&schedule.name).map(|(row, _)| row.created_at);
        let is_own = move |scan: &Job| scan.finished_at.is_none() || scan.finished_at >= created_at;
        ids.into_iter().filter_map(|id| self.job(id)).filter(is_own)
    }

    /// Returns the last scan that has ended, if it has failed.
    #[must_use]
    pub fn failed_scan(&self, schedule: &Schedule) -> Option<Job> {
        let last = self.scans(schedule).find(|scan| scan.state.is_terminal());
        last.filter(|scan| matches!(scan.state.name(), StateName::Failed | StateName::Expired))
    }

    /// Returns the records that submit a scan, and delete those before the last.
    #[must_use]
    pub fn next_scan(&self, schedule: &Schedule, scan: Submit) -> Vec<Record> {
        let mut records = vec![Record::Submit(Box::new(scan))];

        // Nothing reads the list that version 0.6.0 has left behind.
        let old_list = scan_list(&schedule.name);
        if self.document(&old_list).is_some() {
            let owner = Owner::Schedule(schedule.name.to_string());
            let removal = DocumentChange { content: None, ..DocumentChange::put(old_list, String::new(), Some(owner)) };
            records.push(Record::DocumentChanged(Box::new(removal)));
        }

        records.extend(self.scans(schedule).skip(1).map(|job| Record::Delete { job: job.id }));
        records
    }
}
