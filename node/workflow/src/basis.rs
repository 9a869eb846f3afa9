//! A step counts only together with the very executions that it has built on.
//!
//! Both sides of a split pair can build, and the merge keeps one execution of each step. If it kept the build of one side and the
//! test of the other, the run would ship what nobody has tested. So a step notes its [`Basis`], and the driver compares that with
//! the ledger before the step's end counts.

use crate::definition::{Step, Workflow};
use crate::state::{Progress, Source, StepState, each_job_of, groups_of};
use relais_core::ledger::Ledger;
use relais_protocol::feature::Feature;
use relais_protocol::job::Job;
use relais_protocol::workflow::Basis;
use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::xxh3_64;

/// Returns whether steps note their basis. A split begins with a takeover, so other clusters are spared reading all items.
pub(crate) fn is_needed(ledger: &Ledger) -> bool {
    !ledger.lineage().is_empty() && Feature::StepBases.is_in(ledger.rules())
}

/// The executions of a run's steps that have ended.
pub(crate) struct Executions<'a, S> {
    pub(crate) source: &'a S,
    pub(crate) workflow: &'a Workflow,
    pub(crate) run: &'a Job,
    pub(crate) all: &'a [Progress],
    /// The hashes that are known already, by the position of the step.
    pub(crate) hashes: &'a mut BTreeMap<usize, u64>,
}

impl<S: Source> Executions<'_, S> {
    /// Returns the basis of a step that starts now: its needs, and for a skipped need the steps before that.
    pub(crate) fn basis_of(&mut self, step: &Step) -> Basis {
        let mut found = BTreeSet::new();
        let mut open = vec![step];
        while let Some(step) = open.pop() {
            for &(need, _) in &step.needs {
                if found.insert(need) && matches!(self.all[need], Progress::Skipped(_)) {
                    open.push(&self.workflow.steps[need]);
                }
            }
        }
        found.into_iter().map(|at| (self.workflow.steps[at].name.clone(), self.hash(at))).collect()
    }

    /// Returns whether a step has built on an execution that the ledger does not have any more.
    pub(crate) fn is_outdated(&mut self, step: &Step, state: &StepState) -> bool {
        let groups = groups_of(self.source, self.run, step);
        let specs = groups.iter().map(|group| &group.spec.spec).chain(state.job.as_ref().map(|job| &*job.spec));

        specs.filter_map(|spec| spec.fields.basis()).flatten().any(|(name, noted)| {
            // A newer version of the workflow may have dropped that need.
            self.workflow.position(name).is_ok_and(|at| step.before[at] && self.hash(at) != *noted)
        })
    }

    /// Stored steps have these hashes, so their recipe must not change.
    fn hash(&mut self, at: usize) -> u64 {
        if let Some(known) = self.hashes.get(&at) {
            return *known;
        }

        let progress = self.all[at];
        let mut hash = if progress == Progress::Broken { 0 } else { xxh3_64(progress.as_str().as_bytes()) };
        _ = each_job_of(self.source, self.run, &self.workflow.steps[at], |job| {
            if let Some(mark) = job.spec.fields.mark() {
                hash ^= xxh3_64(mark.result.as_deref().unwrap_or_default().as_bytes());
            }
            if let Some(fence) = job.ended_by {
                hash ^= xxh3_64(&[&job.id.0.to_be_bytes()[..], &fence.0.to_be_bytes()].concat());
            }
            Ok(())
        });

        self.hashes.insert(at, hash);
        hash
    }
}
