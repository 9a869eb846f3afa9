//! The differences between two versions of an object.

use super::file_lists;
use relais_protocol::jobs::file::JobFile;
use relais_spec::job::are_same_lists;
use relais_spec::json::{Json, escaped};
use serde::Serialize;
use std::collections::BTreeSet;
use utoipa::ToSchema;

/// An object shows so many at most.
const SHOWN_MAX: usize = 100;

/// A changed value. `null` means that the value is not set.
#[derive(Serialize, ToSchema)]
pub(super) struct Difference {
    pointer: String,
    #[schema(value_type = Value)]
    before: Json,
    #[schema(value_type = Value)]
    after: Json,
}

pub(super) fn between(before: &Json, after: &Json) -> Vec<Difference> {
    let mut found = Vec::new();
    add("", before, after, &mut found);
    found
}

/// Returns the lists of files that change, each as a whole.
pub(super) fn of_file_lists(before: &Json, after: &Json) -> Vec<Difference> {
    let changed = file_lists::pairs(before, after).into_iter().filter(|(_, old, new)| !are_same_lists(old, new));
    changed.take(SHOWN_MAX).map(|(pointer, before, after)| Difference { pointer, before, after }).collect()
}

/// Returns a list of files as a map from their paths, so that a new file does not change all others.
fn by_path(pointer: &str, value: &Json) -> Option<Json> {
    if !value.is_list() || !pointer.ends_with("/files") {
        return None;
    }
    let entry = |file: Json| {
        let version = format!("{:.12} {}", file.get("sha256").as_str()?, file.get("mode").as_str()?);
        let path = file.get("path").as_str()?.into_owned();
        // All sets have the same path, so a list with sets is shown as a whole.
        (path != JobFile::SET_PATH).then(|| (path, version.into()))
    };
    value.items().map(entry).collect::<Option<Vec<_>>>().map(Json::map)
}

fn add(pointer: &str, before: &Json, after: &Json, found: &mut Vec<Difference>) {
    let files = by_path(pointer, before).zip(by_path(pointer, after));
    match files.as_ref().map_or((before, after), |(before, after)| (before, after)) {
        _ if before == after || found.len() == SHOWN_MAX => {}
        _ if pointer.ends_with("/files") && are_same_lists(before, after) => {}
        (before, after) if before.is_map() && after.is_map() => {
            let names: BTreeSet<_> = before.members().chain(after.members()).map(|(name, _)| name).collect();
            for name in names {
                add(&format!("{pointer}/{}", escaped(&name)), &before.get(&name), &after.get(&name), found);
            }
        }
        _ => found.push(Difference { pointer: pointer.to_owned(), before: before.clone(), after: after.clone() }),
    }
}
