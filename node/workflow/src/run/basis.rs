//! A step counts only together with the results and files that it has built on.
//!
//! Both sides of a split pair can build, and the merge keeps one execution of each step. If it kept the build of one side and the
//! test of the other, the run would ship what nobody has tested. So a step notes its [`Basis`], and the driver compares that with
//! the ledger before the step's end counts.
//!
//! Two successes that hand on the same are alike. Otherwise a machine without a network would void the work of the other one, just
//! by running a local step before it.

use crate::definition::{Step, Workflow};
use crate::run::state::{Progress, Source, StepState, each_job_of, each_success, groups_of};
use relais_core::ledger::Ledger;
use relais_protocol::jobs::job::Job;
use relais_protocol::workflows::workflow::Basis;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::xxh3_64;

/// Returns whether steps note their basis. Only a split or a late result can replace an execution, so other runs are spared
/// reading all items.
pub(crate) fn is_needed(ledger: &Ledger, run: &Job) -> bool {
    !ledger.lineage().is_empty() || !run.late_steps().is_empty()
}

/// The two ways in which a basis identifies a step that has ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hashes {
    /// By the attempts that have ended its jobs. Steps that 0.7.0 stored have this hash.
    of_attempts: u64,
    /// By the results and files of its jobs, and by their own bases.
    of_products: u64,
}

/// The executions of a run's steps that have ended.
pub(crate) struct Executions<'a, S> {
    pub(crate) source: &'a S,
    pub(crate) workflow: &'a Workflow,
    pub(crate) run: &'a Job,
    pub(crate) all: &'a [Progress],
    /// The hashes that are known already, by the position of the step.
    pub(crate) hashes: &'a mut BTreeMap<usize, Hashes>,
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

        found.into_iter().map(|at| (self.workflow.steps[at].name.clone(), self.hashes_of(at).of_products)).collect()
    }

    /// Returns whether a step has built on an execution that the ledger does not have any more.
    pub(crate) fn is_outdated(&mut self, step: &Step, state: &StepState) -> bool {
        // A trial must not contest the job of another run.
        if self.run.reused_from(&step.name).is_some() {
            return false;
        }

        let groups = groups_of(self.source, self.run, step);
        let specs = groups.iter().map(|group| &group.spec.spec).chain(state.job.as_ref().map(|job| &*job.spec));
        let mut bases: BTreeSet<Basis> = specs.filter_map(|spec| spec.fields.basis().cloned()).collect();

        // A merge mixes the items of both sides.
        for group in &groups {
            _ = each_success(self.source, group.row.id, |item| {
                bases.extend(item.spec.fields.basis().cloned());
                Ok(())
            });
        }

        bases.iter().flatten().any(|(name, noted)| {
            // A newer version of the workflow may have dropped that need.
            self.workflow.position(name).is_ok_and(|at| step.before[at] && !self.has_hash(at, *noted))
        })
    }

    fn has_hash(&mut self, at: usize, noted: u64) -> bool {
        let hashes = self.hashes_of(at);
        noted == hashes.of_products || noted == hashes.of_attempts
    }

    /// Stored steps have these hashes, so their recipes must not change.
    fn hashes_of(&mut self, at: usize) -> Hashes {
        if let Some(known) = self.hashes.get(&at) {
            return *known;
        }

        let progress = self.all[at];
        let of_progress = if progress == Progress::Broken { 0 } else { xxh3_64(progress.as_str().as_bytes()) };
        let mut hashes = Hashes { of_attempts: of_progress, of_products: of_progress };
        _ = each_job_of(self.source, self.run, &self.workflow.steps[at], |job| {
            let has_products = job.ended_by.is_some();
            hashes.of_attempts ^= hash_of_end(&job);
            hashes.of_products ^= if has_products { hash_of_products(&job) } else { hash_of_end(&job) };
            Ok(())
        });

        self.hashes.insert(at, hashes);
        hashes
    }
}

fn hash_of_end(job: &Job) -> u64 {
    let mut hash = 0;
    if let Some(mark) = job.spec.fields.mark() {
        hash ^= xxh3_64(mark.result.as_deref().unwrap_or_default().as_bytes());
    }
    if let Some(fence) = job.ended_by {
        hash ^= xxh3_64(&[&job.id.0.to_be_bytes()[..], &fence.0.to_be_bytes()].concat());
    }
    hash
}

fn hash_of_products(job: &Job) -> u64 {
    let files: Vec<String> = job.kept_files().iter().map(|file| format!("{} {}", file.sha256, file.path)).collect();
    // A later step can read the results of all earlier ones, but notes only its own needs.
    let basis = job.spec.fields.basis();
    xxh3_64(json!([job.id.to_string(), job.rerun, job.result, files, basis]).to_string().as_bytes())
}
