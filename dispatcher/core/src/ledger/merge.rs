//! Merges the other side of a split into this ledger.
//!
//! The dispatcher of the winning side proposes the rows of the other side in chunks, and every replica applies them.
//! [`export`] selects the rows, [`join`] combines two versions of a row, and this module updates everything that
//! depends on them.
//!
//! The first chunk raises the epoch above that of both sides. So every new fencing token is higher than all tokens that
//! the other side has issued. The dispatcher continues in the new epoch and gives every worker a full lease, including
//! those of the other side.

mod conflicts;
pub(super) mod export;
pub(super) mod join;

use super::clock::ClockError;
use super::idempotency::KEY_KEPT_MS;
use super::{Event, Ledger};
use join::{end_superseded_attempts, join_jobs, join_keys, join_nodes, join_settings, join_tokens};
use relais_protocol::fields::{Field, Fields};
use relais_protocol::history::{Side, Stamp};
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::job::{Cancel, Job, KeyRow};
use relais_protocol::merge::{Merge, MergeRow, Merged, Tombstone, TombstoneId, renamed};
use relais_protocol::node::{NodeRow, NodeState};
use relais_protocol::record::{Outcome, Refusal};
use relais_protocol::settings::{SettingRow, Settings};
use relais_protocol::state::JobState;
use relais_protocol::time::UnixMs;
use relais_protocol::token::TokenRow;

/// Corrects the times of a row if the clock of its side was ahead. If the row was created during the split, all of its
/// times are wrong.
fn correct_merged_row(row: &mut MergeRow, error: ClockError, since: Stamp) {
    let now = UnixMs(error.since.0.saturating_sub(1));
    let of = |submit_stamp: Stamp| if submit_stamp > since { ClockError { since: UnixMs(0), ..error } } else { error };
    let correct = |fields: &mut Fields| {
        if fields.set_at().is_some_and(|at| *at > now) {
            fields.set(Field::SetAt(now));
        }
    };
    match row {
        MergeRow::Job(job) => of(job.submit_stamp).correct_job(job),
        MergeRow::Group(group) => of(group.submit_stamp).correct_group(group),
        MergeRow::Node(node) => node.since = node.since.min(now),
        MergeRow::RemovedNode(node) => node.at = node.at.min(now),
        MergeRow::Tombstone(tombstone) => tombstone.at = tombstone.at.min(now),
        MergeRow::Key(_, key) => key.ends_at = key.ends_at.min(now.plus(KEY_KEPT_MS)),
        MergeRow::Schedule(schedule, log) => {
            schedule.created_at = schedule.created_at.min(now);
            log.settled = log.settled.min(now);
            correct(&mut schedule.fields);
        }
        MergeRow::AuditEntry(row) => row.at = row.at.min(now),
        MergeRow::Document(row) => {
            row.updated_at = row.updated_at.min(now);
            correct(&mut row.fields);
        }
        MergeRow::Setting(row) => correct(&mut row.fields),
        MergeRow::Queue(row) => correct(&mut row.fields),
        MergeRow::JobCheckpoint(row) => row.at = row.at.min(now),
        MergeRow::Token(_)
        | MergeRow::LimitedToken(_)
        | MergeRow::Failover(_)
        | MergeRow::GroupSpec(_)
        | MergeRow::GroupInputs(_)
        | MergeRow::FilePiece(_) => {}
    }
}

impl Ledger {
    pub(super) fn merge(&mut self, merge: Merge) -> Outcome {
        if merge.from.generation > self.head.dispatcher_term.generation {
            return Outcome::Refused(Refusal::StaleTerm);
        }
        if merge.from.epoch >= self.head.dispatcher_term.epoch {
            self.raise_epoch(merge.from.epoch);
        }
        let mut merged = Merged::default();
        // If the clock of the other side was ahead, its rows are corrected to the time of this side. If the difference
        // is small, or by earlier rules, the time continues from the later of the two.
        let error = self.clock_error_of(merge.from, merge.now);
        if error.is_none() {
            self.advance_time(merge.now);
        }
        for mut row in merge.rows {
            if let Some(error) = error {
                correct_merged_row(&mut row, error, merge.since);
            }
            self.merge_row(row, merge.since, &mut merged);
        }
        if merge.last {
            self.resolve_contested_keys(&mut merged);
            self.finish_healing();
            self.give_turns();
            self.delete_documents_without_owner();
        }
        self.head.duplicates += u64::from(merged.duplicates);
        if merge.last {
            self.head.side = Side::Both;
            self.head.unhealed = false;
            if let Some(own) = self.lineage.last_mut() {
                let from = (merge.from.generation, merge.from.epoch);
                own.healed = own.healed.max(Some(from));
            }
            self.write_lineage();
        }
        self.events.push(Event::Merged { merged, last: merge.last });
        Outcome::Merged(merged)
    }

