//! Exports and merges jobs and their idempotency keys after a split.

use super::idempotency::{Key, decode_hashed_key};
use crate::ledger::merge::join::{end_superseded_attempts, join_keys};
use crate::ledger::merge::{ChunkBuilder, MergeOrder, Rank, Split, has_used_its_only_start, parse_key};
use crate::ledger::{Event, Ledger};
use crate::rows::tables;
use relais_protocol::cluster::history::Stamp;
use relais_protocol::cluster::merge::{MergeRow, Merged};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::group::completion_of;
use relais_protocol::jobs::idempotency::HashedKey;
use relais_protocol::jobs::job::{Job, KeyRow};
use relais_protocol::jobs::spec::{Condition, Dependency, Origin};
use relais_protocol::jobs::state::{JobState, StateName};
use relais_protocol::reason::why;

/// Returns whether one side started an attempt without knowing of the other side's attempt or success.
fn has_started_twice(own: &Job, incoming: &Job) -> bool {
    let has_new_attempt = |version: &Job, other: &Job| {
        version.attempts.iter().any(|attempt| other.attempts.iter().all(|known| known.fence != attempt.fence))
    };
    let [is_new_here, is_new_there] = [has_new_attempt(own, incoming), has_new_attempt(incoming, own)];
    let [succeeded_here, succeeded_there] = [own, incoming].map(|job| job.state == JobState::Succeeded);

    is_new_here && (is_new_there || succeeded_there) || is_new_there && succeeded_here
}

