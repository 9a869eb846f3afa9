//! What the jobs of runs and steps store about their workflow.

use crate::jobs::file::FileHash;
use crate::schedules::run::Run;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// A version of a workflow.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Version {
    /// The name of the workflow.
    pub workflow: String,
    /// The file with the definition, which has the hashes of all other files.
    pub sha256: FileHash,
    /// The length of that file.
    pub size: u64,
}

impl Version {
    /// Returns its name for people: the beginning of the hash.
    #[must_use]
    pub fn name(&self) -> String {
        format!("{:.12}", self.sha256.to_string())
    }
}

/// The step that a job or a group is.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Step {
    /// Its run. `schedule` is the name of the workflow.
    pub run: Run,
    /// Its name.
    pub name: String,
    /// The files and folders that a successful attempt passes on.
    pub keep: Vec<String>,
    /// Why it was skipped, if it was. Its job is then cancelled.
    pub skip: Option<Skip>,
    /// Whether a person answers it.
    pub(crate) is_approval: bool,
}

impl Step {
    /// Returns a step that keeps no files, and is not skipped.
    #[must_use]
    pub fn new(run: Run, name: String) -> Self {
        Self { run, name, keep: Vec::new(), skip: None, is_approval: false }
    }

    /// Returns the same step as one that a person answers.
    #[must_use]
    pub fn into_approval(self) -> Self {
        Self { is_approval: true, ..self }
    }
}

/// Why a step was skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Skip {
    /// Its `if` was false, or its needs were not met although nothing has failed.
    Condition,
    /// An earlier step has failed.
    Failure,
    /// The run was cancelled.
    Cancel,
}

/// The rounds in which the steps of a continued run were decided, by step. The last one counts. The others have items that
/// succeeded. A step that is not listed belongs to the current round.
pub type Rounds = BTreeMap<String, Vec<u16>>;

/// The rounds that identify the receipt which a step leaves in a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ReceiptRounds {
    /// The jobs of the step since this round share one receipt.
    pub first: u16,
    /// The last round that has repeated work before the step. That work may have undone an older commit, or changed its data.
    pub inputs: u16,
}

impl ReceiptRounds {
    /// Returns those of a receipt that is new in this round.
    #[must_use]
    pub fn since(round: u16) -> Self {
        Self { first: round, inputs: round }
    }
}

/// The receipts of a continued run, by step.
pub type Receipts = BTreeMap<String, ReceiptRounds>;

/// The executions that a step builds on: a hash for each earlier step, by its name.
pub type Basis = BTreeMap<String, u64>;

/// A person's word that the work of a step is done, although Relais has not seen it succeed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Mark {
    /// The name of the person's token; empty in a cluster without tokens.
    pub by: String,
    /// What the person has done instead.
    pub note: String,
    /// The result that later steps read, as JSON text.
    pub result: Option<String>,
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let by = if self.by.is_empty() { "hand" } else { &self.by };
        write!(f, "marked as done by {by}: {}", self.note)
    }
}

/// The marks with which a round begins, by step.
pub type Marks = BTreeMap<String, Mark>;
