//! The properties of runs. They are judged by the jobs and the written steps, without the product's rules.

use super::{ITEMS, PlannedRun};
use crate::simulator::Simulation;
use relais_checkers::Violation;
use relais_core::ledger::{Effects, Ledger};
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::jobs::group::GroupId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::Origin;
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::{Batch, Outcome, Record};
use relais_protocol::workflows::workflow::{ODD_SIDE, RunChange, Skip, step_ids};
use std::collections::BTreeMap;

/// The id that each step has got, by run, round and name.
pub(crate) type Decisions = BTreeMap<(JobId, u16, String), GroupId>;

/// Returns the final state of a step's job or group.
fn end_of(ledger: &Ledger, run: &Job, step: &str) -> Option<StateName> {
    let (group, job) = step_ids(run.id, run.round_of(step), step);
    let state = ledger.group(group).map(|group| group.state).or_else(|| Some(ledger.job(job)?.state.name()));
    state.filter(|state| state.is_terminal())
}

impl PlannedRun {
    fn needs(&self, step: &str) -> impl Iterator<Item = (&str, &str)> {
        let needs = self.steps[step]["needs"].as_object().into_iter().flatten();
        needs.map(|(name, condition)| (name.as_str(), condition.as_str().unwrap_or_default()))
    }

    /// Returns whether a step only starts if nothing before it has failed.
    fn follows_successes(&self, step: &str) -> bool {
        self.needs(step).all(|(need, on)| matches!(on, "succeeded" | "not_failed") && self.follows_successes(need))
    }

    /// Returns whether a step is skipped in a run in which nothing fails.
    fn is_left_out(&self, step: &str) -> bool {
        let is_unmet = |(need, on): (&str, &str)| on == "failed" || on == "succeeded" && self.is_left_out(need);
        !self.steps[step]["if"].is_null() || self.needs(step).any(is_unmet)
    }

    /// Returns how often each item of a step has succeeded.
    fn successes(&self, jobs: &[Job], step: &str) -> BTreeMap<u32, u32> {
        let is_own = |job: &&Job| job.spec.role().step().is_some_and(|own| own.run.id == self.id && own.name == step);
        let mut counts = BTreeMap::new();
        for job in jobs.iter().filter(is_own).filter(|job| job.state.name() == StateName::Succeeded) {
            let item = if let Some(Origin::Member { index, .. }) = job.spec.options().origin { index } else { 0 };
            *counts.entry(item).or_default() += 1;
        }
        counts
    }
}

impl Simulation {
    /// Checks the decisions of an entry that a node has applied.
    pub(crate) fn check_decisions(&mut self, id: NodeId, batch: &Batch, applied: &Effects) {
        let Some(ledger) = self.nodes[id.0 as usize - 1].process.as_deref().map(|own| &own.ledger) else { return };
        for (record, outcome) in batch.records.iter().zip(&applied.outcomes.each) {
            let (Record::Run(record), Outcome::Done) = (record, outcome) else { continue };
            let (group, spec, starts) = match &record.change {
                RunChange::Job(submit) => (GroupId::of(submit.id), &submit.spec, true),
                RunChange::Group(group) => (group.id, &group.spec, true),
                RunChange::NoWork(submit, _) => (GroupId::of(submit.id), &submit.spec, false),
                _ => continue,
            };
            let planned = self.runs.iter().find(|planned| planned.id == record.run);
            let (Some(planned), Some(run), Some(step)) = (planned, ledger.job(record.run), spec.role().step()) else {
                continue;
            };
            let (name, mut report) = (&step.name, |property, seen| self.violations.push(Violation { property, seen }));
            let round = record.round ^ (run.round_of(name) & ODD_SIDE);
            if *self.decisions.entry((run.id, round, name.clone())).or_insert(group) != group {
                report("steps-are-decided-once", format!("`{name}` of {} has two jobs in a round", run.id));
            }
            for (need, on) in planned.needs(name) {
                let end = end_of(ledger, &run, need);
                if end.is_none() || starts && on == "succeeded" && end != Some(StateName::Succeeded) {
                    report("steps-wait-for-needs", format!("`{name}` of {} begins, and `{need}` is {end:?}", run.id));
                }
            }
            *self.feature_counts.entry(feature(record.round, step.skip, starts)).or_default() += 1;
        }
    }

    /// Checks the final state of all runs.
    pub(crate) fn check_runs(&self, ledger: &Ledger, jobs: &[Job]) -> Vec<Violation> {
        let has_given_up = self.history.recovery.as_ref().is_some_and(|recovery| recovery.gave_up.is_some());
        let open = self.unfinished_runs(ledger).filter(|_| has_given_up);
        let mut wrong: Vec<_> = open.map(|seen| Violation { property: "runs-end", seen }).collect();
        for (run, name) in self.runs.iter().flat_map(|run| run.steps.keys().map(move |name| (run, name))) {
            let successes = run.successes(jobs, name);
            let mut report =
                |property| wrong.push(Violation { property, seen: format!("`{name}` of {}: {successes:?}", run.id) });
            // The two sides of a split can do a step in different rounds.
            if self.pair.is_none() && run.follows_successes(name) && successes.values().any(|count| *count > 1) {
                report("successes-are-not-repeated");
            }
            let items = if run.steps[name]["for_each"].is_null() { 1 } else { ITEMS };
            let has_succeeded = ledger.job(run.id).is_some_and(|job| job.state.name() == StateName::Succeeded);
            if has_succeeded && !run.is_left_out(name) && successes.len() != items as usize {
                report("successful-runs-are-whole");
            }
        }
        wrong
    }
}

fn feature(round: u16, skip: Option<Skip>, starts: bool) -> &'static str {
    match skip {
        Some(Skip::Condition) => "step: skipped by a condition",
        Some(Skip::Failure) => "step: skipped after a failure",
        Some(Skip::Cancel) => "step: skipped after a cancel",
        None if !starts => "step: without work",
        None if round > 0 => "step: started in a later round",
        None => "step: started",
    }
}
