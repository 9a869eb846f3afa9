//! Merges the other side of a split into this ledger.
//!
//! The dispatcher of the winning side proposes the rows of the other side in chunks, and every replica applies them.
//! [`export`] selects the rows, [`join`] combines two versions of a row, and each subject updates everything that
//! depends on them. After the last row, the [`review`] lets groups and runs follow their parts.
//!
//! The first chunk raises the epoch above that of both sides. So every new fencing token is higher than all tokens that
//! the other side has issued. The dispatcher continues in the new epoch and gives every worker a full lease, including
//! those of the other side.

mod conflicts;
pub(in crate::ledger) mod export;
pub(in crate::ledger) mod join;
mod order;
mod review;
mod tombstones;
mod versions;

pub(in crate::ledger) use export::{ChunkBuilder, parse_key};
pub use order::has_used_its_only_start;
pub(in crate::ledger) use order::{MergeOrder, Rank};
pub(in crate::ledger) use review::{Affected, Findings, Review};
pub(in crate::ledger) use tombstones::Tombstones;

use crate::ledger::{Event, Ledger};
use relais_protocol::access::document::DocumentKind;
use relais_protocol::cluster::history::Stamp;
use relais_protocol::cluster::merge::{Merge, MergeRow, Merged, Tombstone, TombstoneId};
use relais_protocol::feature::Feature;
use relais_protocol::record::{Outcome, Refusal};

/// The facts of a merge that are the same for all its rows.
#[derive(Clone, Copy)]
pub(in crate::ledger) struct Split {
    /// The last point at which both sides were the same.
    pub(in crate::ledger) since: Stamp,
    pub(in crate::ledger) order: MergeOrder,
    /// Whether the other side has worked alone, and that work is not merged yet. A node that was only down has no open work of
    /// its own, so the failures of this side stand.
    pub(in crate::ledger) has_two_histories: bool,
}

impl Ledger {
    fn split_of(&self, merge: &Merge) -> Split {
        let keeps_work = self.entry_has(Feature::MergeKeepsWork);
        let has_taken_over = merge.from.generation > merge.since.0;
        let other = Some((merge.from.generation, merge.from.epoch));
        let is_merged = self.lineage().iter().any(|own| own.healed == other);

        Split {
            since: merge.since,
            order: if keeps_work { MergeOrder::WorkFirst } else { MergeOrder::EndsFirst },
            has_two_histories: has_taken_over && !is_merged,
        }
    }

    pub(in crate::ledger) fn merge(&mut self, merge: Merge) -> Outcome {
        if merge.from.generation > self.dispatcher_term().generation {
            return Outcome::Refused(Refusal::StaleTerm);
        }
        if merge.from.epoch >= self.dispatcher_term().epoch {
            self.raise_epoch(merge.from.epoch);
        }
        let split = self.split_of(&merge);
        let mut merged = Merged::default();
        // If the clock of the other side was ahead, its rows are corrected to the time of this side. If the difference
        // is small, or by earlier rules, the time continues from the later of the two.
        let error = self.clock_error_of(merge.from, merge.now);
        if error.is_none() {
            self.advance_time(merge.now);
        }
        for mut row in merge.rows {
            if let Some(error) = error {
                error.correct_merged_row(&mut row, merge.since);
            }
            self.merge_row(row, split, &mut merged);
        }

        match (merge.last, split.order) {
            (false, MergeOrder::WorkFirst) => self.await_next_chunk(),
            (false, MergeOrder::EndsFirst) => {}
            (true, MergeOrder::WorkFirst) => {
                self.resolve_contested_keys(&mut merged);
                self.delete_documents_without_owner();
                self.begin_review(merge.since);
            }
            (true, MergeOrder::EndsFirst) => {
                self.resolve_contested_keys(&mut merged);
                self.groups.healing().into_iter().for_each(|group| self.finish_healing(group));
                self.give_turns();
                self.delete_documents_without_owner();
                self.review_alerts_after_merge();
            }
        }

        self.count_duplicates(merged.duplicates);
        if merge.last {
            self.end_split(merge.from);
        }
        self.events.push(Event::Merged { merged, last: merge.last });
        Outcome::Merged(merged)
    }

    fn merge_row(&mut self, row: MergeRow, split: Split, merged: &mut Merged) {
        let since = split.since;
        match row {
            MergeRow::Node(row) => self.merge_node(*row, since, merged),
            MergeRow::Setting(row) => self.merge_setting(row, since, merged),
            MergeRow::Token(row) => self.merge_token(row, since, merged),
            MergeRow::Failover(row) => self.merge_failover(*row),
            MergeRow::Tombstone(tombstone) => self.merge_tombstone(tombstone, merged),
            MergeRow::Key(key, row) => self.merge_text_key(&key, row, merged),
            MergeRow::HashedKey(job, key) => self.merge_hashed_key(job, *key, merged),
            MergeRow::Job(job) => self.merge_job(*job, split, merged),
            MergeRow::Queue(row) => self.merge_queue(*row, since, merged),
            MergeRow::Schedule(row, log) => self.merge_schedule(*row, *log, split, merged),
            MergeRow::GroupSpec(row) => self.merge_group_spec(*row),
            MergeRow::GroupInputs(row) => self.store_group_inputs(&row),
            MergeRow::Group(row) => self.merge_group(*row, split),
            MergeRow::FilePiece(piece) => drop(self.store_file_piece(*piece)),
            MergeRow::RemovedNode(row) => self.merge_removed_node(row),
            MergeRow::AuditEntry(row) => self.merge_audit_row(*row),
            MergeRow::Document(row) if row.id.kind == DocumentKind::Alert => self.merge_alert(&row),
            MergeRow::Document(row) => self.merge_document(*row, since, merged),
            MergeRow::JobCheckpoint(row) => self.merge_job_checkpoint(*row),
            MergeRow::DeletedJob(row) => self.store_deleted_job(*row),
            MergeRow::RunSummary(row) => self.merge_run_summary(*row),
            MergeRow::RunProgress(run, progress) => self.merge_progress(run, progress, split),
            MergeRow::LimitedToken(row) => self.merge_token(row.into(), since, merged),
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
            TombstoneId::Job { job, rerun } => self.merge_job_removal(job, rerun, merged),
        }
    }
}
