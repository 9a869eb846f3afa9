//! Exports and merges jobs and their idempotency keys after a split.

use super::idempotency::KEY_KEPT_MS;
use crate::ledger::merge::join::{end_superseded_attempts, join_jobs, join_keys};
use crate::ledger::merge::{ChunkBuilder, parse_key};
use crate::ledger::{Event, Ledger};
use crate::rows::tables;
use relais_protocol::history::Stamp;
use relais_protocol::ids::JobId;
use relais_protocol::job::{Cancel, Job, KeyRow};
use relais_protocol::merge::{MergeRow, Merged};
use relais_protocol::state::JobState;

impl Ledger {
    pub(in crate::ledger) fn merge_job(&mut self, incoming: Job, merged: &mut Merged) {
        let id = incoming.id;
        if crate::planted::is_planted("merge-drops-rows") && id.0 % 7 == 0 {
            return;
        }
        if self.tombstones.has_job(id, incoming.rerun) {
            return;
        }
        let before = match self.take_job(id) {
            None => None,
            Some(own) => {
                let joined = join_jobs(&own, &incoming);
                if joined == own {
                    self.jobs.put_back(own);
                    return;
                }
                self.unindex(&own);
                self.queues.count_out(&own);
                Some((joined, own))
            }
        };
        let (mut job, duplicates) = match before {
            Some((joined, own)) => {
                self.use_files(&joined.spec);
                self.release_files(&own.spec);
                (joined, own.duplicate_executions())
            }
            None => {
                self.use_files(&incoming.spec);
                (incoming, 0)
            }
        };
        end_superseded_attempts(&mut job, self.now());
        job.changed = self.stamp();
        merged.jobs += 1;
        merged.duplicates += job.duplicate_executions().saturating_sub(duplicates);
        self.groups.mark_healing(id, job.changed);
        self.keep_waiting(&job);
        self.index_and_store(job);
        self.after_merge(id, merged);
    }

    /// Updates everything that depends on a merged job.
    fn after_merge(&mut self, id: JobId, merged: &mut Merged) {
        self.resolve_key_conflict(id, merged);
        self.take_or_contest_unique(id);
        let Some(job) = self.take_job(id) else { return };
        match job.state {
            JobState::Running { .. } if !job.role().takes_slot() => {
                let is_cancelled = job.cancel.is_some();
                self.jobs.put_back(job);
                if is_cancelled {
                    self.cancel_without_slot(id);
                }
            }
            JobState::Running { node, fence, .. } => {
                let is_cancelled = job.cancel.is_some();
                self.jobs.put_back(job);
                if !self.adopt_attempt(id, node) {
                    self.lose_attempt(id);
                } else if is_cancelled {
                    self.events.push(Event::CancelRequested { job: id, node, fence });
                }
            }
            ref state if !state.is_terminal() && job.cancel.is_some() => self.end_cancelled(job),
            JobState::Queued if self.removed_node_of(&job).is_some() || !job.role().takes_slot() => {
                self.change_state(job, JobState::Queued)
            }
            _ => self.jobs.put_back(job),
        }
    }

    pub(in crate::ledger) fn merge_key(&mut self, key: &str, row: KeyRow, merged: &mut Merged) {
        if row.ends_at <= self.now() || self.is_key_free(&row) {
            return;
        }
        let Some(own) = self.idempotency_key_row(key).filter(|own| !self.is_key_free(own)) else {
            self.write_idempotency_key(key, &row);
            return;
        };
        let joined = join_keys(&own, &row);
        if joined != own {
            self.write_idempotency_key(key, &joined);
        }
        // If the other side has the later job, it is handled when its row arrives, after the keys.
        if joined.job != own.job
            && let Some(job) = self.take_job(own.job)
        {
            self.mark_as_alias(job, &joined, merged);
        }
    }

    /// Returns whether the key belongs to a deleted job and can be used again.
    pub(in crate::ledger) fn is_key_free(&self, row: &KeyRow) -> bool {
        self.tombstones.has_job(row.job, 0) && self.jobs.read(&self.overlay, row.job).is_none()
    }

