//! Idempotency keys: a repeated submit with the same key returns the first job instead of creating another one.
//!
//! If retention deletes the job before its key expires, the row of the key answers in its place.

mod hashed;
mod text;
mod text_filter;

pub(super) use hashed::HashedKeys;
pub(in crate::ledger) use hashed::decode as decode_hashed_key;
pub(super) use text_filter::TextFilter;

use super::unique_keys;
use crate::ledger::Ledger;
use crate::planted::is_planted;
use crate::rows::tables;
use relais_protocol::cluster::settings::IDEMPOTENCY_RETENTION_MS_MAX;
use relais_protocol::feature::Feature;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::group::{GroupId, GroupRow};
use relais_protocol::jobs::idempotency::{HashedKey, JobRemains, KeyHash};
use relais_protocol::jobs::job::{Job, KeyRow};
use relais_protocol::jobs::retention::DeletedJob;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::{Outcome, Refusal};
use relais_protocol::time::UnixMs;

/// The longest life of an idempotency key, in ms.
pub(in crate::ledger) const KEY_KEPT_MS: u64 = IDEMPOTENCY_RETENTION_MS_MAX;
/// An entry removes or corrects so many keys.
const KEYS_PER_ENTRY: usize = 1_000;

/// A key as a request has it, or as the other side of a split has stored it.
#[derive(Clone, Copy)]
pub(in crate::ledger) enum Key<'a> {
    Text(&'a str),
    Hash(KeyHash),
}

impl Key<'_> {
    fn hash(self) -> KeyHash {
        match self {
            Self::Text(text) => KeyHash::of(text),
            Self::Hash(hash) => hash,
        }
    }
}

