//! Idempotency keys: a repeated submit with the same key returns the first job instead of creating another one.
//!
//! If retention deletes the job before its key expires, a small [row](DeletedJob) answers in its place.

use super::unique_keys;
use crate::ledger::Ledger;
use crate::planted::is_planted;
use crate::rows::tables;
use relais_protocol::codec;
use relais_protocol::feature::Feature;
use relais_protocol::group::{GroupId, GroupRow};
use relais_protocol::ids::JobId;
use relais_protocol::job::{Job, KeyRow};
use relais_protocol::record::{Outcome, Refusal};
use relais_protocol::retention::DeletedJob;
use relais_protocol::spec::JobSpec;
use relais_protocol::time::UnixMs;

/// The lifetime of an idempotency key, in ms.
pub(in crate::ledger) const KEY_KEPT_MS: u64 = 24 * 3_600_000;
/// An entry looks at so many rows of deleted jobs.
const DELETED_JOBS_PER_ENTRY: usize = 2_000;

impl Ledger {
    /// Returns the answer to a submit whose idempotency key is already in use, or `None` if it is not.
    pub(in crate::ledger) fn find_by_idempotency_key(&self, spec: &JobSpec, body_hash: u64) -> Option<Outcome> {
        let key = spec.options().idempotency_key.as_ref().filter(|_| !is_planted("dedupe-skipped"))?;
        let row = self.idempotency_key_row(key)?;
        let known = self.groups.find_submitted(row.job).or_else(|| self.answer_to_repeat(row.job))?;
        Some(if row.body_hash == body_hash { known } else { Outcome::Refused(Refusal::KeyReused(row.job)) })
    }

    fn answer_to_repeat(&self, id: JobId) -> Option<Outcome> {
        if let Some(state) = self.jobs.state(&self.overlay, id) {
            return Some(Outcome::Submitted { id, deduplicated: true, state });
        }

        let deleted = self.deleted_job(id)?;
        Some(match deleted.members {
            Some(count) => Outcome::Grouped { id: GroupId::of(id), count, deduplicated: true },
            None => Outcome::Submitted { id, deduplicated: true, state: deleted.state },
        })
    }

    /// Returns what is left of a job or a group that retention has deleted while its idempotency key was valid.
    #[must_use]
    pub fn deleted_job(&self, id: JobId) -> Option<DeletedJob> {
        let key = tables::key_of_job(tables::DELETED_JOB, id);
        tables::decode_row(&key, &self.overlay.read(&key)?).ok()
    }

    /// Must be called when retention deletes a job.
    pub(super) fn keep_key_of_job(&mut self, job: &Job) {
        if job.spec.options().idempotency_key.is_none() || is_planted("forgets-keyed") {
            return;
        }

        self.store_deleted_job(DeletedJob {
            id: job.id,
            state: job.state.name(),
            members: None,
            queues: job.spec.queues().map(str::to_owned).collect(),
            ends_at: Self::idempotency_key_end(job.created_at),
            changed: self.stamp(),
        });
    }

    /// Must be called before the template of a group is deleted.
    pub(in crate::ledger) fn keep_key_of_group(&mut self, group: &GroupRow) {
        if group.keyed
            && self.entry_has(Feature::History)
            && let Some((_, state)) = group.ended
            && let Some(template) = self.group_spec(group.id)
        {
            self.store_deleted_job(DeletedJob {
                id: group.id.as_job(),
                state,
                members: Some(group.count),
                queues: template.spec.queues().map(str::to_owned).collect(),
                ends_at: Self::idempotency_key_end(group.created_at),
                changed: self.stamp(),
            });
        }
    }

    pub(in crate::ledger) fn store_deleted_job(&mut self, mut row: DeletedJob) {
        if row.ends_at > self.now() {
            row.changed = self.stamp();
            self.overlay
                .write(tables::key_of_job(tables::DELETED_JOB, row.id), Some(codec::encode(codec::FORMAT, &row)));
        }
    }

    /// Their ids begin with the time of the submit, so the expired rows come first.
    fn remove_expired_deleted_jobs(&mut self) {
        let now = self.now();
        let mut expired = Vec::new();
        let mut rows_read = 0;
        self.overlay.scan(&[tables::DELETED_JOB], &[tables::DELETED_JOB + 1], false, |key, row| {
            let ends_at = tables::decode_row::<DeletedJob>(key, row).map_or(now, |row| row.ends_at);
            if ends_at <= now {
                expired.push(key.to_vec());
            }

            rows_read += 1;
            let is_of_wrong_clock = ends_at > Self::idempotency_key_end(now);
            (ends_at <= now || is_of_wrong_clock) && rows_read < DELETED_JOBS_PER_ENTRY
        });

        for key in expired {
            self.overlay.write(key, None);
        }
    }

