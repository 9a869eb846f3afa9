//! Applies committed entries to the ledger and informs the cores; makes checkpoints and installs snapshots.
//!
//! It also records for the history what each entry changed.

use super::MOVES_MAX;
use super::workflows::has_no_worker;
use crate::simulator::Simulation;
use crate::simulator::events::{Message, ProcessEvent};
use crate::simulator::late_results::changed_by_late_results;
use crate::simulator::raft::log::{Payload, Snapshot};
use crate::simulator::raft::{RaftEffect, RaftMessage};
use relais_checkers::history::{Digest, StateChange, TermActionKind, TermStart};
use relais_core::dispatcher::Input as DispatcherInput;
use relais_core::election::{Input, JournalView};
use relais_core::ledger::{Effects, Event as LedgerEvent, Ledger};
use relais_core::planted::is_planted as planted;
use relais_core::rows::{MemoryRows, Rows};
use relais_protocol::ids::{DispatcherTerm, Incarnation, Index, NodeId, RaftId};
use relais_protocol::message::LogPosition;
use relais_protocol::record::{Batch, Committed, Outcome, Record};
use std::sync::Arc;

/// The longest time until a node gives up its pending batches after it lost the leadership, in ms.
const ABANDON_BATCHES_MS: u64 = 500;
/// The number of entries between two hashes of a replica's ledger.
const DIGEST_EVERY: u64 = 8;
/// The number of entries between two checks of a ledger's invariants.
const INVARIANTS_EVERY: u64 = 4;
/// The same with stored workflows, services or sick nodes. Each check reads all of their many jobs, which would take half of the time.
const INVARIANTS_EVERY_IF_LARGE: u64 = 16;

impl Simulation {
    /// Handles a message between journals. A message to an older journal of this node is dropped.
    pub(crate) fn on_raft(&mut self, id: NodeId, from: RaftId, to: RaftId, message: RaftMessage) {
        let now = self.now;
        let mut out = Vec::new();
        if self.node(id).raft_id() != to || !self.is_same_history(from, to, &message) {
            return;
        }
        if let Some(process) = self.node(id).process.as_deref_mut().filter(|process| process.raft.id == to) {
            process.raft.handle(now, from, message, &mut out);
            if let Some(index) = process.raft.conflict.take() {
                self.report_violation(
                    "committed-entries-stay",
                    format!("node {id} was told to drop the committed entry {index}"),
                );
            }
        }
        self.handle_raft_effects(id, out);
    }

    pub(crate) fn on_synced(&mut self, id: NodeId, upto: u64) {
        let now = self.now;
        let failed = std::mem::take(&mut self.node(id).sync_fails);
        if failed && !planted("failed-sync-ignored") {
            self.crash(id);
            return;
        }
        let is_lost = failed || planted("sync-skipped");
        let mut out = Vec::new();
        if let Some(process) = self.node(id).process.as_deref_mut() {
            process.raft.synced(upto, is_lost, now, &mut out);
        }
        self.handle_raft_effects(id, out);
    }

    /// Performs the effects of the log, reports changes to the election, and applies committed entries.
    pub(crate) fn handle_raft_effects(&mut self, id: NodeId, out: Vec<RaftEffect>) {
        for effect in out {
            match effect {
                RaftEffect::Send(to, message) => {
                    let from = self.node(id).raft_id();
                    self.send(id, to.node(), Message::Raft(from, to, Box::new(message)));
                }
                RaftEffect::Sync(upto) => self.sync(id, upto),
                RaftEffect::SendSnapshot(to) => self.send_snapshot(id, to),
                RaftEffect::Install(snapshot) => self.install(id, &snapshot),
                RaftEffect::Readable(number, index) => self.on_readable(id, number, index),
            }
        }
        let history = self.follows(id).unwrap_or_default();
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        let view = JournalView { history, ..process.journal_view() };
        if view != process.view {
            let led = process.view.leads;
            process.view = view.clone();
            if led && !view.leads {
                self.time_out_batches(id, ABANDON_BATCHES_MS);
            }
            self.step_election(id, Input::Journal(view));
        }
        self.apply(id);
    }

    pub(crate) fn sync(&mut self, id: NodeId, upto: u64) {
        let (now, (short, long)) = (self.now, self.node(id).sync_ms);
        let takes = self.rng.range(short, long);
        let node = self.node(id);
        // At most one sync runs. One more waits and covers everything written meanwhile.
        node.sync_free_at = (node.sync_free_at.max(now) + takes).min(now + 2 * long);
        let delay = node.sync_free_at - now;
        self.schedule_in_process(id, delay, ProcessEvent::Synced(upto));
    }

