//! Rows that a load has passed with its cursor, but that the later steps of its run haven't processed yet.
//!
//! Without `commit`, the cursor moves with the load. If the merge then fails and the next run empties the staging table, those
//! rows would be lost. So the target database records which *batch* they belong to, in the same transaction as the rows, and
//! the dispatcher starts a new batch only after the steps that follow the load have succeeded.

use serde::{Deserialize, Serialize};

/// The batch to which a load adds its rows.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Batch {
    /// Identifies the batch in the target database.
    pub key: String,
    /// Set if an earlier load started the batch.
    pub leftover: Option<Leftover>,
}

/// What became of the rows that earlier loads added to a batch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Leftover {
    /// Names a step that may have processed the rows, as in "`check` in run 01a2…".
    pub used_by: Option<String>,
    /// Whether the last run succeeded, so that its remaining steps were skipped or allowed to fail by design.
    pub run_succeeded: bool,
}

impl Leftover {
    /// The warning of a load that reads the rows again.
    pub const RELOADED: &str = "an earlier run loaded rows, but they were removed from the table before its remaining \
        steps succeeded. The rows have now been loaded again";

    /// Returns the warning of a load that finds rows in the table. They may belong to another load, so it can't be sure.
    #[must_use]
    pub fn warning_if_kept(&self) -> Option<&'static str> {
        (!self.run_succeeded).then_some(
            "an earlier run loaded rows but didn't finish its remaining steps. Those rows were not loaded again, \
             because the table isn't empty and may still contain them; check that they were merged exactly once",
        )
    }
}

/// Returns the error of a load that can't tell whether the removed rows were merged. `start` and `end` are the cursor values
/// before and after them.
#[must_use]
pub fn ambiguous_loss(cursor: &str, used_by: &str, start: Option<&str>, end: &str) -> String {
    let rewind = start.map_or_else(|| format!("reset {cursor}"), |start| format!("set {cursor} '{start:.200}'"));
    format!(
        "the table was emptied before all steps had processed the previous rows, but {used_by} may already have merged \
         them. To reload the rows, run `relais cursors {rewind}`. To continue without them, run `relais cursors set \
         {cursor} '{end:.200}'`. To prevent this in future, specify the merge step with `commit: {{after: STEP}}` in \
         `cursor`"
    )
}
