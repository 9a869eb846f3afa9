//! Applies an entry of the journal: first its [`records`], then what has become [`due`], then the placement of jobs.

mod due;
mod event;
mod guards;
mod metrics;
mod records;
mod replay;

pub(in crate::ledger) use due::MAX_TRANSITIONS;
pub use event::Event;
pub use metrics::{ATTEMPT_OUTCOMES, BUCKET_BOUNDS_MS, DurationHistogram, FINAL_STATES, LedgerMetrics};

use crate::ledger::Ledger;
use relais_protocol::cluster::history::Stamp;
use relais_protocol::codec;
use relais_protocol::feature::{Feature, RULES, version_of};
use relais_protocol::ids::{DispatcherTerm, Index};
use relais_protocol::jobs::job::JobPosition;
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::{BATCH_DECODE_CAP, Batch, Outcome, Outcomes, Record, Refusal};

/// The result of applying one entry.
#[derive(Debug, Default)]
pub struct Effects {
    /// The outcome of each record.
    pub outcomes: Outcomes,
    /// The changes that the entry made.
    pub events: Vec<Event>,
    /// Whether each replica must now count and hash its rows.
    pub hash_rows: bool,
    /// Why this version can't apply the entry. The replica must stop: to skip the entry would lose its changes.
    pub too_new: Option<String>,
}

/// Returns whether a record starts a dispatcher term. Such a record is valid no matter in which term it was proposed.
fn starts_term(record: &Record) -> bool {
    matches!(record, Record::Promote { .. } | Record::Bootstrap { .. } | Record::Takeover(_))
}

impl Ledger {
    /// Applies the entry at `index`. If this version can't, nothing changes, and [`Effects::too_new`] says why.
    pub fn apply(&mut self, index: Index, payload: &[u8]) -> Effects {
        let why = match codec::decode_packed::<Batch>(codec::FORMAT, payload, BATCH_DECODE_CAP) {
            Ok(batch) if batch.rules <= RULES => return self.apply_batch(index, batch),
            Ok(batch) => format!("it needs relais {} or later", version_of(batch.rules)),
            // Only release 0.1.0 wrote such entries. None of its replicas applied them, so no replica may.
            Err(error @ codec::CodecError::TooLong { .. }) => {
                tracing::error!(%index, %error, "skipped a journal entry that is too long");
                self.applied = index;
                return Effects::default();
            }
            Err(error) => error.to_string(),
        };
        let version = version_of(RULES);
        let too_new = format!(
            "relais {version} can't apply entry {index} of the journal ({why}); install the version that the other nodes run"
        );
        Effects { too_new: Some(too_new), ..Effects::default() }
    }

    /// Applies a decoded batch.
    pub fn apply_batch(&mut self, index: Index, batch: Batch) -> Effects {
        self.applied = index;
        self.begin_entry(batch.rules);
        let mut effects = Effects::default();
        let proposed = DispatcherTerm { generation: batch.generation, epoch: batch.epoch };
        // A batch from an earlier dispatcher term may have a timestamp that was corrected since.
        if !self.corrects_time() || proposed == self.dispatcher_term() || batch.records.iter().any(starts_term) {
            self.advance_time(batch.stamp);
        }
        let queued = self.queues.counts()[StateName::Queued as usize];
        self.jobs.begin_entry(self.now(), self.entry_has(Feature::StateRows), queued);
        self.convert_incidents();
        // A merge can raise the epoch in the middle of its batch. The records after it are still valid.
        let mut merges = false;
        let mut records = batch.records.into_iter().enumerate();
        while let Some((position, record)) = records.next() {
            let guarded = if let Record::Guard(_, count) = &record { *count as usize } else { 0 };
            let starts_term = starts_term(&record);
            let of_this_term = proposed == self.dispatcher_term() || merges;
            merges |= of_this_term && matches!(record, Record::Merge(_));
            let outcome = if starts_term || of_this_term || crate::planted::is_planted("epoch-ignored") {
                effects.hash_rows |= record == Record::HashRows;
                self.apply_record(JobPosition::new(index, position), record, &effects.outcomes.each)
            } else {
                Outcome::Refused(Refusal::StaleTerm)
            };
            // The records of a refused guard are passed over, and get its outcome.
            if matches!(outcome, Outcome::Refused(_)) {
                effects.outcomes.each.extend(records.by_ref().take(guarded).map(|_| outcome.clone()));
            }
            effects.outcomes.each.push(outcome);
        }
        self.move_settings_to_documents();
        self.continue_clock_correction();
        self.continue_review();
        self.process_due();
        self.end_members_of_absent_nodes();
        self.supervise_services();
        self.process_follow_ups();
        self.process_due_alerts();
        // A late instance can fail its deploy, and the rollback must begin in the same entry.
        if self.entry_has(Feature::Deploys) && self.services.is_review_due() {
            self.supervise_services();
            self.process_follow_ups();
        }
        self.place_jobs();
        self.delete_released_files();
        self.jobs.split_large_blocks(&self.overlay);
        self.write_queue_flows();
        self.write_head();
        self.note_applied_rules(batch.rules);
        self.cluster.end_entry();
        effects.outcomes.epoch = self.dispatcher_term().epoch;
        effects.events = std::mem::take(&mut self.events);
        effects
    }

    /// Returns the index of the last applied entry.
    #[must_use]
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// Returns the version stamp for rows that change now.
    pub(in crate::ledger) fn stamp(&self) -> Stamp {
        (self.dispatcher_term().generation, self.applied)
    }
}
