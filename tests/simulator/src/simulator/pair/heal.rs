//! Brings a node back into a newer history, as a real node does: apply the last own entries, request the lineage,
//! export and merge the difference, and start an empty journal. If a step fails, it starts over.

use super::RENEWAL_MS;
use crate::simulator::Simulation;
use crate::simulator::events::{Message, PairEvent, PairMessage, ProcessEvent};
use relais_protocol::cluster::history::{Lineage, Stamp, common_point};
use relais_protocol::cluster::merge::{Merge, MergeRow};
use relais_protocol::ids::{Index, NodeId};
use relais_protocol::record::{Committed, Outcome, Record};
use std::collections::VecDeque;

/// The pause after a failed step, in ms.
const PAUSE_MS: u64 = 500;
/// The time limits for the dispatcher to send its lineage and to merge a chunk, in ms.
const LINEAGE_LIMIT_MS: u64 = 2_000;
const MERGE_LIMIT_MS: u64 = 10_000;
/// The time limit for applying the last own entries, in ms.
const APPLY_LIMIT_MS: u64 = 5_000;

/// The progress of a merge into a newer history.
pub(crate) enum Heal {
    /// The node applies every entry that only it may have acknowledged.
    Settling { until: u64 },
    /// The node has requested the dispatcher's lineage.
    Asking { dispatcher: NodeId, call: u64, until: u64 },
    /// The node has sent the first of these chunks.
    Sending { dispatcher: NodeId, call: u64, until: u64, chunks: VecDeque<Merge> },
    /// Everything is merged, and the journal is being reset.
    Resetting,
}

impl Simulation {
    /// Returns the dispatcher of a newer history, if the node hears one.
    fn newer_dispatcher(&mut self, id: NodeId) -> Option<NodeId> {
        let (now, follows) = (self.now, self.follows(id)?);
        let process = self.node(id).process.as_deref()?;
        let dispatcher = process.election.heard_dispatcher(process.mono(now)).filter(|node| *node != id)?;
        (process.election.dispatcher_term().generation > follows).then_some(dispatcher)
    }

    pub(crate) fn continue_heal(&mut self, id: NodeId) {
        let now = self.now;
        let heard = self.newer_dispatcher(id);
        let Some(state) = self.pair_state(id) else { return };
        match &state.heal {
            None => {
                if heard.is_some() && now >= state.next_heal_at && !state.paused {
                    state.heal = Some(Heal::Settling { until: now + APPLY_LIMIT_MS });
                    self.apply_last_entries(id);
                }
            }
            Some(Heal::Settling { until } | Heal::Asking { until, .. } | Heal::Sending { until, .. })
                if now >= *until =>
            {
                self.give_up_heal(id);
            }
            Some(Heal::Settling { .. }) => self.apply_last_entries(id),
            Some(_) => {}
        }
    }

    fn give_up_heal(&mut self, id: NodeId) {
        let next_heal_at = self.now + PAUSE_MS;
        if let Some(state) = self.pair_state(id) {
            state.heal = None;
            state.next_heal_at = next_heal_at;
        }
    }

    /// A sole voter commits its last entries by leading again. If there are two voters, those entries are in the other
    /// journal, or were never acknowledged.
    fn apply_last_entries(&mut self, id: NodeId) {
        let (now, mut out) = (self.now, Vec::new());
        let dispatcher = self.newer_dispatcher(id);
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        let members = process.raft.log().members();
        let is_sole = members.voters().len() == 1 && members.is_voter(process.raft.id);
        let is_settled = process.raft.leads() && process.applied == process.raft.log().last_index();
        if is_sole && !is_settled {
            if !process.raft.leads() {
                process.raft.stand(now, &mut out);
                self.handle_raft_effects(id, out);
            }
            return;
        }
        let Some(dispatcher) = dispatcher else { return self.give_up_heal(id) };
        let call = self.new_call();
        if let Some(state) = self.pair_state(id) {
            state.heal = Some(Heal::Asking { dispatcher, call, until: now + LINEAGE_LIMIT_MS });
        }
        self.send(id, dispatcher, Message::Pair(PairMessage::LineageRequest(call)));
    }

    pub(crate) fn on_lineage(&mut self, id: NodeId, call: u64, told: Option<(Vec<Lineage>, Index)>) {
        let dispatcher = match self.pair_state(id).and_then(|state| state.heal.as_ref()) {
            Some(Heal::Asking { dispatcher, call: own, .. }) if *own == call => *dispatcher,
            _ => return,
        };
        let Some((theirs, reached)) = told else { return self.give_up_heal(id) };
        let Some(process) = self.node(id).process.as_deref() else { return };
        let (from, ours) = (process.ledger.dispatcher_term(), (process.ledger.lineage(), process.ledger.applied()));
        let time = process.ledger.now();
        let since = common_point(ours, (&theirs, reached));
        let rows = self.export(id, since);
        self.trace.line(self.now, id.0.into(), || format!("has {} rows changed after {since:?} merged", rows.len()));
        let mut chunks = VecDeque::new();
        let mut rows = VecDeque::from(rows);
        loop {
            let count = (self.rng.range(1, 40) as usize).min(rows.len());
            let part = rows.drain(..count).collect();
            chunks.push_back(Merge { from, since, rows: part, last: rows.is_empty(), now: time });
            if rows.is_empty() {
                break;
            }
        }
        self.send_chunk(id, dispatcher, chunks);
    }

    fn export(&mut self, id: NodeId, since: Stamp) -> Vec<MergeRow> {
        let mut rows = Vec::new();
        let Some(process) = self.node(id).process.as_deref() else { return rows };
        let mut cursor = None;
        loop {
            let chunk = process.ledger.export_since(since, cursor.as_ref());
            rows.extend(chunk.rows);
            cursor = chunk.next;
            if cursor.is_none() {
                return rows;
            }
        }
    }

    fn send_chunk(&mut self, id: NodeId, dispatcher: NodeId, chunks: VecDeque<Merge>) {
        let (until, call) = (self.now + MERGE_LIMIT_MS, self.new_call());
        let Some(first) = chunks.front().cloned() else { return };
        if let Some(state) = self.pair_state(id) {
            state.heal = Some(Heal::Sending { dispatcher, call, until, chunks });
        }
        self.send(id, dispatcher, Message::Propose(call, vec![Record::Merge(Box::new(first))]));
    }

    /// Handles the answer to a proposal, if that was a chunk of the merge.
    pub(crate) fn on_chunk_answer(&mut self, id: NodeId, number: u64, committed: Option<&Committed>) {
        let Some(state) = self.pair_state(id) else { return };
        let Some(Heal::Sending { dispatcher, call, chunks, .. }) = &mut state.heal else { return };
        if *call != number {
            return;
        }
        let merged = committed.and_then(|committed| committed.outcomes.each.first());
        if !matches!(merged, Some(Outcome::Merged(_))) {
            return self.give_up_heal(id);
        }
        chunks.pop_front();
        let (dispatcher, chunks) = (*dispatcher, std::mem::take(chunks));
        if !chunks.is_empty() {
            return self.send_chunk(id, dispatcher, chunks);
        }
        state.heal = Some(Heal::Resetting);
        state.paused = true;
        self.compare_history(id);
        let delay = self.rng.range(RENEWAL_MS.0, RENEWAL_MS.1);
        self.schedule_in_process(id, delay, ProcessEvent::Pair(PairEvent::ResetJournal));
    }
}
