//! Idempotency keys: a repeated submit with the same key returns the first job instead of creating another one.

use super::unique_keys;
use crate::ledger::Ledger;
use crate::planted::is_planted;
use crate::rows::tables;
use relais_protocol::codec;
use relais_protocol::ids::JobId;
use relais_protocol::job::KeyRow;
use relais_protocol::record::{Outcome, Refusal};
use relais_protocol::spec::JobSpec;
use relais_protocol::time::UnixMs;

/// The lifetime of an idempotency key, in ms.
pub(in crate::ledger) const KEY_KEPT_MS: u64 = 24 * 3_600_000;

impl Ledger {
    /// Returns the answer to a submit whose idempotency key is already in use, or `None` if it is not.
    pub(in crate::ledger) fn find_by_idempotency_key(&self, spec: &JobSpec, body_hash: u64) -> Option<Outcome> {
        let key = spec.options().idempotency_key.as_ref().filter(|_| !is_planted("dedupe-skipped"))?;
        let row = self.idempotency_key_row(key)?;
        let known = match self.groups.find_submitted(row.job) {
            Some(group) => group,
            None => {
                let job = self.jobs.read(&self.overlay, row.job)?;
                Outcome::Submitted { id: job.id, deduplicated: true, state: job.state.name() }
            }
        };
        Some(if row.body_hash == body_hash { known } else { Outcome::Refused(Refusal::KeyReused(row.job)) })
    }

    pub(in crate::ledger) fn store_idempotency_key(&mut self, spec: &JobSpec, job: JobId, body_hash: u64) {
        let Some(key) = spec.options().idempotency_key.as_ref() else { return };
        let ends_at = Self::idempotency_key_end(self.now());
        let row = KeyRow { job, body_hash, ends_at, changed: self.stamp() };
        self.write_idempotency_key(key, &row);
    }

    pub(super) fn write_idempotency_key(&mut self, key: &str, row: &KeyRow) {
        self.overlay
            .write(tables::key(tables::IDEMPOTENCY_KEY, key.as_bytes()), Some(codec::encode(codec::FORMAT, row)));
        self.overlay.write(expiry_key(row.ends_at, key.as_bytes()), Some(Vec::new()));
    }

    /// Returns the row of `key` unless it has expired.
    pub(in crate::ledger) fn idempotency_key_row(&self, key: &str) -> Option<KeyRow> {
        let row_key = tables::key(tables::IDEMPOTENCY_KEY, key.as_bytes());
        let row: KeyRow = tables::decode_row(&row_key, &self.overlay.read(&row_key)?).ok()?;
        (row.ends_at > self.now()).then_some(row)
    }

    /// Removes expired keys, up to the limit of an entry.
    pub(in crate::ledger) fn remove_expired_idempotency_keys(&mut self) {
        for end in self.expired_key_rows(&[tables::IDEMPOTENCY_KEY_EXPIRY], &expiry_key(self.now().plus(1), &[])) {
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
    let mut id = at.0.to_be_bytes().to_vec();
    id.extend_from_slice(key);
    tables::key(tables::IDEMPOTENCY_KEY_EXPIRY, &id)
}