    pub(super) fn raise_epoch(&mut self, other: relais_protocol::ids::Epoch) {
        self.head.dispatcher_term.epoch = self.head.dispatcher_term.epoch.healed(other, self.side_of_epochs());
        if let Some((node, incarnation)) = self.head.dispatcher {
            let dispatcher_term = self.head.dispatcher_term;
            self.events.push(Event::Promoted { dispatcher_term, node, incarnation, before: Some(node) });
        }
    }

    fn merge_row(&mut self, row: MergeRow, since: Stamp, merged: &mut Merged) {
        match row {
            MergeRow::Node(row) => self.merge_node(*row, since, merged),
            MergeRow::Setting(row) => self.merge_setting(row, since, merged),
            MergeRow::Token(row) => self.merge_token(row, since, merged),
            MergeRow::Failover(row) => {
                if !self.failovers.contains_key(&row.epoch) {
                    self.store_failover(*row);
                }
            }
            MergeRow::Tombstone(tombstone) => self.merge_tombstone(tombstone, merged),
            MergeRow::Key(key, row) => self.merge_key(&key, row, merged),
            MergeRow::Job(job) => self.merge_job(*job, merged),
            MergeRow::Queue(row) => self.merge_queue(*row, since, merged),
            MergeRow::Schedule(row, log) => self.merge_schedule(*row, *log, since, merged),
            MergeRow::GroupSpec(row) => self.store_group_spec(&row),
            MergeRow::GroupInputs(row) => self.store_group_inputs(&row),
            MergeRow::Group(row) => self.merge_group(*row),
            MergeRow::FilePiece(piece) => drop(self.store_file_piece(*piece)),
            MergeRow::RemovedNode(row) => self.merge_removed_node(row),
            MergeRow::AuditEntry(row) => self.merge_audit_row(*row),
            MergeRow::Document(row) => self.merge_document(*row, since, merged),
            MergeRow::JobCheckpoint(row) => self.merge_job_checkpoint(*row),
            MergeRow::LimitedToken(row) => self.merge_token(row.into(), since, merged),
        }
    }

    fn merge_node(&mut self, row: NodeRow, since: Stamp, merged: &mut Merged) {
        let id = row.id;
        if self.removed_nodes.contains_key(&id) {
            return;
        }
        self.head.next_node = self.head.next_node.max(id.0 + 1);
        let joined = match self.nodes.row(id) {
            Some(own) => {
                let joined = join_nodes(own, &row);
                if (NodeRow { changed: own.changed, ..joined.clone() }) == *own {
                    return;
                }
                let is_set_twice = own.set != row.set && own.set.changed > since && row.set.changed > since;
                merged.conflicts += u32::from(is_set_twice || own.changed > since && own.facts != row.facts);
                joined
            }
            None => row,
        };
        let has_restarted = self.nodes.row(id).is_some_and(|own| own.incarnation < joined.incarnation);
        let has_left = joined.node_state == NodeState::Left;
        self.nodes.insert(NodeRow { changed: self.stamp(), ..joined });
        if has_restarted || has_left {
            self.lose_attempts_on(id, true);
        }
        self.resolve_name_conflict(id, merged);
        self.events.push(Event::Node(id));
    }

    /// Renames a node if both sides admitted a node with the same name. The one with the higher id gets a new name.
    fn resolve_name_conflict(&mut self, id: NodeId, merged: &mut Merged) {
        let Some(name) = self.nodes.row(id).map(|row| row.name.clone()) else { return };
        let namesake = self.nodes.rows().find(|row| row.id != id && row.name == name).map(|row| row.id);
        let Some(other) = namesake else { return };
        let (later, stamp) = (id.max(other), self.stamp());
        if let Some(row) = self.nodes.change(later, stamp) {
            row.name = renamed(&row.name, later);
        }
        merged.conflicts += 1;
        self.events.push(Event::Node(later));
    }

    fn merge_setting(&mut self, row: SettingRow, since: Stamp, merged: &mut Merged) {
        let Some(own) = self.settings.get(&row.key) else {
            self.store_setting(SettingRow { changed: self.stamp(), ..row });
            return;
        };
        if own.value == row.value || own.changed == row.changed {
            return;
        }
        let joined = join_settings(own, &row);
        let is_news = joined != *own;
        // The cluster keeps some state of its own among the settings. Nobody needs to hear of that.
        if own.changed > since && Settings::KEYS.contains(&row.key.as_str()) {
            self.note_conflict(format_args!("setting `{}`", row.key), &joined.fields, merged);
        }
        if is_news {
            self.store_setting(SettingRow { changed: self.stamp(), ..joined });
        }
    }

