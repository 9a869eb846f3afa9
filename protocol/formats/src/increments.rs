//! Decides whether a run of an incremental schedule continues the one before.

use crate::copy::CopySpec;
use crate::copy::fields::CopyFields;
use crate::copy::options::{Layout, Mode};
use crate::written::Record;
use serde_json::Value;

/// The field of a result that says that the database knows which files it has loaded.
pub const FILES_REMEMBERED: &str = "files_remembered";

/// The fields that say what is copied, and where to. Stored cursors are found by their values, so this list must never change.
const ENDS: [&str; 10] = [
    "/from/connection",
    "/from/path",
    "/from/url",
    "/from/table",
    "/from/query",
    "/from/since",
    "/to/connection",
    "/to/path",
    "/to/table",
    "/dry_run",
];
/// A merge remembers only a time, which says nothing about the files that other patterns take.
const OF_MERGES: [&str; 4] = ["/from/include", "/from/exclude", "/from/modified", "/layout"];

/// Returns the part of a payload that must stay the same for a run to continue where the last one has ended. Returns
/// `None` unless the JSON text is an incremental copy.
#[must_use]
pub fn increments_identity(payload: &str) -> Option<String> {
    increments_identity_with(payload, [])
}

/// The same, with these texts in place of the values at their pointers.
pub fn increments_identity_with(payload: &str, texts: impl IntoIterator<Item = (String, String)>) -> Option<String> {
    let spec = CopySpec::read(&CopyFields::of_text(payload)).ok().filter(CopySpec::is_incremental)?;
    let mut payload: Value = serde_json::from_str(payload).ok()?;
    for (pointer, text) in texts {
        *payload.pointer_mut(&pointer)? = text.into();
    }
    if let Some(Value::Object(since)) = payload.pointer_mut("/from/since") {
        since.retain(|name, _| name != "lookback");
    }

    let fields = ENDS.iter().chain(OF_MERGES.iter().filter(|_| spec.layout == Layout::Merge));
    // The command line and the page differ in whether they send a default.
    let is_set = |value: &&Value| **value != false && **value != "" && **value != Value::Array(Vec::new());
    let values = fields.map(|field| payload.pointer(field).filter(is_set).cloned().unwrap_or_default());
    // A check copies nothing, so no copy may continue after it.
    let is_check = Value::from(spec.mode == Mode::Check);
    // It is left out if there are none, so that the identities of earlier versions stay the same.
    let params = payload.pointer("/from/params").cloned();
    Some(Value::from_iter(values.chain([is_check]).chain(params)).to_string())
}
