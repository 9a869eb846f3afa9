//! The option `--unset` of the commands that change single fields.

use crate::shared::failure::Failure;
use serde_json::Value;

/// Adds the removal of a field to the changes. The API would accept a misspelt one and change nothing.
pub(crate) fn unset(kind: &str, changes: &mut Value, before: &Value, field: &str) -> Result<(), Failure> {
    let refused = |why: &str| Failure::Usage(format!("--unset {field}: {why}"));
    let known = field.split('.').try_fold(before, |value, name| value.get(name));
    known.ok_or_else(|| {
        refused(&format!("the {kind} has no such field; `relais {kind}s show -o json` shows all fields"))
    })?;
    let place = field
        .split('.')
        .try_fold(changes, |value, name| (value.is_null() || value.is_object()).then(|| &mut value[name]));
    place
        .filter(|place| place.is_null())
        .map(drop)
        .ok_or_else(|| refused("another option also sets this field; use only one of them"))
}