    pub(in crate::ledger) fn store_idempotency_key(&mut self, spec: &JobSpec, job: JobId, body_hash: u64) {
        let Some(key) = spec.options().idempotency_key.as_ref() else { return };
        let ends_at = Self::idempotency_key_end(self.now());
        let row = KeyRow { job, body_hash, ends_at, changed: self.stamp() };
        self.write_idempotency_key(key, &row);
    }

    pub(super) fn write_idempotency_key(&mut self, key: &str, row: &KeyRow) {
        self.jobs.key_filter.add(key.as_bytes(), row.ends_at);
        self.overlay
            .write(tables::key(tables::IDEMPOTENCY_KEY, key.as_bytes()), Some(codec::encode(codec::FORMAT, row)));
        self.overlay.write(expiry_key(row.ends_at, key.as_bytes()), Some(Vec::new()));
    }

    /// Returns the row of `key` unless it has expired.
    pub(in crate::ledger) fn idempotency_key_row(&self, key: &str) -> Option<KeyRow> {
        if !self.jobs.key_filter.may_have(key.as_bytes()) {
            return None;
        }

        let row_key = tables::key(tables::IDEMPOTENCY_KEY, key.as_bytes());
        let row: KeyRow = tables::decode_row(&row_key, &self.overlay.read(&row_key)?).ok()?;
        (row.ends_at > self.now()).then_some(row)
    }

    /// Removes expired keys, up to the limit of an entry.
    pub(in crate::ledger) fn remove_expired_idempotency_keys(&mut self) {
        self.remove_expired_deleted_jobs();

        let ends = self.expired_key_rows(&[tables::IDEMPOTENCY_KEY_EXPIRY], &expiry_key(self.now().plus(1), &[]));
        let oldest = ends.first().and_then(|end| end[1..].first_chunk::<8>());
        let oldest = oldest.map_or(self.now(), |time| UnixMs(u64::from_be_bytes(*time)));
        self.jobs.key_filter.forget_before(oldest);

        for end in ends {
            let row_key = tables::key(tables::IDEMPOTENCY_KEY, &end[9..]);
            let row = self.overlay.read(&row_key).and_then(|row| tables::decode_row::<KeyRow>(&row_key, &row).ok());
            if row.is_some_and(|row| row.ends_at <= self.now()) {
                self.overlay.write(row_key, None);
            }
            self.overlay.write(end, None);
        }
    }

    /// Corrects keys that would live too long because the clock was ahead by `ms` when they were stored, up to the
    /// limit of an entry. Returns whether there may be more of them.
    pub(in crate::ledger) fn correct_idempotency_keys(&mut self, ms: u64) -> bool {
        let latest = Self::idempotency_key_end(self.now());
        let ends = self.expired_key_rows(&expiry_key(latest.plus(1), &[]), &[tables::IDEMPOTENCY_KEY_EXPIRY + 1]);
        for end in &ends {
            self.overlay.write(end.clone(), None);
            let key = String::from_utf8_lossy(&end[9..]);
            let row_key = tables::key(tables::IDEMPOTENCY_KEY, key.as_bytes());
            let row = self.overlay.read(&row_key).and_then(|row| tables::decode_row::<KeyRow>(&row_key, &row).ok());
            if let Some(row) = row.filter(|row| row.ends_at > latest) {
                let ends_at = UnixMs(row.ends_at.0.saturating_sub(ms)).min(latest);
                self.write_idempotency_key(&key, &KeyRow { ends_at, ..row });
            }
        }
        !ends.is_empty()
    }

    /// Returns whether there is an expired idempotency key or unique key.
    pub(in crate::ledger) fn has_expired_keys(&self, now: UnixMs) -> bool {
        let until = now.plus(1);
        let mut found = false;
        for (from, to) in [
            (tables::IDEMPOTENCY_KEY_EXPIRY, expiry_key(until, &[])),
            (tables::UNIQUE_KEY_EXPIRY, unique_keys::expiry_key(until, "")),
        ] {
            self.overlay.scan(&[from], &to, false, |_, _| {
                found = true;
                false
            });
        }
        found
    }

    /// Returns when a key that is stored at this time becomes free.
    pub(in crate::ledger) fn idempotency_key_end(stored_at: UnixMs) -> UnixMs {
        stored_at.plus(KEY_KEPT_MS)
    }
}

fn expiry_key(at: UnixMs, key: &[u8]) -> Vec<u8> {
    [&[tables::IDEMPOTENCY_KEY_EXPIRY][..], &at.0.to_be_bytes(), key].concat()
}
