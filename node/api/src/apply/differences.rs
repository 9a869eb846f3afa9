//! The differences between two versions of an object.

use relais_spec::json::escaped;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeSet;
use utoipa::ToSchema;

/// An object shows so many at most.
const SHOWN_MAX: usize = 100;

/// A value that changes. `null` stands for none.
#[derive(Serialize, ToSchema)]
pub(super) struct Difference {
    pointer: String,
    before: Value,
    after: Value,
}

pub(super) fn between(before: &Value, after: &Value) -> Vec<Difference> {
    let mut found = Vec::new();
    add("", before, after, &mut found);
    found
}

/// Returns a list of files as a map from their paths, so that a new file does not change all others.
fn by_path(pointer: &str, value: &Value) -> Option<Value> {
    let files = value.as_array().filter(|_| pointer.ends_with("/files"))?;
    let version = |file: &Value| Some(format!("{:.12} {}", file["sha256"].as_str()?, file["mode"].as_str()?));
    files.iter().map(|file| Some((file["path"].as_str()?, version(file)?))).collect()
}

fn add(pointer: &str, before: &Value, after: &Value, found: &mut Vec<Difference>) {
    let files = by_path(pointer, before).zip(by_path(pointer, after));
    match files.as_ref().map_or((before, after), |(before, after)| (before, after)) {
        _ if before == after || found.len() == SHOWN_MAX => {}
        (before @ Value::Object(one), after @ Value::Object(other)) => {
            for key in one.keys().chain(other.keys()).collect::<BTreeSet<_>>() {
                add(&format!("{pointer}/{}", escaped(key)), &before[key], &after[key], found);
            }
        }
        _ => found.push(Difference { pointer: pointer.to_owned(), before: before.clone(), after: after.clone() }),
    }
}