impl Ledger {
    pub(in crate::ledger) fn merge_job(&mut self, incoming: Job, split: Split, merged: &mut Merged) {
        let id = incoming.id;
        if crate::planted::is_planted("merge-drops-rows") && id.0 % 7 == 0 {
            return;
        }
        if self.tombstones.has_job(id, incoming.rerun) {
            return;
        }
        let before = match self.take_job(id) {
            // The other side has not touched the job, and here retention has deleted it.
            None if incoming.changed <= split.since && split.order == MergeOrder::WorkFirst => return,
            None => {
                self.note_merged_job(&incoming, None, split);
                None
            }
            Some(own) => {
                let joined = self.combine(&own, &incoming, split);
                if joined != own || split.has_two_histories {
                    self.note_merged_job(&joined, Some([&own, &incoming].map(Rank::of)), split);
                }
                if joined == own {
                    self.jobs.put_back(own);
                    return;
                }
                if has_started_twice(&own, &incoming) {
                    self.alert_on_duplicate(&joined);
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
        end_superseded_attempts(&mut job, self.now(), self.rules_in_force());
        job.changed = self.stamp();
        merged.jobs += 1;
        merged.duplicates += job.duplicate_executions().saturating_sub(duplicates);
        self.groups.mark_healing(id, job.changed);
        if split.order == MergeOrder::WorkFirst && job.rerun == 0 && job.cancel.is_none() && !job.state.is_terminal() {
            job.cancel = self.groups.cancel_of_member(id, self.rules_in_force());
        }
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

    /// Opens a job again that has failed during the split, unless the other side has ended it, too. Returns whether it did.
    pub(in crate::ledger) fn reopen_if_one_sided(&mut self, id: JobId, since: Stamp) -> bool {
        let is_in_split = |stamp: Stamp| stamp.0 > since.0;
        let is_one_sided = self.job(id).is_some_and(|job| {
            let has_other_end = job.rerun > 0 || job.endings.iter().any(|ending| is_in_split(ending.at));
            Rank::of(&job) == Rank::Failed && is_in_split(job.state_stamp) && !has_other_end
        });

        if is_one_sided {
            self.reopen_job(id);
        }
        is_one_sided
    }

    /// Counts the end of a job that another attempt had failed before a merge opened it again.
    pub(super) fn count_if_duplicate(&mut self, job: &Job) {
        let had_other_end = job.endings.iter().any(|ending| ending.rerun == job.rerun && ending.fence.is_some());
        self.count_duplicates(u32::from(had_other_end && job.ended_by.is_some()));
    }

    /// Takes back the failure of a job. Unlike a retry, this is no decision that would win the next merge.
    pub(in crate::ledger) fn reopen_job(&mut self, id: JobId) {
        let Some(mut job) = self.take_job(id) else { return };
        job.endings.extend(job.ending());
        job.endings.sort();

        // The merge may have opened a parent again, too.
        let is_open = |parent: &Dependency| self.state_of_work(parent.job).is_some_and(|state| !state.is_terminal());
        let must_wait = job.spec.options().depends_on.iter().any(is_open) || self.failed_parent(&job).is_some();
        let ready = if must_wait { JobState::Blocked } else { self.unblocked_state(&job) };
        self.begin_anew(job, ready);
    }

    /// Lets an `on_complete` job that was told of an overruled failure run again, when its job or group has really ended.
    pub(in crate::ledger) fn review_completion(&mut self, of: JobId) {
        let state = self.state_of_work(of);
        let was_retried = self.job(of).is_some_and(|job| job.rerun > 0);
        let Some(mut job) = self.take_job(completion_of(of)) else { return };

        let was_misled = matches!(
            job.spec.options().origin,
            Some(Origin::Completion { state: told, .. }) if told != StateName::Succeeded && Some(told) != state
        );
        let cannot_repeat = job.spec.fields.only_on_failure().is_some() || job.has_dropped_payload();
        let must_stay = job.state == JobState::Blocked
            || job.is_cancelled_on_purpose()
            || has_used_its_only_start(&job)
            || cannot_repeat;
        if !was_misled || was_retried || must_stay {
            return self.jobs.put_back(job);
        }
        self.unindex(&job);
        self.queues.count_out(&job);

        job.endings.extend(job.ending());
        job.spec_mut().options.get_or_insert_default().depends_on =
            vec![Dependency { job: of, on: Condition::Finished }];
        let rerun = job.rerun.saturating_add(1);
        let mut job =
            Job { rerun, state: JobState::Blocked, failures: 0, losses: 0, error: None, finished_at: None, ..job };

        end_superseded_attempts(&mut job, self.now(), self.rules_in_force());
        self.enter_state(job, JobState::Blocked);
    }

    fn merge_key(&mut self, key: Key<'_>, row: KeyRow, merged: &mut Merged) {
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

    pub(in crate::ledger) fn merge_text_key(&mut self, key: &str, row: KeyRow, merged: &mut Merged) {
        self.merge_key(Key::Text(key), row, merged);
    }

    pub(in crate::ledger) fn merge_hashed_key(&mut self, job: JobId, key: HashedKey, merged: &mut Merged) {
        self.merge_key(Key::Hash(key.hash), key.row_of(job), merged);
        if let Some(remains) = key.remains {
            self.keep_remains(job, key.hash, remains);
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
        let key = job.spec.scoped_idempotency_key().map(std::borrow::Cow::into_owned);
        let ends_at = self.idempotency_key_end(job.created_at);
        let Some(key) = key.filter(|_| ends_at > self.now() && job.alias_of.is_none()) else {
            self.jobs.put_back(job);
            return;
        };
        let owner =
            self.idempotency_key_row(Key::Text(&key)).filter(|owner| !self.is_key_free(owner) && owner.job != id);
        match owner {
            Some(owner) if (owner.changed, owner.job) < (job.submit_stamp, id) => {
                self.mark_as_alias(job, &owner, merged)
            }
            _ => {
                let row = KeyRow { job: id, body_hash: job.body_hash, changed: job.submit_stamp, ends_at };
                self.jobs.put_back(job);
                self.merge_text_key(&key, row, merged);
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
        if !job.attempts.is_empty() && job.body_hash == owner.body_hash {
            self.alert_on_duplicate(&job);
        }
        if has_started || job.body_hash != owner.body_hash {
            self.jobs.put(job);
            return;
        }
        job.cancel = Some(self.cancel_request(why::duplicate_idempotency_key(owner.job)));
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

    pub(in crate::ledger) fn export_hashed_keys(
        &self,
        since: Stamp,
        after: Option<&[u8]>,
        chunk: &mut ChunkBuilder,
    ) -> bool {
        let from = [&[tables::HASHED_KEY], after.unwrap_or_default(), &[0]].concat();
        let mut is_complete = true;
        self.overlay.scan(&from, &[tables::HASHED_KEY + 1], false, |row_key, row| {
            if let Ok((job, key)) = decode_hashed_key(row_key, row)
                && key.changed > since
                && key.ends_at > self.now()
            {
                is_complete = chunk.push(row_key[1..].to_vec(), MergeRow::HashedKey(job, Box::new(key)));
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
        let with_open_work = self.exports_open_work(since);
        self.jobs.newest_first(&self.overlay, JobId(0), to, |job| {
            if job.changed > since || with_open_work && !job.state.is_terminal() {
                is_complete = chunk.push(job.id.0.to_be_bytes().to_vec(), MergeRow::Job(Box::new(job.clone())));
            }
            is_complete
        });
        is_complete
    }
}
