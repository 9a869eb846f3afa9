//! The store in which a workflow keeps its large artifacts.

use crate::check::sample_job;
use crate::definition::{Step, Workflow, data};
use relais_protocol::jobs::spec::QueueName;
use relais_protocol::workflows::artifacts::KeepIn;
use relais_spec::SpecError;
use relais_spec::access::Access;

/// Returns the store that a workflow names.
#[must_use]
pub fn store_of(workflow: &Workflow) -> Option<KeepIn> {
    data::keep_in(&workflow.keep_in).ok().flatten()
}

fn keeping_steps(workflow: &Workflow) -> impl Iterator<Item = &Step> {
    workflow.steps.iter().filter(|step| step.keeps_files())
}

/// Returns that store for the queue of each step that keeps files.
#[must_use]
pub fn store_uses(workflow: &Workflow) -> Vec<(QueueName, KeepIn)> {
    keeping_steps(workflow).filter_map(|step| QueueName::parse(&step.queue).ok().zip(store_of(workflow))).collect()
}

/// Checks that those steps may use it.
///
/// # Errors
/// See [`Access::require_store`].
pub fn check_store(access: &Access<'_>, workflow: &Workflow) -> Result<(), SpecError> {
    let Some(store) = store_of(workflow) else { return Ok(()) };
    let mut jobs = keeping_steps(workflow).filter_map(|step| sample_job(step).ok());
    jobs.try_for_each(|mut job| access.require_store(&mut job.spec, &store))
}
