//! The journal records that a worker-only node may propose: those that its own attempts produce.

use super::WorkerRights;
use crate::jobs::{artifact_stores, copy_tasks, scans};
use relais_host::entropy::new_job_id;
use relais_protocol::access::document::{DocumentChange, DocumentKind};
use relais_protocol::jobs::file::{FilePiece, pieces_of};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::record::Record;
use relais_transport::identity::sha256;

/// The audited operations that a worker-only node carries out itself, because it is the node that leaves.
const OWN_OPERATIONS: [&str; 2] = ["removeNode", "deleteNode"];

impl WorkerRights<'_> {
    /// Returns the records if the worker may propose all of them.
    pub(super) fn restrict_records(&self, mut records: Vec<Record>) -> Option<Vec<Record>> {
        if !records.iter().all(|record| self.may_propose(record)) {
            return None;
        }

        // A worker must not take the predictable id of a scheduled job. The run's key already prevents duplicates.
        for record in &mut records {
            if let Record::ScheduleTriggered { job, .. } = record {
                *job = new_job_id(&self.node.clock);
            }
        }
        Some(records)
    }

    fn may_propose(&self, record: &Record) -> bool {
        let was_assigned = |job, fence| self.was_assigned(&self.node.ledger.read(), job, fence);
        match record {
            Record::FilesKept(job, fence, _)
            | Record::InstanceHealthy(job, fence)
            | Record::InstanceDraining(job, fence)
            | Record::InstanceProven(job, fence) => was_assigned(*job, *fence),
            Record::JobCheckpoint(checkpoint) => was_assigned(checkpoint.job, checkpoint.fence),
            Record::FilePiece(piece) => self.may_store(piece),
            Record::DocumentChanged(change) => self.may_change(change),
            Record::ScheduleTriggered { .. } => self.running_copies().iter().any(|job| scans::may_start(job, record)),
            Record::AuditEntry(audit) => {
                let is_own = self
                    .node
                    .ledger
                    .read()
                    .node(self.worker)
                    .is_some_and(|row| audit.entry.target.split(' ').next() == Some(row.name.as_str()));
                is_own && audit.records == 0 && OWN_OPERATIONS.contains(&audit.entry.action.as_str())
            }
            _ => false,
        }
    }

    /// Files are shared by their hashes, so wrong content could reach other jobs. A worker checks the hash of every file that it
    /// places. The dispatcher doesn't, so the small files that it reads itself are checked here.
    fn may_store(&self, piece: &FilePiece) -> bool {
        let is_genuine = pieces_of(piece.size) > 1
            || piece.bytes.len() as u64 == piece.size && sha256(&piece.bytes) == piece.sha256.0;

        let ledger = self.node.ledger.read();
        let keeps_size = ledger.file_size(piece.sha256).is_none_or(|size| size == piece.size);
        is_genuine && keeps_size && ledger.running_on(self.worker).next().is_some()
    }

    fn may_change(&self, change: &DocumentChange) -> bool {
        if change.id.kind == DocumentKind::KeptStore {
            let ledger = self.node.ledger.read();
            return change.content.is_none() && artifact_stores::may_forget(&ledger, self.worker, &change.id.name);
        }

        let is_like = |allowed: &DocumentChange| {
            (&allowed.id, allowed.version, &allowed.fields) == (&change.id, change.version, &change.fields)
        };
        let changes_of = |job| copy_tasks::changes_after_attempt(self.node, self.versions, job);
        change.content.is_some() && self.running_copies().iter().flat_map(changes_of).any(|allowed| is_like(&allowed))
    }

    /// Returns the copies and folder scans that are running on the worker.
    fn running_copies(&self) -> Vec<Job> {
        let ledger = self.node.ledger.read();
        let running = ledger.running_on(self.worker).filter_map(|(id, fence)| ledger.running_job(id, fence));
        running.filter(|(job, _)| job.spec.kind() == JobKind::Copy).map(|(job, _)| job.clone()).collect()
    }
}
