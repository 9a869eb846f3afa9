//! A planned stop of one node of a pair: it hands over its role and leaves the voters, so that the other node continues
//! in the same history.

use crate::simulator::Simulation;
use crate::simulator::events::{Message, PairEvent, PairMessage, ProcessEvent};
use relais_protocol::ids::{Incarnation, NodeId};

/// The time limit for leaving the voters, in ms.
const LEAVE_VOTERS_MS: u64 = 6_000;
/// The pause between two tries, in ms.
const RETRY_DELAY_MS: u64 = 50;
/// The time limit for one try, in ms.
const TRY_LIMIT_MS: u64 = 2_000;
/// The time until the next handover is tried, in ms.
const HANDOVER_RETRY_MS: u64 = 1_600;

/// A planned stop in progress.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedStop {
    until: u64,
    /// How long running jobs may continue after that, in ms.
    finish_ms: u64,
    handover_at: u64,
}

impl Simulation {
    /// Starts to leave the voters. After that, running jobs have `finish_ms` to end.
    pub(crate) fn stop_pair_node(&mut self, id: NodeId, finish_ms: u64) {
        let now = self.now;
        if let Some(state) = self.pair_state(id) {
            state.stopping.get_or_insert(PlannedStop {
                until: now + LEAVE_VOTERS_MS,
                finish_ms,
                handover_at: now + HANDOVER_RETRY_MS,
            });
        }
        self.request_removal(id);
    }

    pub(crate) fn request_removal(&mut self, id: NodeId) {
        let now = self.now;
        let Some(stopping) = self.pair_state(id).and_then(|state| state.stopping) else { return };
        let Some(process) = self.node(id).process.as_deref() else { return };
        let (incarnation, leads) = (process.incarnation, process.election.leads());
        let seats = process.raft.log().members().voters().len();
        let dispatcher = process.election.heard_dispatcher(process.mono(now)).filter(|node| *node != id);
        if now >= stopping.until || seats != 2 {
            return self.on_voter_removed(id);
        }
        if let Some(dispatcher) = dispatcher {
            self.send(id, dispatcher, Message::Pair(PairMessage::RemoveVoter(incarnation)));
        } else if leads && now >= stopping.handover_at {
            self.hand_over(id);
            if let Some(stopping) = self.pair_state(id).and_then(|state| state.stopping.as_mut()) {
                stopping.handover_at = now + HANDOVER_RETRY_MS;
            }
        }
        self.schedule_in_process(id, RETRY_DELAY_MS, ProcessEvent::Pair(PairEvent::RetryRemoval));
    }

    /// Continues the shutdown after the node left the voters, or failed to.
    pub(crate) fn on_voter_removed(&mut self, id: NodeId) {
        if let Some(stopping) = self.pair_state(id).and_then(|state| state.stopping.take()) {
            self.schedule_in_process(id, stopping.finish_ms, ProcessEvent::SayGoodbye);
        }
    }

    /// Removes the other voter, because it stops.
    pub(crate) fn remove_voter(&mut self, id: NodeId, node: NodeId, incarnation: Incarnation) {
        let now = self.now;
        let Some(process) = self.node(id).process.as_deref_mut().filter(|process| process.election.leads()) else {
            return;
        };
        let members = process.raft.log().members().clone();
        let (voters, settled) = (members.voters(), process.raft.commit >= process.raft.log().last_change());
        let is_out = !voters.iter().any(|raft| raft.node() == node) && settled;
        let mut out = Vec::new();
        let rest = process.reconciler.stop_voter(node, incarnation, &voters).filter(|_| process.raft.may_change());
        let begins = rest.is_some();
        if let Some(rest) = rest {
            process.raft.change_voters(now, rest, &mut out);
        }
        if let Some(pair) = self.pair.as_deref_mut()
            && let Some(state) = pair.states.get_mut(&id)
        {
            state.removing_until = if is_out { 0 } else { now + TRY_LIMIT_MS };
            pair.counts.removed += u64::from(begins);
        }
        if is_out {
            self.send(id, node, Message::Pair(PairMessage::VoterRemoved));
        }
        self.handle_raft_effects(id, out);
    }
}
