//! Connects the core that removes a node, and checks that a removed node neither votes nor works.
//!
//! An operator repeats each request until the node is removed. Unlike a real dispatcher, this one gives up a removal
//! when it loses its role, and does not pass the last record on to its successor.

use crate::simulator::Simulation;
use crate::simulator::events::{Message, ProcessEvent};
use crate::simulator::plan::FaultKind;
use relais_core::ledger::Ledger;
use relais_core::removal::{Removal, Request, Step};
use relais_core::voters::Facts;
use relais_protocol::ids::{NodeId, RaftId};
use relais_protocol::record::Record;
use std::collections::BTreeSet;

/// The time limit for one try, in ms.
const TRY_LIMIT_MS: u64 = 15_000;
/// The operator's pause after a try, in ms. A handover has ended by then.
const PAUSE_MS: u64 = 1_750;
/// A node that has retired ends after this time, even if it was not removed, in ms.
const RETIRED_MAX_MS: u64 = 30_000;

/// A try of the dispatcher to remove a node.
pub(crate) struct RemovalTry {
    node: NodeId,
    /// The core, until the last record is proposed.
    steps: Option<Removal>,
    until: u64,
    pub(crate) live_at_check: BTreeSet<RaftId>,
}

/// The requests of the operator, and their results.
#[derive(Default)]
pub(crate) struct Removals {
    tries: usize,
    next_try_at: u64,
    /// The nodes whose removal is committed.
    pub(crate) removed: BTreeSet<NodeId>,
}

impl Simulation {
    /// Takes the next steps of a removal, if this node is the dispatcher.
    pub(crate) fn continue_removal(&mut self, id: NodeId) {
        if self.plan.removals.is_empty() {
            return;
        }
        let Some(facts) = self.facts_of_dispatcher(id) else { return self.end_removal(id) };
        if self.process(id).is_some_and(|process| process.removal.is_none()) {
            self.begin_removal(id, &facts);
        }
        let now = self.now;
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        let Some(removal) = process.removal.as_mut() else { return };
        let node = removal.node;
        if now >= removal.until || process.ledger.node(node).is_none() {
            return self.end_removal(id);
        }
        let Some(step) = removal.steps.as_mut().map(|steps| steps.next(&facts, &process.ledger)) else { return };
        match step {
            Ok(Step::Wait) => return,
            Ok(Step::StopWaiting) => return self.step_dispatcher(id, relais_core::dispatcher::Input::Unwanted(node)),
            Ok(Step::Release) => process.reconciler.release(node),
            Ok(Step::Retire) => self.send(id, node, Message::Retire),
            Ok(Step::Commit) => {
                removal.steps = None;
                let call = self.new_call();
                self.on_propose(id, id, call, vec![Record::NodeRemoved(node)]);
            }
            Ok(Step::HandOver) => {
                self.end_removal(id);
                self.hand_over(id);
            }
            Ok(Step::Done) | Err(_) => self.end_removal(id),
        }
        self.trace.line(now, id.0.into(), || format!("removes n{node}: {step:?}"));
        if step == Ok(Step::Release) {
            self.continue_removal(id);
        }
    }

    /// Begins with one of the requests that are due. They take turns, since one can be refused until another one has
    /// succeeded.
    fn begin_removal(&mut self, id: NodeId, facts: &Facts) {
        let (now, tries, live_at_check) = (self.now, self.removals.tries, self.live_journals(id));
        let due =
            self.plan.removals.iter().filter(|plan| plan.at <= now && !self.removals.removed.contains(&plan.node));
        let due: Vec<_> = due.copied().collect();
        if due.is_empty() || now < self.removals.next_try_at {
            return;
        }
        let plan = due[tries % due.len()];
        (self.removals.tries, self.removals.next_try_at) = (tries + 1, now + PAUSE_MS);
        let node = plan.node;
        let request = Request { node, force: plan.force_at <= now, dry_run: false };
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        match Removal::begin(request, &mut process.reconciler, facts, &process.ledger) {
            Ok(steps) => process.removal = Some(RemovalTry { node, steps, until: now + TRY_LIMIT_MS, live_at_check }),
            Err(refusal) => self.trace.line(now, id.0.into(), || format!("does not remove n{node}: {refusal}")),
        }
    }

    fn end_removal(&mut self, id: NodeId) {
        if let Some(process) = self.node(id).process.as_deref_mut()
            && let Some(removal) = process.removal.take()
        {
            process.reconciler.end_release(removal.node);
        }
    }

    /// Kills the jobs of a node that is being removed. Its process stays until it learns of the removal.
    pub(crate) fn retire(&mut self, id: NodeId) {
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        process.is_retired = true;
        self.leave(id);
        self.schedule_in_process(id, RETIRED_MAX_MS, ProcessEvent::Exit);
    }

    /// Returns whether `id` refuses the messages of `from`, because that node was removed. The refusal ends its process.
    pub(crate) fn refuses(&mut self, id: NodeId, from: NodeId) -> bool {
        let is_refused = self.process(id).is_some_and(|process| process.ledger.removed_nodes().contains_key(&from));
        if is_refused {
            self.crash(from);
        }
        is_refused
    }

    /// Returns whether the machine of a node is lost for good.
    pub(crate) fn is_gone(&self, id: NodeId) -> bool {
        self.plan.removals.iter().any(|plan| plan.node == id && plan.gone_at.is_some_and(|at| at <= self.now))
    }

    /// Checks that no job with a lease runs on a node at the moment of its removal.
    pub(crate) fn observe_removal(&mut self, node: NodeId) {
        self.removals.removed.insert(node);
        *self.faults.entry(FaultKind::Removal).or_default() += 1;
        let leased = self.give_up_jobs(node);
        if !leased.is_empty() {
            self.report_violation("removed-nodes-rest", format!("node {node} was removed while it ran {leased:?}"));
        }
    }

    /// Checks that no removed node is a member of the journal at a committed entry, which `id` has applied.
    pub(crate) fn check_removed_are_out(&mut self, id: NodeId, index: u64) {
        let Some(process) = self.process(id).filter(|_| !self.removals.removed.is_empty()) else { return };
        let members = process.raft.log().members_at(index).all();
        if let Some(raft) = members.iter().find(|raft| self.removals.removed.contains(&raft.node())) {
            self.report_violation("removed-nodes-are-out", format!("{raft:?} is a member at index {index}"));
        }
    }

    /// Returns a message for each planned removal that is not in the ledger yet.
    pub(crate) fn unfinished_removals(&self, ledger: &Ledger) -> Vec<String> {
        let left = self.plan.removals.iter().filter(|plan| ledger.node(plan.node).is_some());
        left.map(|plan| format!("node {} is not removed", plan.node)).collect()
    }
}