    /// Sends the node's last checkpoint.
    fn send_snapshot(&mut self, id: NodeId, to: RaftId) {
        let node = self.node(id);
        let (index, from) = (node.disk.checkpoint, node.raft_id());
        let mut rows = Vec::new();
        node.disk.rows.scan(&[0], &[0xff], false, &mut |key, row| {
            if !(planted("snapshot-without-keys") && key[0] == b'I') {
                rows.push((key.to_vec(), Some(row.to_vec())));
            }
            true
        });
        let Some(process) = node.process.as_deref() else { return };
        let log = process.raft.log();
        let Some(term) = log.term_at(index) else { return };
        let (at, members) = (LogPosition::new(term, index), log.members_at(index).clone());
        let message = RaftMessage::Snapshot {
            term: process.raft.stable.term,
            snapshot: Arc::new(Snapshot { at, members, rows: rows.into_iter().collect() }),
        };
        self.send(id, to.node(), Message::Raft(from, to, Box::new(message)));
    }

    /// Replaces the ledger by a snapshot. As in a real node, this creates no events.
    fn install(&mut self, id: NodeId, snapshot: &Snapshot) {
        self.snapshots += 1;
        self.trace.line(self.now, id.0.into(), || format!("installs a snapshot as of {:?}", snapshot.at));
        let rows = Arc::new(MemoryRows::default());
        rows.keep(&snapshot.rows);
        let index = snapshot.at.index;
        let loaded = Ledger::load(rows.clone(), Index(index));
        let node = self.node(id);
        node.disk.rows = rows;
        node.disk.checkpoint = index;
        let Some(process) = node.process.as_deref_mut() else { return };
        match loaded {
            Ok(mut ledger) => {
                ledger.limit_transitions(MOVES_MAX);
                process.ledger = ledger;
            }
            Err(error) => self.report_violation("snapshots-load", format!("node {id}: {error}")),
        }
        if let Some(process) = self.node(id).process.as_deref_mut() {
            process.applied = index;
        }
        self.digest(id);
        self.drive_runs(id, &[LedgerEvent::Loaded]);
    }

    /// Keeps the jobs that only the checkers of runs judge out of the history.
    fn hide_jobs_without_worker(&mut self, id: NodeId, applied: &mut Effects) {
        let Some(process) = self.node(id).process.as_deref() else { return };
        let is_hidden = |job| process.ledger.job(job).is_some_and(|job| has_no_worker(&job));
        applied.events.retain(|event| !matches!(event, LedgerEvent::State { job, .. } if is_hidden(*job)));
    }

    /// Applies all committed entries, then informs the cores. So the ledger can be ahead of their events.
    fn apply(&mut self, id: NodeId) {
        let mut news = Vec::new();
        let mut resolved = Vec::new();
        while let Some(process) = self.node(id).process.as_deref_mut() {
            let index = process.applied + 1;
            let Some(entry) = process.raft.log().entry(index).filter(|_| index <= process.raft.commit).cloned() else {
                break;
            };
            process.applied = index;
            let pending = process.dispatcher.pending_at(index).map(|pending| (pending.number, pending.term));
            let before = process.ledger.dispatcher_term();
            let Payload::Batch(batch) = entry.payload else {
                let unknown = DispatcherInput::Failed(relais_core::dispatcher::Rejection::Unknown);
                resolved.extend(pending.map(|(number, _)| (number, unknown)));
                continue;
            };
            let mut applied = process.ledger.apply_batch(Index(index), (*batch).clone());
            news.extend(applied.events.iter().cloned());
            self.observe_workload(id, &batch, &applied);
            if !self.runs.is_empty() {
                self.check_decisions(id, &batch, &applied);
                self.hide_jobs_without_worker(id, &mut applied);
            }
            self.observe_entry(id, index, &batch, before, &applied);
            if let Some((number, term)) = pending {
                let end = if term == entry.term {
                    DispatcherInput::Committed(Committed { index: Index(index), outcomes: applied.outcomes })
                } else {
                    DispatcherInput::Failed(relais_core::dispatcher::Rejection::Unknown)
                };
                resolved.push((number, end));
            }
            self.checkpoint(id);
        }
        let promotions = news.iter().filter_map(|event| match event {
            LedgerEvent::Promoted { dispatcher_term, node, incarnation, .. } => {
                Some((*dispatcher_term, *node, *incarnation))
            }
            _ => None,
        });
        let promotions: Vec<_> = promotions.collect();
        if !news.is_empty() {
            self.drive_runs(id, &news);
            self.step_dispatcher(id, DispatcherInput::Applied(news));
        }
        for (dispatcher_term, node, incarnation) in promotions {
            self.on_promoted(id, dispatcher_term, node, incarnation);
        }
        for (number, end) in resolved {
            self.resolve_batch(id, number, end);
        }
        self.answer_reads(id);
    }

