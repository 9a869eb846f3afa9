//! Decides what happens to a node that has stopped reporting, and to its attempts.
//!
//! ```text
//!   last report ──half a node lease──► suspect ──an attempt's lease ends──► reassigned
//!                                      no new jobs    the node has killed the attempt
//! ```
//!
//! Only proof that the attempts are dead cuts their [leases](relais_protocol::jobs::patience) short. A closed port isn't proof, because
//! a firewall can fake it.

use super::Worker;
use crate::dispatcher::{DispatcherConfig, DispatcherCore, Now};
use crate::ledger::{LeasedAttempt, Ledger, NodeRow};
use crate::planted::is_planted;
use relais_protocol::ids::{Fence, Incarnation, JobId, NodeId};
use relais_protocol::nodes::node::NodeState;
use relais_protocol::record::Record;
use relais_protocol::time::Mono;

/// Returns whether the silence of this node could change anything.
fn is_watched(ledger: &Ledger, row: &NodeRow) -> bool {
    match row.node_state {
        NodeState::Online | NodeState::Suspect | NodeState::Leaving => true,
        NodeState::Offline => ledger.running_on(row.id).next().is_some(),
        NodeState::Joining | NodeState::Left => false,
    }
}

fn state_change(row: &NodeRow, node_state: NodeState) -> Vec<Record> {
    vec![Record::NodeStateChanged { node: row.id, incarnation: row.incarnation, node_state }]
}

impl DispatcherCore {
    pub(in crate::dispatcher) fn suspect(&mut self, ledger: &Ledger, node: NodeId) {
        if is_planted("closed-port-is-proof") {
            self.dead.extend(ledger.node(node).map(|row| (node, row.incarnation)));
        }
        let is_watched = node != self.me && self.workers.workers.contains_key(&node);
        if let Some(row) = ledger.node(node).filter(|row| is_watched && row.node_state == NodeState::Online) {
            self.batches.add_own(state_change(row, NodeState::Suspect));
        }
    }

    pub(in crate::dispatcher) fn note_death(&mut self, ledger: &Ledger, node: NodeId, incarnation: Incarnation) {
        self.dead.insert((node, incarnation));
        self.dead.retain(|(node, dead)| ledger.node(*node).is_some_and(|row| row.incarnation <= *dead));
        if ledger.node(node).is_some_and(|row| self.is_dead(row)) {
            self.suspect(ledger, node);
        }
    }

    pub(in crate::dispatcher) fn stop_waiting_for(&mut self, ledger: &Ledger, node: NodeId) {
        self.workers.workers.entry(node).and_modify(|worker| worker.is_unwanted = true);
        self.suspect(ledger, node);
    }

    fn is_dead(&self, row: &NodeRow) -> bool {
        self.dead.contains(&(row.id, row.incarnation))
    }

    /// Suspects and gives up silent nodes. Does nothing if there is no disk space for the records.
    pub(in crate::dispatcher) fn watch_silent_nodes(&mut self, now: Now, ledger: &Ledger) {
        // The ledger can show a node that a merge has brought back before the events of that merge have renewed its lease.
        if self.batches.is_stopped() || self.batches.is_blocked() {
            return;
        }

        for row in ledger.nodes().filter(|row| is_watched(ledger, row)) {
            let DispatcherConfig { lease_ms, suspect_after_ms, .. } = self.config;
            let worker = self.workers.workers.entry(row.id).or_insert_with(|| Worker::leased(now, lease_ms));
            let is_suspect = row.node_state == NodeState::Online && now.mono >= worker.suspect_at(suspect_after_ms);
            if is_suspect && !std::mem::replace(&mut worker.is_suspected, true) {
                self.batches.add_own(state_change(row, NodeState::Suspect));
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
        let overdue = self.losses(ledger, row, worker).into_iter().filter(|(_, at)| now >= *at);
        let overdue: Vec<(JobId, Fence)> = overdue.map(|(attempt, _)| attempt).collect();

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

    /// Returns when the dispatcher stops waiting for a node, if it must wait for `silence_ms` as well as for the node's lease.
    fn give_up_at(&self, worker: &Worker, silence_ms: u64) -> Mono {
        if is_planted("lost-on-suspicion") {
            return worker.suspect_at(self.config.suspect_after_ms).max(worker.retry_at);
        }

        let silence_ms = if is_planted("reassigned-without-patience") { 0 } else { silence_ms };
        worker.lease_until.max(worker.heard.plus(silence_ms)).plus(self.lost_after_ms()).max(worker.retry_at)
    }

    /// Returns when each attempt on a silent node is given up.
    fn losses(&self, ledger: &Ledger, row: &NodeRow, worker: &Worker) -> Vec<((JobId, Fence), Mono)> {
        if self.is_dead(row) {
            return ledger.running_on(row.id).map(|attempt| (attempt, self.give_up_at(worker, 0))).collect();
        }

        let lease_ms = |attempt: &LeasedAttempt| self.end_of_lease(ledger, attempt, worker.heard).since(worker.heard);
        let leased = ledger.leased_attempts_on(row.id);
        leased.map(|attempt| ((attempt.job, attempt.fence), self.give_up_at(worker, lease_ms(&attempt)))).collect()
    }

    /// Returns when a node is declared offline, unless it is already.
    fn offline_at(&self, ledger: &Ledger, row: &NodeRow, worker: &Worker) -> Option<Mono> {
        let may_return = !self.is_dead(row) && !worker.is_unwanted;
        let silence_ms = if may_return { ledger.settings().patience.reassign_after_ms } else { 0 };
        (row.node_state != NodeState::Offline).then(|| self.give_up_at(worker, silence_ms))
    }

    /// Returns when [`Self::watch_silent_nodes`] next has something to do, unless the nodes report before that.
    pub(in crate::dispatcher) fn next_silent_node_at(&self, ledger: &Ledger) -> Option<Mono> {
        let next_step_at = |row: &NodeRow| {
            let Some(worker) = self.workers.workers.get(&row.id) else { return Some(Mono(0)) };
            if row.node_state == NodeState::Online {
                return Some(worker.suspect_at(self.config.suspect_after_ms));
            }

            let losses = self.losses(ledger, row, worker).into_iter().map(|(_, at)| at);
            losses.chain(self.offline_at(ledger, row, worker)).min()
        };
        ledger.nodes().filter(|row| is_watched(ledger, row)).filter_map(next_step_at).min()
    }
}
