//! A step counts only together with the results and files that it has built on.
//!
//! The checker watches what the drivers on both sides of a split see when they start a step. It does not read the product's own
//! notes about that.

use crate::simulator::Simulation;
use relais_checkers::Violation;
use relais_core::ledger::Ledger;
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::Record;
use relais_protocol::workflows::workflow::{RunChange, step_ids};
use relais_workflow::{Need, Step, Versions, Workflow};
use std::collections::BTreeSet;

/// The result and the kept files of a success, as text.
type Products = String;

/// The executions with which steps were started, on any side.
#[derive(Default)]
pub(crate) struct Sightings {
    /// The job of a step, the job of one of its needs, and what that had handed on.
    seen: BTreeSet<(JobId, JobId, Products)>,
    versions: Versions,
}

struct RunView<'a> {
    ledger: &'a Ledger,
    run: &'a Job,
    workflow: &'a Workflow,
}

impl RunView<'_> {
    /// Returns the jobs of a step in its last round that have succeeded, each with what it hands on.
    fn successes(&self, step: &Step) -> Vec<(JobId, Products)> {
        let (group, single) = step_ids(self.run.id, self.run.round_of(&step.name), &step.name);
        let jobs = self.ledger.jobs_between(group.as_job(), single, usize::MAX).into_iter();
        jobs.filter(|job| job.state.name() == StateName::Succeeded && job.ended_by.is_some())
            .map(|job| (job.id, format!("{:?} {:?}", job.result, job.kept_files())))
            .collect()
    }

    fn inputs(&self, step: &Step) -> Vec<(JobId, JobId, Products)> {
        let (_, own) = step_ids(self.run.id, self.run.round_of(&step.name), &step.name);
        let of_needs = step.needs.iter().flat_map(|(need, _)| self.successes(&self.workflow.steps[*need]));
        of_needs.map(|(job, products)| (own, job, products)).collect()
    }

    /// Returns the steps on whose success a step relies, directly or not.
    fn relied_on(&self, step: &Step) -> BTreeSet<usize> {
        let direct = step.needs.iter().filter(|(_, need)| *need == Need::Succeeded).map(|(at, _)| *at);
        direct.flat_map(|at| self.relied_on(&self.workflow.steps[at]).into_iter().chain([at])).collect()
    }
}

impl Simulation {
    /// Checks the records that the driver of a node proposes, against the ledger that it has read.
    pub(crate) fn check_lineage(&mut self, node: NodeId, records: &[Record]) {
        let Some(process) = self.nodes[node.0 as usize - 1].process.as_deref() else { return };
        let ledger = &process.ledger;
        for record in records {
            let Record::Run(record) = record else { continue };
            let Some(run) = ledger.job(record.run) else { continue };
            let Ok(workflow) = self.sightings.versions.of(&|| ledger, &run.spec) else { continue };
            let view = RunView { ledger, run: &run, workflow: &workflow };

            let starting = match &record.change {
                RunChange::Job(submit) => submit.spec.role().step(),
                RunChange::Group(group) => group.spec.role().step(),
                RunChange::End(verdict) if verdict.state == StateName::Succeeded => None,
                _ => continue,
            };
            let starting = starting.and_then(|own| workflow.steps.iter().find(|step| step.name == own.name));
            self.sightings.seen.extend(starting.into_iter().flat_map(|step| view.inputs(step)));

            let counting = starting.map_or_else(|| (0..workflow.steps.len()).collect(), |step| view.relied_on(step));
            for step in
                counting.into_iter().map(|at| &workflow.steps[at]).filter(|step| !view.successes(step).is_empty())
            {
                if let Some((_, job, products)) =
                    view.inputs(step).into_iter().find(|input| !self.sightings.seen.contains(input))
                {
                    let seen =
                        format!("`{}` of {} counts, but has never seen {job} with {products}", step.name, run.id);
                    self.violations.push(Violation { property: "steps-count-with-their-inputs", seen });
                }
            }
        }
    }
}
