//! Idempotency keys as the rules up to 7 store them: by their text, with an index of their expiry and a row for a deleted job.
//!
//! Such keys hold until they expire, so an upgrade moves none of them.

use super::KEY_KEPT_MS;
use crate::ledger::Ledger;
use crate::rows::tables;
use relais_protocol::codec;
use relais_protocol::jobs::job::KeyRow;
use relais_protocol::jobs::retention::DeletedJob;
use relais_protocol::time::UnixMs;

/// An entry looks at so many rows of deleted jobs.
const DELETED_JOBS_PER_ENTRY: usize = 2_000;

impl Ledger {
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
            let is_of_wrong_clock = ends_at > now.plus(KEY_KEPT_MS);
            (ends_at <= now || is_of_wrong_clock) && rows_read < DELETED_JOBS_PER_ENTRY
        });

        for key in expired {
            self.overlay.write(key, None);
        }
    }

    pub(super) fn write_text_key(&mut self, key: &str, row: &KeyRow) {
        self.jobs.text_filter.add(key.as_bytes(), row.ends_at);
        self.overlay
            .write(tables::key(tables::IDEMPOTENCY_KEY, key.as_bytes()), Some(codec::encode(codec::FORMAT, row)));
        self.overlay.write(expiry_key(row.ends_at, key.as_bytes()), Some(Vec::new()));
    }

    /// Returns the row of `key` unless it has expired.
    pub(super) fn text_key_row(&self, key: &str) -> Option<KeyRow> {
        if !self.jobs.text_filter.may_have(key.as_bytes()) {
            return None;
        }

        let row_key = tables::key(tables::IDEMPOTENCY_KEY, key.as_bytes());
        let row: KeyRow = tables::decode_row(&row_key, &self.overlay.read(&row_key)?).ok()?;
        (row.ends_at > self.now()).then_some(row)
    }

    /// Removes expired keys, up to the limit of an entry.
    pub(super) fn remove_expired_text_keys(&mut self) {
        self.remove_expired_deleted_jobs();

        let ends = self.expired_key_rows(&[tables::IDEMPOTENCY_KEY_EXPIRY], &expiry_key(self.now().plus(1), &[]));
        let oldest = ends.first().and_then(|end| end[1..].first_chunk::<8>());
        let oldest = oldest.map_or(self.now(), |time| UnixMs(u64::from_be_bytes(*time)));
        self.jobs.text_filter.forget_before(oldest);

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
    pub(super) fn correct_text_keys(&mut self, ms: u64) -> bool {
        let latest = self.now().plus(KEY_KEPT_MS);
        let ends = self.expired_key_rows(&expiry_key(latest.plus(1), &[]), &[tables::IDEMPOTENCY_KEY_EXPIRY + 1]);
        for end in &ends {
            self.overlay.write(end.clone(), None);
            let key = String::from_utf8_lossy(&end[9..]);
            let row_key = tables::key(tables::IDEMPOTENCY_KEY, key.as_bytes());
            let row = self.overlay.read(&row_key).and_then(|row| tables::decode_row::<KeyRow>(&row_key, &row).ok());
            if let Some(row) = row.filter(|row| row.ends_at > latest) {
                let ends_at = UnixMs(row.ends_at.0.saturating_sub(ms)).min(latest);
                self.write_text_key(&key, &KeyRow { ends_at, ..row });
            }
        }
        !ends.is_empty()
    }
}

pub(super) fn expiry_key(at: UnixMs, key: &[u8]) -> Vec<u8> {
    [&[tables::IDEMPOTENCY_KEY_EXPIRY][..], &at.0.to_be_bytes(), key].concat()
}
