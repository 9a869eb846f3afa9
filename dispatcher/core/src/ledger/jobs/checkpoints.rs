//! The checkpoints of jobs. Each has a row of its own, so that storing it does not write the job again. Memory holds only
//! the ids of the jobs that have one.

use super::attempts::ATTEMPTS_KEPT;
use crate::ledger::Ledger;
use crate::ledger::merge::{ChunkBuilder, parse_key};
use crate::rows::tables;
use relais_protocol::cluster::history::Stamp;
use relais_protocol::cluster::merge::MergeRow;
use relais_protocol::codec;
use relais_protocol::fields::{Fields, of};
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::jobs::job_checkpoint::{JobCheckpoint, JobCheckpointRow};
use relais_protocol::record::{Outcome, Refusal};
use std::ops::Bound::{Excluded, Unbounded};

/// How much of the checkpoint with which an attempt began is kept, in bytes.
const RESUMED_BYTES: usize = 200;

fn row_key(job: JobId) -> Vec<u8> {
    tables::key(tables::JOB_CHECKPOINT, &job.0.to_be_bytes())
}

impl Ledger {
    /// Returns the checkpoint of a job. This is cheap if it has none.
    #[must_use]
    pub fn job_checkpoint(&self, job: JobId) -> Option<JobCheckpointRow> {
        let key = self.jobs.checkpoints.contains(&job).then(|| row_key(job))?;
        tables::decode_row(&key, &self.overlay.read(&key)?).ok()
    }

    fn store_job_checkpoint(&mut self, row: JobCheckpointRow) {
        let row = JobCheckpointRow { changed: self.stamp(), ..row };
        self.overlay.write(row_key(row.job), Some(codec::encode(codec::FORMAT, &row)));
        self.jobs.checkpoints.insert(row.job);
    }

    /// Sets the content of a job's checkpoint, unless it has a newer one.
    fn advance_job_checkpoint(
        &mut self,
        job: JobId,
        position: (Fence, u64),
        text: Option<String>,
        fields: Fields<of::JobCheckpoint>,
    ) -> Outcome {
        if self.jobs.state(&self.overlay, job).is_none() {
            return Outcome::Refused(Refusal::NoSuchJob);
        }
        let resumed = match self.job_checkpoint(job) {
            Some(known) if known.position >= position => return Outcome::Refused(Refusal::StaleFence),
            known => known.map(|known| known.resumed).unwrap_or_default(),
        };
        let (at, changed) = (self.now(), self.stamp());
        self.store_job_checkpoint(JobCheckpointRow { job, position, text, at, resumed, changed, fields });
        Outcome::Done
    }

    pub(in crate::ledger) fn set_job_checkpoint(&mut self, checkpoint: JobCheckpoint) -> Outcome {
        self.advance_job_checkpoint(checkpoint.job, checkpoint.position(), Some(checkpoint.text), checkpoint.fields)
    }

    pub(in crate::ledger) fn resume_job(&mut self, job: JobId, fence: Fence) -> Outcome {
        if let Some(mut row) = self.job_checkpoint(job).filter(|row| row.position < (fence, 0)) {
            row.position = (fence, 0);
            let beginning = |text: &String| (fence, text[..text.floor_char_boundary(RESUMED_BYTES)].to_owned());
            row.resumed.extend(row.text.as_ref().map(beginning));
            row.resumed.drain(..row.resumed.len().saturating_sub(ATTEMPTS_KEPT));
            self.store_job_checkpoint(row);
        }
        Outcome::Done
    }

    pub(in crate::ledger) fn retry_from_start(&mut self, job: JobId) -> Outcome {
        let outcome = self.retry(job);
        if outcome == Outcome::Done
            && let Some(last) = self.job(job).and_then(|mut job| job.attempts.pop())
        {
            // A checkpoint of the last attempt may still be on its way.
            self.advance_job_checkpoint(job, (last.fence, u64::MAX), None, Fields::default());
        }
        outcome
    }

    /// Must be called when a job is deleted.
    pub(in crate::ledger) fn delete_job_checkpoint(&mut self, job: JobId) {
        if self.jobs.checkpoints.remove(&job) {
            self.overlay.write(row_key(job), None);
        }
    }

    /// Merges a row of the other side of a split, after its job.
    pub(in crate::ledger) fn merge_job_checkpoint(&mut self, row: JobCheckpointRow) {
        let is_newer = self.job_checkpoint(row.job).is_none_or(|own| own.position < row.position);
        if is_newer && self.jobs.state(&self.overlay, row.job).is_some() {
            self.store_job_checkpoint(row);
        }
    }

    pub(in crate::ledger) fn export_job_checkpoints(
        &self,
        since: Stamp,
        after: Option<&[u8]>,
        chunk: &mut ChunkBuilder,
    ) -> bool {
        let from = parse_key(after).map_or(Unbounded, |bytes| Excluded(JobId(u128::from_be_bytes(bytes))));
        let rows = self.jobs.checkpoints.range((from, Unbounded)).filter_map(|job| self.job_checkpoint(*job));
        rows.filter(|row| row.changed > since)
            .all(|row| chunk.push(row.job.0.to_be_bytes().to_vec(), MergeRow::JobCheckpoint(Box::new(row))))
    }
}
