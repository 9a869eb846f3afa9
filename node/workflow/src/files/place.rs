//! Finds a job's step in its run, and the steps that called that run.

use crate::definition::{Step, Workflow};
use crate::run::state::Source;
use crate::run::versions::Versions;
use relais_protocol::jobs::job::Job;
use std::sync::Arc;

/// The step of a job, or a call that led to it.
pub(super) struct Place {
    pub(super) run: Job,
    pub(super) workflow: Arc<Workflow>,
    pub(super) position: usize,
}

impl Place {
    /// Returns the job's own step first, and nothing for a job outside a workflow.
    pub(super) fn all_of(source: &impl Source, versions: &Versions, job: &Job) -> Result<Vec<Self>, String> {
        let mut places = Vec::new();
        let mut next = job.role().step().map(|step| (step.run.id, step.name.clone()));

        while let Some((id, name)) = next {
            let Some(run) = source.ledger().job(id) else { break };
            let workflow = versions.of(source, &run.spec)?;
            next = run.parent().map(|parent| (parent.run, parent.step.clone()));
            places.push(Self { position: workflow.position(&name)?, run, workflow });
        }
        Ok(places)
    }

    pub(super) fn step(&self) -> &Step {
        &self.workflow.steps[self.position]
    }

    pub(super) fn earlier_steps(&self) -> impl Iterator<Item = &Step> {
        let steps = self.workflow.steps.iter().zip(&self.step().before);
        steps.filter(|(_, is_before)| **is_before).map(|(step, _)| step)
    }

    pub(super) fn later_steps(&self) -> impl Iterator<Item = &Step> {
        self.workflow.steps.iter().filter(|step| step.comes_after(self.position))
    }
}
