//! Sick nodes: what they do to attempts, how the cores learn that a node is unfit, and what a run with them has shown.

use super::Simulation;
use super::events::Timer;
use super::node::worker::Script;
use super::plan::FaultKind::{CrashDispatcher, CutNode, FailsAtTimes, FailsFast, Hangs, RunsSlowly};
use super::plan::FaultPlan;
use relais_checkers::history::{At, Ended, History, Troubles};
use relais_checkers::sick_nodes::must_outlast;
use relais_core::election::{Fitness, Input};
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::job::AttemptOutcome;
use relais_protocol::nodes::failure_streak::Verdict;
use std::collections::{BTreeMap, BTreeSet};

/// As the `fails` of a script: every attempt fails.
const ALWAYS: u64 = u64::MAX;
/// How long an attempt runs that fails fast, in ms.
const FAST_MS: u64 = 2;
/// How many times longer an attempt takes on a slow node.
const SLOWDOWN: u64 = 6;
/// The time between two tries of an unfit dispatcher to hand over, in ms.
const HANDOVER_EVERY_MS: u64 = 1_000;

impl Simulation {
    pub(crate) fn has_sick_nodes(&self) -> bool {
        self.history.troubles.is_some()
    }

    /// Tells the checkers of a fault that begins.
    pub(crate) fn record_trouble(&mut self, fault: FaultPlan, dispatcher: NodeId) {
        let Some(troubles) = &mut self.history.troubles else { return };
        match fault.kind {
            FailsFast | Hangs | RunsSlowly | FailsAtTimes => {
                troubles.sick.insert(fault.node);
            }
            CrashDispatcher => troubles.crashes.push((dispatcher, At(self.now))),
            CutNode => troubles.cuts.push((fault.node, At(self.now)..At(fault.until))),
            _ => {}
        }
    }

    /// Returns how a script behaves if it starts on this node now.
    pub(crate) fn script_on(&mut self, id: NodeId, script: Script) -> Script {
        let faults = self.active_faults.keys().filter_map(|number| self.plan.faults.get(*number));
        let spoiled = faults.filter(|fault| fault.node == id).find_map(|fault| spoil(script, fault, self.now));
        let Some((feature, spoiled)) = spoiled else { return script };

        self.uses(feature);
        spoiled
    }

    /// Tells the cores of a node who is fit. As with gossip, each node learns of a change at another time, and a dead node
    /// keeps its last value.
    pub(crate) fn spread_fitness(&mut self, id: NodeId) {
        if !self.has_sick_nodes() {
            return;
        }

        let own = self.node(id).fitness;
        let fit_others = self.nodes.iter().filter(|node| node.id != id && node.fitness == Fitness::Fit);
        let fit_others: BTreeSet<NodeId> = fit_others.map(|node| node.id).collect();
        self.step_election(id, Input::FitNodes(fit_others));
        self.step_election(id, Input::Fitness(own));
        self.report_facts(id);

        let is_try_due = self.now % HANDOVER_EVERY_MS < Timer::Voters.every_ms();
        if is_try_due && self.fitter_successor(id).is_some() {
            self.hand_over(id);
        }
    }

    /// Returns the node to which an unfit dispatcher wants to hand over.
    pub(crate) fn fitter_successor(&self, id: NodeId) -> Option<NodeId> {
        let process = self.process(id)?;
        process.election.fitter_successor(process.mono(self.now))
    }

    /// Counts a change of the dispatcher from an unfit node that still runs to a fit one.
    pub(crate) fn cover_promotion(&mut self, before: Option<NodeId>, successor: NodeId) {
        let Some(before) = before else { return };

        let has_stepped_back = self.node(before).fitness != Fitness::Fit && self.node(before).is_responsive();
        if has_stepped_back && self.node(successor).fitness == Fitness::Fit {
            self.uses("sick: dispatcher hands over");
        }
    }

    /// Counts the features that the whole history shows.
    pub(crate) fn cover_sickness(&mut self) {
        let Some(troubles) = &self.history.troubles else { return };

        let mut features = features_of_verdicts(&self.history);
        features.extend(features_of_retries(&self.history));
        if has_outlasted_a_cut(&self.history, troubles) {
            features.push("lease: outlasts a cut");
        }
        self.uses_all(features);
    }
}

/// Returns what a fault makes of a script, and the name of that feature. Returns `None` if the fault is no sickness.
fn spoil(script: Script, fault: &FaultPlan, now: u64) -> Option<(&'static str, Script)> {
    let sick_for_ms = fault.until.saturating_sub(now);
    match fault.kind {
        FailsFast => Some(("sick: attempt fails fast", Script { ms: FAST_MS, fails: ALWAYS, ..script })),
        FailsAtTimes => Some(("sick: node flaps", Script { ms: FAST_MS, fails: ALWAYS, ..script })),
        // An attempt without a timeout gets its error when the node is mended.
        Hangs => Some(("sick: attempt hangs", Script { ms: sick_for_ms, fails: ALWAYS, ..script })),
        RunsSlowly => {
            let ms = (script.ms * SLOWDOWN).min(script.ms + sick_for_ms);
            Some(("sick: attempt is slow", Script { ms, ..script }))
        }
        _ => None,
    }
}

fn features_of_verdicts(history: &History) -> Vec<&'static str> {
    let mut features = Vec::new();
    let mut closed_queues: BTreeMap<NodeId, usize> = BTreeMap::new();

    for room in &history.capacities {
        for verdict in room.held_back.values() {
            features.push(if *verdict == Verdict::Suspended { "sick: suspended" } else { "sick: on probation" });
        }

        // A restart and the end of a drain lift verdicts, too, but then the node has not returned by itself.
        let is_own_success =
            |end: &Ended| end.index == room.index && end.node == room.node && end.outcome == AttemptOutcome::Succeeded;
        let closed_before = closed_queues.insert(room.node, room.held_back.len()).unwrap_or(0);
        if room.held_back.len() < closed_before && history.ended.iter().any(is_own_success) {
            features.push("sick: trusted again");
        }
    }
    features
}

fn features_of_retries(history: &History) -> Vec<&'static str> {
    let mut features = Vec::new();
    for failure in history.ended.iter().filter(|end| end.outcome == AttemptOutcome::Failed) {
        let later = history.started.iter().filter(|start| start.job == failure.job && start.index >= failure.index);
        for retry in later {
            features.push(if retry.node == failure.node {
                "retry: on the same node"
            } else {
                "retry: on another node"
            });
        }
    }
    features
}

/// Returns whether an attempt has run through a cut, and was old enough that the checker demands this.
fn has_outlasted_a_cut(history: &History, troubles: &Troubles) -> bool {
    troubles.cuts.iter().any(|(node, cut)| {
        let mut earlier = history.executions.iter().filter(|one| one.node == *node && one.began < cut.start);
        earlier.any(|one| one.ended > Some(cut.end) && must_outlast(one.began, cut))
    })
}
