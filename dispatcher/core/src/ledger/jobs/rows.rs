//! The stored form of a job: a row with the whole job, and perhaps a small row with its newer state.
//!
//! A job that ends soon after its submit has only the first row. Once a job has [waited](WAITED_MS), that row stays as it
//! is, and each change writes only the state row. So a long payload is not written again, and neither are the rows of its
//! neighbours in the store.

use crate::ledger::LoadError;
use crate::rows::Rows;
use crate::rows::tables::{self, JOB_STATE};
use relais_protocol::cluster::history::Stamp;
use relais_protocol::codec;
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::jobs::job::{Attempt, Cancel, Ending, Job, JobError, JobPosition};
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::jobs::state::JobState;
use relais_protocol::jobs::webhook::WebhookDelivery;
use relais_protocol::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::sync::Arc;

/// The age from which a job gets a state row, in ms. It is a rule of the ledger: replicas write their checkpoints at
/// different times, so their rows must not depend on what is on disk already.
pub(in crate::ledger) const WAITED_MS: u64 = 1_000;
/// A scan reads so many state rows ahead, or so many bytes of them.
const PAGE_ROWS: usize = 256;
const PAGE_BYTES: usize = 256 << 10;

/// The fields of a job that no state row has.
pub(super) struct FixedPart {
    pub(super) id: JobId,
    /// Shared with the job. It is equal without a comparison as long as it stays so.
    spec: Arc<JobSpec>,
    submitted_by: String,
    numbers: (JobPosition, u64, UnixMs, Stamp),
}

impl FixedPart {
    pub(super) fn of(job: &Job) -> Self {
        Self { id: job.id, spec: job.spec.clone(), submitted_by: job.submitted_by.clone(), numbers: numbers_of(job) }
    }
}

fn numbers_of(job: &Job) -> (JobPosition, u64, UnixMs, Stamp) {
    (job.place, job.body_hash, job.created_at, job.submit_stamp)
}

macro_rules! state_row {
    ($($field:ident: $type:ty,)*) => {
        /// Encodes the state row of a job.
        pub(super) fn encode_state(job: &Job, bytes: &mut Vec<u8>) {
            #[derive(Serialize)]
            struct State<'a> { $($field: &'a $type,)* }
            codec::append(codec::FORMAT, &State { $($field: &job.$field,)* }, bytes);
        }

        fn decode_state(job: &mut Job, row: &[u8]) -> Result<(), LoadError> {
            #[derive(Deserialize)]
            struct State { $($field: $type,)* }
            let state: State = tables::decode_row(&job_key(JOB_STATE, job.id), row)?;
            $(job.$field = state.$field;)*
            Ok(())
        }

        impl FixedPart {
            /// Returns whether a state row holds all that has changed in `job`.
            pub(super) fn is_part_of(&self, job: &Job) -> bool {
                let Job { id, spec, place, submitted_by, body_hash, created_at, submit_stamp, $($field: _,)* } = job;
                // The `memcmp` of glibc is very slow for the dangling pointer of an empty text.
                (*id, spec) == (self.id, &self.spec)
                    && (submitted_by.is_empty() && self.submitted_by.is_empty() || *submitted_by == self.submitted_by)
                    && (*place, *body_hash, *created_at, *submit_stamp) == self.numbers
            }
        }
    };
}

state_row! {
    queued_at: Option<UnixMs>,
    finished_at: Option<UnixMs>,
    state: JobState,
    attempts: Vec<Attempt>,
    failures: u16,
    losses: u16,
    cancel: Option<Cancel>,
    error: Option<JobError>,
    result: Option<String>,
    changed: Stamp,
    state_stamp: Stamp,
    ended_by: Option<Fence>,
    rerun: u16,
    endings: Vec<Ending>,
    alias_of: Option<JobId>,
    replaced_by: Option<JobId>,
    notice: Option<Box<WebhookDelivery>>,
}

/// Decodes the job under `key`. `state_of` returns its state row, if it has one.
pub(super) fn decode(
    key: &[u8],
    row: &[u8],
    state_of: impl FnOnce(JobId) -> Option<Vec<u8>>,
) -> Result<Box<Job>, LoadError> {
    let mut job: Box<Job> = tables::decode_row(key, row)?;
    if let Some(state) = state_of(job.id) {
        decode_state(&mut job, &state)?;
    }
    Ok(job)
}

/// Returns the greatest id of a job with a state row.
pub(super) fn last_with_state(rows: &dyn Rows) -> Option<JobId> {
    let mut last = None;
    rows.scan(&[JOB_STATE], &[JOB_STATE + 1], true, &mut |key, _| {
        last = job_of(key);
        false
    });
    last
}

/// Calls `visit` for each stored job, oldest first.
pub(super) fn each_job(rows: &dyn Rows, mut visit: impl FnMut(Job)) -> Result<(), LoadError> {
    let (mut states, mut result) = (StateScan::new(rows, false), Ok(()));
    rows.scan(&[tables::JOB], &[tables::JOB + 1], false, &mut |key, row| {
        result = decode(key, row, |id| states.take(id)).map(|job| visit(*job));
        result.is_ok()
    });
    result
}

/// Finds the state rows for a scan of jobs. It reads them in pages, because a lookup for each job would take several times
/// as long as the scan.
pub(super) struct StateScan<'a> {
    rows: &'a dyn Rows,
    newest_first: bool,
    page: VecDeque<(JobId, Vec<u8>)>,
    is_last_page: bool,
}

impl<'a> StateScan<'a> {
    pub(super) fn new(rows: &'a dyn Rows, newest_first: bool) -> Self {
        Self { rows, newest_first, page: VecDeque::new(), is_last_page: false }
    }

    /// Returns the state row of a job. The ids must come in the order of the scan.
    pub(super) fn take(&mut self, id: JobId) -> Option<Vec<u8>> {
        let newest_first = self.newest_first;
        while self.page.pop_front_if(|(other, _)| if newest_first { *other > id } else { *other < id }).is_some() {}
        if self.page.is_empty() && !self.is_last_page {
            self.read_page(id);
        }
        self.page.pop_front_if(|(other, _)| *other == id).map(|(_, row)| row)
    }

    fn read_page(&mut self, first: JobId) {
        let (from, to) = match self.newest_first {
            true => (vec![JOB_STATE], [&job_key(JOB_STATE, first)[..], &[0]].concat()),
            false => (job_key(JOB_STATE, first).to_vec(), vec![JOB_STATE + 1]),
        };
        let mut bytes = 0;
        self.is_last_page = true;
        self.rows.scan(&from, &to, self.newest_first, &mut |key, row| {
            self.page.extend(job_of(key).map(|id| (id, row.to_vec())));
            bytes += row.len();
            self.is_last_page = self.page.len() < PAGE_ROWS && bytes < PAGE_BYTES;
            self.is_last_page
        });
    }
}

/// Returns the key of a job's row in `table`.
pub(super) fn job_key(table: u8, id: JobId) -> [u8; 17] {
    let mut key = [table; 17];
    key[1..].copy_from_slice(&id.0.to_be_bytes());
    key
}

/// Returns the id of the job in a row's key.
pub(super) fn job_of(key: &[u8]) -> Option<JobId> {
    let bytes: [u8; 16] = key.get(1..)?.try_into().ok()?;
    Some(JobId(u128::from_be_bytes(bytes)))
}

/// Decodes the row of a job together with its state row.
pub(in crate::ledger) fn decode_stored_job(rows: &dyn Rows, key: &[u8], row: &[u8]) -> Result<Box<Job>, LoadError> {
    decode(key, row, |id| rows.read(&job_key(JOB_STATE, id)))
}
