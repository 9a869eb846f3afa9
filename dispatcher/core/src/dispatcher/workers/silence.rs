//! Decides what happens to a node that has stopped reporting, and to its attempts.
//!
//! ```text
//!   last report ──half a lease──► suspect ──lease ends──► safe to reassign ──patience──► reassigned
//!                                 no new jobs             the node has paused its jobs
//! ```
//!
//! Only the lease is needed for safety. [Patience](relais_protocol::patience) lets paused jobs resume after an outage, so it is
//! skipped when there is evidence that the node's process is dead. Wrong evidence costs a restart, but never an overlap.

use super::Worker;
use crate::dispatcher::{DispatcherConfig, DispatcherCore, Effect, Now};
use crate::ledger::{LeasedAttempt, Ledger, NodeRow};
use crate::planted::is_planted;
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::node::NodeState;
use relais_protocol::record::Record;
use relais_protocol::time::Mono;

/// How often the port of a silent node is probed, in ms.
const PROBE_INTERVAL_MS: u64 = 1_000;

/// Returns whether the silence of this node would change anything.
fn is_watched(ledger: &Ledger, row: &NodeRow) -> bool {
    match row.node_state {
        NodeState::Online | NodeState::Suspect | NodeState::Leaving => true,
        NodeState::Offline => ledger.leased_attempts_on(row.id).next().is_some(),
        NodeState::Joining | NodeState::Left => false,
    }
}

fn state_change(row: &NodeRow, node_state: NodeState) -> Vec<Record> {
    vec![Record::NodeStateChanged { node: row.id, incarnation: row.incarnation, node_state }]
}

impl DispatcherCore {
    /// Handles evidence that a node's process is dead. The node's next report overrules it.
    pub(in crate::dispatcher) fn presume_dead(&mut self, ledger: &Ledger, node: NodeId) {
        let Some(worker) = self.workers.workers.get_mut(&node).filter(|_| node != self.me) else { return };
        worker.is_presumed_dead = true;
        if let Some(row) = ledger.node(node).filter(|row| row.node_state == NodeState::Online) {
            self.batches.add_own(state_change(row, NodeState::Suspect));
        }
    }

    /// Suspects, probes and gives up silent nodes. Does nothing if there is no disk space for the records.
    pub(in crate::dispatcher) fn watch_silent_nodes(&mut self, now: Now, ledger: &Ledger, effects: &mut Vec<Effect>) {
        // The ledger can show a node that a merge has brought back before the events of that merge have renewed its lease.
        if self.batches.is_stopped() || self.batches.is_blocked() {
            return;
        }

        for row in ledger.nodes().filter(|row| is_watched(ledger, row)) {
            let DispatcherConfig { lease_ms, suspect_after_ms, .. } = self.config;
            let worker = self.workers.workers.entry(row.id).or_insert_with(|| Worker::leased(now, lease_ms));
            if now.mono >= worker.suspect_at(suspect_after_ms) {
                if row.node_state == NodeState::Online && !std::mem::replace(&mut worker.is_suspected, true) {
                    self.batches.add_own(state_change(row, NodeState::Suspect));
                }
                if !worker.is_presumed_dead && now.mono >= worker.next_probe_at {
                    worker.next_probe_at = now.mono.plus(PROBE_INTERVAL_MS);
                    effects.push(Effect::Probe(row.id));
                }
            }
            self.give_up_overdue(now.mono, ledger, row);
        }
    }

    fn give_up_overdue(&mut self, now: Mono, ledger: &Ledger, row: &NodeRow) {
        let Some(worker) = self.workers.workers.get(&row.id) else { return };
        // This is true of almost every node at almost every tick, and saves a look at its attempts.
        if now < self.give_up_at(worker, 0) {
            return;
        }

        let goes_offline = self.offline_at(ledger, row, worker).is_some_and(|at| now >= at);
        let overdue = ledger.leased_attempts_on(row.id).filter(|one| now >= self.reassign_at(ledger, worker, one));
        let overdue: Vec<(JobId, Fence)> = overdue.map(|one| (one.job, one.fence)).collect();

        let retry_at = now.plus(self.lost_after_ms());
        let Some(worker) = self.workers.workers.get_mut(&row.id) else { return };
        if goes_offline {
            worker.retry_at = retry_at;
            worker.giving_up = Some(row.incarnation);
            self.batches.add_own(state_change(row, NodeState::Offline));
        }
        if !overdue.is_empty() {
            worker.retry_at = retry_at;
            worker.expiring.extend(&overdue);
            self.batches.add_own(vec![Record::LeasesExpired(overdue)]);
        }
    }

    /// Returns when the dispatcher stops waiting for a node, if it is willing to wait for `patience_ms` of silence.
    fn give_up_at(&self, worker: &Worker, patience_ms: u64) -> Mono {
        if is_planted("lost-on-suspicion") {
            return worker.suspect_at(self.config.suspect_after_ms).max(worker.retry_at);
        }

        let is_patient = !worker.is_presumed_dead && !is_planted("reassigned-without-patience");
        let end_of_patience = worker.heard.mono.plus(if is_patient { patience_ms } else { 0 });
        worker.lease_until.max(end_of_patience).plus(self.lost_after_ms()).max(worker.retry_at)
    }

    fn reassign_at(&self, ledger: &Ledger, worker: &Worker, attempt: &LeasedAttempt) -> Mono {
        // A wall clock that jumps gives a wrong age. That only changes how long we are patient.
        self.give_up_at(worker, ledger.patience_for(attempt.job, worker.heard.unix))
    }

    /// Returns when a node is declared offline, unless it is already.
    fn offline_at(&self, ledger: &Ledger, row: &NodeRow, worker: &Worker) -> Option<Mono> {
        let patience_ms = ledger.settings().patience.reassign_after_ms;
        (row.node_state != NodeState::Offline).then(|| self.give_up_at(worker, patience_ms))
    }

    /// Returns when [`Self::watch_silent_nodes`] next has something to do, unless the nodes report before that.
    pub(in crate::dispatcher) fn next_silent_node_at(&self, ledger: &Ledger) -> Option<Mono> {
        let next_step_at = |row: &NodeRow| {
            let Some(worker) = self.workers.workers.get(&row.id) else { return Some(Mono(0)) };
            let suspect_at = worker.suspect_at(self.config.suspect_after_ms);
            if row.node_state == NodeState::Online {
                return Some(suspect_at);
            }

            let probe_at = (!worker.is_presumed_dead).then(|| worker.next_probe_at.max(suspect_at));
            let reassignments = ledger.leased_attempts_on(row.id).map(|one| self.reassign_at(ledger, worker, &one));
            reassignments.chain(probe_at).chain(self.offline_at(ledger, row, worker)).min()
        };
        ledger.nodes().filter(|row| is_watched(ledger, row)).filter_map(next_step_at).min()
    }
}