impl Ledger {
    /// Returns the answer to a submit whose idempotency key is already in use, or `None` if it is not.
    pub(in crate::ledger) fn find_by_idempotency_key(&self, spec: &JobSpec, body_hash: u64) -> Option<Outcome> {
        let key = spec.scoped_idempotency_key().filter(|_| !is_planted("dedupe-skipped"))?;
        let row = self.idempotency_key_row(Key::Text(&key))?;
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

    /// Returns the row of `key` unless it has expired.
    pub(in crate::ledger) fn idempotency_key_row(&self, key: Key<'_>) -> Option<KeyRow> {
        let hashed = self.jobs.hashed_keys.find(&self.overlay, key.hash()).map(|(job, key)| key.row_of(job));
        hashed.filter(|row| row.ends_at > self.now()).or_else(|| match key {
            Key::Text(text) => self.text_key_row(text),
            Key::Hash(_) => None,
        })
    }

    pub(in crate::ledger) fn store_idempotency_key(&mut self, spec: &JobSpec, job: JobId, body_hash: u64) {
        let Some(key) = spec.scoped_idempotency_key() else { return };
        let row = KeyRow { job, body_hash, ends_at: self.idempotency_key_end(self.now()), changed: self.stamp() };
        self.write_idempotency_key(Key::Text(&key), &row);
    }

    pub(super) fn write_idempotency_key(&mut self, key: Key<'_>, row: &KeyRow) {
        if let Key::Text(text) = key
            && !self.entry_has(Feature::HashedKeys)
        {
            return self.write_text_key(text, row);
        }

        let (hash, mut remains) = (key.hash(), None);
        if let Some((job, before)) = self.jobs.hashed_keys.find(&self.overlay, hash) {
            self.jobs.hashed_keys.remove(&mut self.overlay, job, &before);
            remains = before.remains.filter(|_| job == row.job);
        }
        let KeyRow { job, body_hash, ends_at, changed } = *row;
        self.jobs.hashed_keys.insert(&mut self.overlay, job, &HashedKey { hash, body_hash, ends_at, changed, remains });
    }

    /// Returns when a key that is stored at this time becomes free.
    pub(super) fn idempotency_key_end(&self, stored_at: UnixMs) -> UnixMs {
        let has_setting = self.entry_has(Feature::HashedKeys);
        stored_at.plus(if has_setting { self.settings().idempotency_retention_ms } else { KEY_KEPT_MS })
    }

    /// Returns what is left of a job or a group that retention has deleted while its idempotency key was valid.
    #[must_use]
    pub fn deleted_job(&self, id: JobId) -> Option<DeletedJob> {
        if let Some(HashedKey { remains: Some(remains), ends_at, changed, .. }) =
            HashedKeys::of_deleted_job(&self.overlay, id)
        {
            let JobRemains { state, members, queues } = remains;
            return (ends_at > self.now()).then_some(DeletedJob { id, state, members, queues, ends_at, changed });
        }

        let key = tables::key_of_job(tables::DELETED_JOB, id);
        tables::decode_row(&key, &self.overlay.read(&key)?).ok()
    }

    /// Must be called when retention deletes a job.
    pub(super) fn keep_key_of_job(&mut self, job: &Job) {
        if job.spec.options().idempotency_key.is_some() && !is_planted("forgets-keyed") {
            self.keep_key(job.id, &job.spec, job.created_at, job.state.name(), None);
        }
    }

    /// Must be called before the template of a group is deleted.
    pub(in crate::ledger) fn keep_key_of_group(&mut self, group: &GroupRow) {
        if group.keyed
            && self.entry_has(Feature::History)
            && let Some((_, state)) = group.ended
            && let Some(template) = self.group_spec(group.id)
        {
            self.keep_key(group.id.as_job(), &template.spec, group.created_at, state, Some(group.count));
        }
    }

    fn keep_key(&mut self, id: JobId, spec: &JobSpec, created_at: UnixMs, state: StateName, members: Option<u32>) {
        let key = &*spec.scoped_idempotency_key().unwrap_or_default();
        let queues = || spec.queues().map(str::to_owned).collect();
        if self.keep_remains(id, KeyHash::of(key), JobRemains { state, members, queues: queues() }) {
            return;
        }

        // The key has expired, is stored as text, or has gone to another job in a merge.
        let is_text = self.text_key_row(key).is_some();
        let ends_at = if is_text { created_at.plus(KEY_KEPT_MS) } else { self.idempotency_key_end(created_at) };
        self.store_deleted_job(DeletedJob { id, state, members, queues: queues(), ends_at, changed: self.stamp() });
    }

    /// Returns `false` if the job has no row with this hash.
    pub(super) fn keep_remains(&mut self, job: JobId, hash: KeyHash, remains: JobRemains) -> bool {
        let Some(key) = self.jobs.hashed_keys.get(&self.overlay, job, hash) else { return false };
        HashedKeys::update(&mut self.overlay, job, &HashedKey { remains: Some(remains), ..key });
        true
    }

    /// Removes expired keys, up to the limit of an entry.
    pub(in crate::ledger) fn remove_expired_idempotency_keys(&mut self) {
        self.remove_expired_text_keys();
        for (job, key) in self.jobs.hashed_keys.expired(&self.overlay, self.now(), KEYS_PER_ENTRY) {
            self.jobs.hashed_keys.remove(&mut self.overlay, job, &key);
        }
    }

    /// Corrects keys that would live too long because the clock was ahead by `ms` when they were stored, up to the
    /// limit of an entry. Returns whether there may be more of them.
    pub(in crate::ledger) fn correct_idempotency_keys(&mut self, ms: u64) -> bool {
        let latest = self.now().plus(KEY_KEPT_MS);
        let wrong = self.jobs.hashed_keys.ending_after(&self.overlay, latest, KEYS_PER_ENTRY);
        for (job, key) in &wrong {
            let ends_at = UnixMs(key.ends_at.0.saturating_sub(ms)).min(latest);
            self.jobs.hashed_keys.remove(&mut self.overlay, *job, key);
            self.jobs.hashed_keys.insert(&mut self.overlay, *job, &HashedKey { ends_at, ..key.clone() });
        }
        self.correct_text_keys(ms) || !wrong.is_empty()
    }

    /// Returns whether there is an expired idempotency key or unique key.
    pub(crate) fn has_expired_keys(&self, now: UnixMs) -> bool {
        let until = now.plus(1);
        let mut found = self.jobs.hashed_keys.has_expired(now);
        for (from, to) in [
            (tables::IDEMPOTENCY_KEY_EXPIRY, text::expiry_key(until, &[])),
            (tables::UNIQUE_KEY_EXPIRY, unique_keys::expiry_key(until, "")),
        ] {
            self.overlay.scan(&[from], &to, false, |_, _| {
                found = true;
                false
            });
        }
        found
    }
}