    fn merge_token(&mut self, row: TokenRow, since: Stamp, merged: &mut Merged) {
        if self.tombstones.has_token(row.token.id) {
            return;
        }
        let own = self.tokens.get(&row.token.id);
        if own.is_some_and(|own| own.token == row.token) {
            return;
        }
        merged.conflicts += u32::from(own.is_some_and(|own| own.changed > since));
        let joined = own.map_or_else(|| row.clone(), |own| join_tokens(own, &row));
        if own != Some(&joined) {
            self.store_token(TokenRow { changed: self.stamp(), ..joined });
        }
    }

    fn merge_tombstone(&mut self, tombstone: Tombstone, merged: &mut Merged) {
        if crate::planted::is_planted("merge-drops-tombstones") {
            return;
        }
        if !self.store_tombstone(Tombstone { changed: self.stamp(), ..tombstone }) {
            return;
        }
        match tombstone.id {
            TombstoneId::Token(id) => drop(self.remove_token(id)),
            TombstoneId::Schedule { number, up_to } => self.merge_schedule_removal(number, up_to),
            TombstoneId::Job { job, rerun } => {
                let Some(own) = self.take_job(job) else { return };
                if own.rerun > rerun {
                    self.jobs.put_back(own);
                    return;
                }
                self.unindex(&own);
                self.ready_queues.count(&own.spec.queue, Some(own.state.name()), None);
                self.remove_unique_key(&own);
                self.runs.remove(&job);
                self.jobs.delete(job);
                self.delete_job_checkpoint(job);
                self.release_files(&own.spec);
                self.dependencies.job_deleted(job);
                merged.jobs += 1;
            }
        }
    }

    fn merge_key(&mut self, key: &str, row: KeyRow, merged: &mut Merged) {
        if row.ends_at <= self.head.now || self.is_key_free(&row) {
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
    pub(super) fn is_key_free(&self, row: &KeyRow) -> bool {
        self.tombstones.has_job(row.job, 0) && self.jobs.read(&self.overlay, row.job).is_none()
    }

    fn merge_job(&mut self, incoming: Job, merged: &mut Merged) {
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
                self.ready_queues.count(&own.spec.queue, Some(own.state.name()), None);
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
        end_superseded_attempts(&mut job, self.head.now);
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
            JobState::Running { .. } if job.spec.takes_no_slot() => {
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
            JobState::Queued if self.removed_node_of(&job).is_some() || job.spec.takes_no_slot() => {
                self.change_state(job, JobState::Queued)
            }
            _ => self.jobs.put_back(job),
        }
    }

    /// Assigns the idempotency key of a merged job. The first job keeps the key, no matter which row was merged first.
    /// The row of the key alone is not enough: it may not have changed since the split, or its job may have been
    /// deleted here before a retry.
    fn resolve_key_conflict(&mut self, id: JobId, merged: &mut Merged) {
        let Some(job) = self.take_job(id) else { return };
        let key = job.spec.options().idempotency_key.clone();
        let ends_at = job.created_at.plus(KEY_KEPT_MS);
        let Some(key) = key.filter(|_| ends_at > self.head.now && job.alias_of.is_none()) else {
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

    /// Takes over a running attempt of the other side. Returns `false` if its node has left or restarted.
    fn adopt_attempt(&mut self, id: JobId, node: NodeId) -> bool {
        let Some(JobState::Running { incarnation, .. }) = self.jobs.read(&self.overlay, id).map(|job| job.state) else {
            return true;
        };
        if node == NodeId::EXTERNAL_WORKER {
            // The dispatcher grants it a lease, as after a failover.
            return true;
        }
        let Some(row) = self.nodes.row(node) else { return false };
        if row.incarnation > incarnation || row.node_state == NodeState::Left {
            return false;
        }
        if row.node_state == NodeState::Offline {
            // The dispatcher grants the node a lease. If it does not report within that time, the attempt is lost.
            let stamp = self.stamp();
            if let Some(row) = self.nodes.change(node, stamp) {
                row.node_state = NodeState::Suspect;
            }
            self.events.push(Event::Node(node));
        }
        true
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
        job.cancel = Some(Cancel { at: self.head.now, reason });
        self.end_cancelled(job);
    }
}