    /// Assigns the idempotency key of a merged job. The first job keeps the key, no matter which row was merged first.
    /// The row of the key alone is not enough: it may not have changed since the split, or its job may have been
    /// deleted here before a retry.
    fn resolve_key_conflict(&mut self, id: JobId, merged: &mut Merged) {
        let Some(job) = self.take_job(id) else { return };
        let key = job.spec.options().idempotency_key.clone();
        let ends_at = job.created_at.plus(KEY_KEPT_MS);
        let Some(key) = key.filter(|_| ends_at > self.now() && job.alias_of.is_none()) else {
            self.jobs.put_back(job);
            return;
        };
        let owner = self.idempotency_key_row(&key).filter(|owner| !self.is_key_free(owner) && owner.job != id);
        match owner {
            Some(owner) if (owner.changed, owner.job) < (job.submit_stamp, id) => {
                self.mark_as_alias(job, &owner, merged)
            }
            _ => {
                let row = KeyRow { job: id, body_hash: job.body_hash, changed: job.submit_stamp, ends_at };
                self.jobs.put_back(job);
                self.merge_key(&key, row, merged);
            }
        }
    }

    /// Marks a job as an alias of the first job with the same idempotency key. Both are kept. The alias is cancelled if
    /// it has not started, unless its request body is different: then its client was promised a job of its own.
    fn mark_as_alias(&mut self, mut job: Job, owner: &KeyRow, merged: &mut Merged) {
        if crate::planted::is_planted("merge-drops-aliases") || job.alias_of.is_some() {
            self.jobs.put_back(job);
            return;
        }
        merged.aliases += 1;
        job.alias_of = Some(owner.job);
        job.changed = self.stamp();
        let has_started = !job.attempts.is_empty() || job.state.is_terminal();
        if has_started || job.body_hash != owner.body_hash {
            self.jobs.put(job);
            return;
        }
        let reason = format!("job {} had been submitted under its key on the other side of a split", owner.job);
        job.cancel = Some(Cancel { at: self.now(), reason });
        self.end_cancelled(job);
    }

    /// Deletes a job that the other side has deleted, unless this side has retried it since.
    pub(in crate::ledger) fn merge_job_removal(&mut self, job: JobId, rerun: u16, merged: &mut Merged) {
        if self.stored_summary(job).is_some_and(|summary| summary.round <= rerun) {
            self.delete_run_summary(job);
        }

        let Some(own) = self.take_job(job) else { return };
        if own.rerun > rerun {
            self.jobs.put_back(own);
            return;
        }
        self.unindex(&own);
        self.queues.count_out(&own);
        self.remove_unique_key(&own);
        self.remove_rows_of(&own);
        self.groups.parent_deleted(job);
        self.delete_rest_of_run(&own);
        merged.jobs += 1;
    }

    pub(in crate::ledger) fn export_keys(&self, since: Stamp, after: Option<&[u8]>, chunk: &mut ChunkBuilder) -> bool {
        let mut is_complete = true;
        let mut from = tables::key(tables::IDEMPOTENCY_KEY, after.unwrap_or_default());
        if after.is_some() {
            from.push(0);
        }
        self.overlay.scan(&from, &[tables::IDEMPOTENCY_KEY + 1], false, |full_key, row| {
            let Ok(row) = tables::decode_row::<KeyRow>(full_key, row) else { return true };
            let Ok(key) = std::str::from_utf8(&full_key[1..]) else { return true };
            if row.changed > since && row.ends_at > self.now() {
                is_complete = chunk.push(full_key[1..].to_vec(), MergeRow::Key(key.to_owned(), row));
            }
            is_complete
        });
        is_complete
    }

    pub(in crate::ledger) fn export_jobs(&self, since: Stamp, after: Option<&[u8]>, chunk: &mut ChunkBuilder) -> bool {
        let mut is_complete = true;
        // Jobs are exported newest first.
        let to = match parse_key(after).map(u128::from_be_bytes) {
            Some(0) => return true,
            Some(last) => JobId(last - 1),
            None => JobId(u128::MAX),
        };
        self.jobs.newest_first(&self.overlay, JobId(0), to, |job| {
            if job.changed > since {
                is_complete = chunk.push(job.id.0.to_be_bytes().to_vec(), MergeRow::Job(Box::new(job.clone())));
            }
            is_complete
        });
        is_complete
    }
}
