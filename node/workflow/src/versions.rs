//! Keeps the versions of workflows parsed. A version never changes.

use crate::definition::Workflow;
use crate::state::Source;
use relais_protocol::file::FileHash;
use relais_protocol::spec::JobSpec;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

/// The texts of the versions that are kept have about so many bytes, beside those that are in use.
const BYTES_MAX: usize = 4 << 20;

/// The versions that were read last.
#[derive(Default)]
pub struct Versions(Mutex<HashMap<FileHash, Arc<Workflow>>>);

impl Versions {
    /// Returns the version that a run has, or the job of a workflow's schedule.
    ///
    /// # Errors
    /// Says why it can't be read.
    pub fn of(&self, source: &impl Source, spec: &JobSpec) -> Result<Arc<Workflow>, String> {
        let version = spec.fields.workflow().ok_or("it is no run of a workflow")?;
        let all = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = all().get(&version.sha256) {
            return Ok(known.clone());
        }
        let text = Workflow::stored_text(&source.ledger(), version);
        let workflow = Arc::new(Workflow::load(text)?);
        let mut all = all();
        if all.values().map(|known| known.text.len()).sum::<usize>() > BYTES_MAX {
            all.retain(|_, known| Arc::strong_count(known) > 1);
        }
        all.insert(version.sha256, workflow.clone());
        Ok(workflow)
    }
}
