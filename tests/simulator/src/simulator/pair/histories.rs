//! The histories of a pair, as an observer records them: the result of each entry when it was first applied. A new
//! history continues from where its node had applied the one before.

use super::Pair;
use crate::simulator::Simulation;
use crate::simulator::late_results::changed_by_late_results;
use relais_checkers::history::{Digest, StateChange, TermActionKind, TermStart};
use relais_core::ledger::{Effects, Event, Ledger};
use relais_protocol::cluster::merge::{MergeRow, TombstoneId};
use relais_protocol::ids::{DispatcherTerm, Fence, Generation, Index, JobId, NodeId};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::Origin;
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::{Batch, Outcome, Record};
use relais_protocol::workflows::workflow::RunChange;

/// One history of a pair, as observed.
#[derive(Default)]
pub(crate) struct ObservedHistory {
    /// The previous history, and the last entry of it that was applied.
    parent: Option<(Generation, u64)>,
    /// The last entry that was recorded in the history.
    observed: u64,
    pub(crate) steps: Vec<StateChange>,
    pub(crate) reopened: Vec<(Index, JobId)>,
    pub(crate) terms: Vec<TermStart>,
    pub(crate) digests: Vec<Digest>,
    /// The entries with a merge.
    pub(crate) merges: Vec<Index>,
    /// The changes by which an end or a decision was taken back after a merge or a late result.
    pub(crate) taken_back: Vec<(Index, JobId)>,
    /// Deleted jobs, each with its life.
    pub(crate) deleted: Vec<(JobId, u16)>,
    /// Accepted cancels, each with the life of its job.
    pub(crate) cancelled: Vec<(JobId, u16)>,
    /// The attempts by which jobs succeeded.
    pub(crate) succeeded: Vec<(JobId, Fence)>,
}

impl ObservedHistory {
    /// Returns a history that continues after `applied` entries of `parent`.
    pub(crate) fn after(parent: Generation, applied: u64) -> Self {
        Self { parent: Some((parent, applied)), observed: applied, ..Self::default() }
    }
}

impl Pair {
    /// Returns the items of a history, including those of its ancestors.
    pub(crate) fn with_ancestors<T: Clone>(
        &self,
        generation: Generation,
        of: impl Fn(&ObservedHistory) -> &[T] + Copy,
        index: impl Fn(&T) -> Index + Copy,
    ) -> Vec<T> {
        let Some(history) = self.histories.get(&generation) else { return Vec::new() };
        let mut with_ancestors = Vec::new();
        if let Some((parent, applied)) = history.parent {
            with_ancestors = self.with_ancestors(parent, of, index);
            with_ancestors.retain(|seen| index(seen).0 <= applied);
        }
        with_ancestors.extend_from_slice(of(history));
        with_ancestors
    }
}

impl Simulation {
    /// Records the effects of an entry, if this node is the first to apply it.
    pub(crate) fn observe_history_entry(
        &mut self,
        id: NodeId,
        index: u64,
        batch: &Batch,
        before: DispatcherTerm,
        applied: &Effects,
    ) {
        let Some(generation) = self.follows(id) else { return };
        let (Some(pair), Some(process)) = (self.pair.as_deref_mut(), self.nodes[id.0 as usize - 1].process.as_deref())
        else {
            return;
        };
        let Some(history) = pair.histories.get_mut(&generation).filter(|history| index > history.observed) else {
            return;
        };
        history.observed = index;
        let proposed = DispatcherTerm { generation: batch.generation, epoch: batch.epoch };
        let mut usurped = false;
        for (record, outcome) in batch.records.iter().zip(&applied.outcomes.each) {
            let begins = matches!(record, Record::Promote { .. } | Record::Bootstrap { .. } | Record::Takeover(_));
            usurped |= !begins && !matches!(outcome, Outcome::Refused(_)) && proposed != before;
            history.note(Index(index), record, outcome, &process.ledger);
            if let Outcome::Merged(merged) = outcome {
                pair.counts.duplicates += u64::from(merged.duplicates);
                pair.counts.aliases += u64::from(merged.aliases);
            }
            pair.counts.deletes += u64::from(matches!((record, outcome), (Record::Delete { .. }, Outcome::Done)));
        }
        let overruled = changed_by_late_results(&process.ledger, batch, applied);
        history.taken_back.extend(overruled.into_iter().map(|job| (Index(index), job)));
        for event in &applied.events {
            self.trace.line(self.now, 0, || format!("{generation}#{index} {event:?}"));
            history.happened(Index(index), event, &process.ledger);
        }
        // A client that keeps sending a job would hand it to both sides of a split.
        let results = batch.records.iter().zip(&applied.outcomes.each);
        for (record, outcome) in results.filter(|(record, _)| matches!(record, Record::Submit(_))) {
            self.done(record, outcome);
        }
        if usurped {
            self.record_action(id, TermActionKind::TookEffect { proposed, in_force: before });
        }
    }

