//! Translates the answers of released versions to today's wording.
//!
//! Only text that a node computes when it's read belongs here. Stored text, such as a job's error, must come back unchanged.

use serde_json::Value;

/// The name of a field, an old phrase in it, and the new phrase. The rows are applied in order.
const REWORDINGS: &[(&str, &str, &str)] = &[
    // The headlines of alerts. These rows also apply to `local_summary`.
    ("summary", "the run of workflow ", "workflow "),
    ("summary", " for 20", " (20"),
    ("summary", "Z has ", "Z) has "),
    ("summary", "UTC has ", "UTC) has "),
    ("summary", " with shop=south", ", shop=south)"),
    ("summary", " with text=März-東京-🚀", ", text=März-東京-🚀)"),
    ("summary", "has recovered", "recovered"),
    ("summary", "the tasks of queue", "no worker is available for tasks in queue"),
    ("summary", " have no worker", ""),
    ("summary", "the expected file of", "the file expected by"),
    ("summary", "has not come", "hasn't arrived"),
    ("summary", "of queue", "in queue"),
    ("summary", "has failed", "failed"),
    ("summary", "waits for an approval", "is waiting for approval"),
    // The reasons of steps and of workflows that follow others.
    ("reason", "it waits for the end of run", "it is waiting for run"),
    ("reason", "which uses the same cursor or target", "which has locked the same table or cursor"),
    ("reason", "it waits for its child, run", "it is waiting for run"),
    ("reason", "of `draft-child`", "of sub-workflow `draft-child`"),
    ("reason", "it waits for the time", "it is waiting for the clock to reach"),
    ("reason", "it waits for the success of", "it is waiting for a successful run of"),
    ("reason", "has not ended", "hasn't finished"),
    ("reason", "taken from run", "reused from run"),
    // The reasons why scheduled times were skipped.
    ("reason", "another job had its unique key", "another job held the same unique key"),
    // The descriptions of schedules.
    ("description", "then on the working day before", "moved to the previous working day"),
    // The warnings about tokens and sign-on.
    ("isolation_warning", "is worth as much as an admin token", "is effectively an admin token"),
    ("isolation_warning", "the keys of node", "the private keys stored on node"),
    ("isolation_warning", "then `relais cluster set", "then run `relais cluster set"),
    ("warnings", "on the web page; add its address", "to the web UI; add the web UI's address"),
];

/// Returns a released version's answer as this version words it.
pub(super) fn reworded(answer: &Value) -> Value {
    reword_field("", answer)
}

fn reword_field(field: &str, value: &Value) -> Value {
    match value {
        Value::Object(members) => {
            Value::Object(members.iter().map(|(name, member)| (name.clone(), reword_field(name, member))).collect())
        }
        Value::Array(items) => Value::Array(items.iter().map(|item| reword_field(field, item)).collect()),
        Value::String(text) => {
            let rows = REWORDINGS
                .iter()
                .filter(|(name, ..)| *name == field || (*name == "summary" && field == "local_summary"));
            Value::String(rows.fold(text.clone(), |text, &(_, old, new)| text.replace(old, new)))
        }
        other => other.clone(),
    }
}
