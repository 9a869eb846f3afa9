//! Keeps the versions of workflows parsed. A version never changes.

use crate::definition::Workflow;
use crate::run::state::Source;
use relais_protocol::jobs::file::FileHash;
use relais_protocol::jobs::spec::JobSpec;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

/// The versions that are kept take about so many bytes at most.
const BYTES_MAX: usize = 32 << 20;
/// About what a step or a parameter takes beside its text.
const ENTRY_BYTES: usize = 500;

/// The versions that were read last.
#[derive(Default)]
pub struct Versions(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    versions: HashMap<FileHash, Arc<Workflow>>,
    bytes: usize,
}

impl Versions {
    /// Returns the version that a run has, or the job of a workflow's schedule.
    ///
    /// # Errors
    /// Says why it can't be read.
    pub fn of(&self, source: &impl Source, spec: &JobSpec) -> Result<Arc<Workflow>, String> {
        let version = spec.role().workflow_run().ok_or("it is not a workflow run")?.version;
        let kept = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = kept().versions.get(&version.sha256) {
            return Ok(known.clone());
        }

        let text = Workflow::stored_text(&source.ledger(), version);
        let text = text.ok_or("the workflow's definition is no longer stored")?;
        let workflow = Arc::new(Workflow::load(&text)?);

        let of_steps = workflow.steps.iter().map(|step| ENTRY_BYTES + size_of_val(&*step.needs) + step.before.len());
        let bytes = text.len() + of_steps.sum::<usize>() + workflow.params.len() * ENTRY_BYTES;
        let mut kept = kept();
        if kept.bytes + bytes > BYTES_MAX {
            *kept = Kept::default();
        }
        kept.bytes += bytes;
        kept.versions.insert(version.sha256, workflow.clone());
        Ok(workflow)
    }
}