    /// Records a digest in the history that the ledger follows.
    pub(crate) fn note_digest(&mut self, digest: Digest) {
        let generation = self.follows(digest.node);
        let Some(pair) = self.pair.as_deref_mut() else { return self.history.digests.push(digest) };
        if let Some(history) = generation.and_then(|generation| pair.histories.get_mut(&generation)) {
            history.digests.push(digest);
        }
    }
}

impl ObservedHistory {
    fn note(&mut self, index: Index, record: &Record, outcome: &Outcome, ledger: &Ledger) {
        match (record, outcome) {
            (Record::Retry { job, .. }, Outcome::Done) => self.reopened.push((index, *job)),
            (Record::Merge(_), Outcome::Merged(_)) => {
                self.merges.push(index);
            }
            (Record::Run(record), Outcome::Done) => match &record.change {
                RunChange::Discard(job, _) => self.taken_back.push((index, *job)),
                RunChange::Job(step) | RunChange::NoWork(step, _) => {
                    let replaces_discarded = ledger.job(step.id).is_some_and(|job| job.rerun > 0);
                    self.taken_back.extend(replaces_discarded.then_some((index, step.id)));
                }
                _ => {}
            },
            (Record::Delete { job }, Outcome::Done) => self.deleted.push((*job, life_of_deleted(ledger, *job, index))),
            (Record::Cancel { job, .. }, Outcome::Cancelled { .. }) => {
                self.cancelled.extend(ledger.job(*job).map(|row| (*job, row.rerun)));
            }
            _ => {}
        }
    }

    fn happened(&mut self, index: Index, event: &Event, ledger: &Ledger) {
        match *event {
            Event::State { job, state } => {
                self.steps.push(StateChange { index, job, state });
                if ledger.job(job).is_some_and(|row| is_reopened_by_review(&row, state)) {
                    self.taken_back.push((index, job));
                }
                if state == StateName::Succeeded && !self.merges.contains(&index) {
                    let fence = ledger.job(job).and_then(|row| row.ended_by);
                    self.succeeded.extend(fence.map(|fence| (job, fence)));
                }
            }
            Event::Promoted { dispatcher_term, node, incarnation, .. } => {
                self.terms.push(TermStart { index, dispatcher_term, node, incarnation });
            }
            _ => {}
        }
    }
}

/// The review of a merge can take several entries. It opens failed jobs, and lets `on_complete` jobs wait again.
fn is_reopened_by_review(job: &Job, state: StateName) -> bool {
    let ends = || job.endings.iter().filter(|ending| ending.rerun == job.rerun);
    let has_only_failed = ends().next().is_some() && ends().all(|ending| ending.state != StateName::Succeeded);
    let is_completion = matches!(job.spec.options().origin, Some(Origin::Completion { .. }));

    has_only_failed && !state.is_terminal() || is_completion && state == StateName::Blocked
}

/// Returns the life of the job that the entry at `index` deleted.
fn life_of_deleted(ledger: &Ledger, id: JobId, index: Index) -> u16 {
    let since = (ledger.dispatcher_term().generation, Index(index.0.saturating_sub(1)));
    let processes = ledger.export_since(since, None).rows.into_iter().filter_map(|row| match row {
        MergeRow::Tombstone(gone) => match gone.id {
            TombstoneId::Job { job, rerun: life } if job == id => Some(life),
            _ => None,
        },
        _ => None,
    });
    processes.max().unwrap_or(0)
}
