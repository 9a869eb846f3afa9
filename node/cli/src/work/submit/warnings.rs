//! Warnings of the API about an accepted job.

use crate::shared::failure::one_line;
use relais_client::types::Warning;
use serde::Deserialize;

/// The part of a response that has the warnings.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Warnings {
    warnings: Vec<Warning>,
}

impl Warnings {
    /// Reads the warnings of a response, or of one result of a batch.
    pub(super) fn of(response: &[u8]) -> Self {
        serde_json::from_slice(response).unwrap_or_default()
    }

    /// Prints the warnings to standard error. `job` is the index of the job in its batch.
    pub(super) fn print(&self, job: Option<usize>) {
        let job = job.map_or_else(String::new, |index| format!("job {index} (counting from 0): "));
        for Warning { pointer, detail } in &self.warnings {
            let pointer = pointer.trim_start_matches('#');
            let separator = if pointer.is_empty() { "" } else { ": " };
            tell!("relais: warning: {}", one_line(&format!("{job}{pointer}{separator}{detail}")));
        }
    }
}