    pub(crate) fn on_promoted(
        &mut self,
        id: NodeId,
        dispatcher_term: DispatcherTerm,
        node: NodeId,
        incarnation: Incarnation,
    ) {
        let run = self.node(id).process.as_deref().map(|process| process.incarnation);
        let ours = node == id && run == Some(incarnation);
        self.step_election(id, Input::Promoted { dispatcher_term, node, ours });
    }

    fn checkpoint(&mut self, id: NodeId) {
        let (every, keep) = (self.plan.checkpoint_every, self.plan.entries_kept);
        let node = self.node(id);
        let Some(process) = node.process.as_deref_mut() else { return };
        if process.applied - node.disk.checkpoint >= every {
            // The rows drained before are stored by now.
            process.ledger.kept();
            node.disk.rows.keep(&process.ledger.drain_changes());
            node.disk.checkpoint = process.applied;
            process.raft.purge(process.applied.saturating_sub(keep));
        }
    }

    /// Records the effects of an entry, and checks the ledger's invariants.
    fn observe_entry(&mut self, id: NodeId, index: u64, batch: &Batch, before: DispatcherTerm, applied: &Effects) {
        let proposed = DispatcherTerm { generation: batch.generation, epoch: batch.epoch };
        let is_large =
            self.stored.is_some() || self.pipeline.is_some() || !self.services.is_empty() || self.has_sick_nodes();
        let invariants_every = if is_large { INVARIANTS_EVERY_IF_LARGE } else { INVARIANTS_EVERY };
        if (index + u64::from(id.0)).is_multiple_of(invariants_every) {
            let process = self.node(id).process.as_deref();
            if let Some(Err(broken)) = process.map(|process| process.ledger.check_invariants()) {
                self.report_violation("ledger-invariant", format!("node {id} at index {index}: {}", broken.0));
            }
        }
        if index.is_multiple_of(DIGEST_EVERY) {
            self.digest(id);
        }
        if self.pair.is_some() {
            return self.observe_history_entry(id, index, batch, before, applied);
        }
        if index <= self.observed_index {
            return;
        }
        self.observed_index = index;
        self.record_capacity(id, index, &batch.records, applied);
        self.record_ends(id, index, &batch.records, applied);
        self.cover_entry(id, index, batch, applied);
        for (record, outcome) in batch.records.iter().zip(&applied.outcomes.each) {
            let begins = matches!(record, Record::Promote { .. } | Record::Bootstrap { .. });
            if !begins && !matches!(outcome, Outcome::Refused(_)) && proposed != before {
                self.record_action(id, TermActionKind::TookEffect { proposed, in_force: before });
            }
            self.record_limits(index, record, outcome);
            if let (Record::Retry { job, .. }, Outcome::Done) = (record, outcome) {
                self.history.reopened.push((Index(index), *job));
            }
        }
        self.record_late_results(id, Index(index), batch, applied);
        for event in &applied.events {
            self.trace.line(self.now, 0, || format!("#{index} {event:?}"));
            self.cover_event(id, index, batch, event);
            match *event {
                LedgerEvent::State { job, state } => {
                    self.history.steps.push(StateChange { index: Index(index), job, state });
                }
                LedgerEvent::Promoted { dispatcher_term, node, incarnation, before } => {
                    self.cover_promotion(before, node);
                    self.history.terms.push(TermStart { index: Index(index), dispatcher_term, node, incarnation });
                }
                LedgerEvent::NodeRemoved(node) => self.observe_removal(node),
                _ => {}
            }
        }
        self.check_removed_are_out(id, index);
    }

    fn record_late_results(&mut self, id: NodeId, index: Index, batch: &Batch, applied: &Effects) {
        let Some(process) = self.node(id).process.as_deref() else { return };
        for job in changed_by_late_results(&process.ledger, batch, applied) {
            let last_step = self.history.steps.iter().rfind(|step| step.job == job);
            let had_ended = last_step.is_some_and(|step| step.state.is_terminal());
            if self.history.overruled.insert((index, job)) && had_ended {
                self.history.reopened.push((index, job));
            }
        }
    }

    /// Records the digest of a node's current ledger.
    pub(crate) fn digest(&mut self, id: NodeId) {
        if let Some(process) = self.node(id).process.as_deref_mut() {
            let (index, digest) = (Index(process.applied), process.ledger.digest());
            self.trace.mark(digest as u64);
            self.note_digest(Digest { node: id, index, digest });
        }
    }
}
