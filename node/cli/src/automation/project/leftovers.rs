//! Finds the objects that the cluster still has although the project no longer contains them, for example after a rename.

use super::documents::Documents;
use super::kinds::KINDS;
use relais_client::types::{Applied, OtherObject};
use relais_protocol::json_text::members;
use std::collections::HashSet;

/// Returns those objects. `environment` is the one that `documents` were read with.
pub(super) fn find<'a>(documents: &Documents, environment: Option<&str>, applied: &'a Applied) -> Vec<&'a OtherObject> {
    let Some(project) = &documents.project else { return Vec::new() };
    if project.is_whole() || applied.other_objects.is_empty() {
        return applied.other_objects.iter().collect();
    }

    // For a part of a project, the other files have to be read too. That is only worthwhile if something may have been renamed.
    if applied.objects.iter().all(|object| object.action != "create") {
        return Vec::new();
    }
    match Documents::read_all(&project.root, environment) {
        Ok(whole) if whole.mistakes.is_empty() => {
            let defined: HashSet<_> = whole.all.iter().filter_map(|document| kind_and_name(&document.json)).collect();
            applied
                .other_objects
                .iter()
                .filter(|other| !defined.contains(&(other.kind.clone(), other.name.clone())))
                .collect()
        }
        _ => {
            tell!("relais: skipped the check for renamed objects, because other files in the project contain errors");
            Vec::new()
        }
    }
}

fn kind_and_name(document: &str) -> Option<(String, String)> {
    let fields = members::of(document)?;
    KINDS.iter().find_map(|(kind, _)| Some(((*kind).to_owned(), serde_json::from_str(fields.get(*kind)?).ok()?)))
}

pub(super) fn print(leftovers: &[&OtherObject]) {
    for OtherObject { kind, name, is_active } in leftovers {
        if *is_active {
            tell!("relais: warning: the {kind} `{name}` is no longer in the project's files, but is still active");
        } else {
            tell!("relais: the {kind} `{name}` is no longer in the project's files");
        }
    }
    if !leftovers.is_empty() {
        let them = if leftovers.len() == 1 { "it" } else { "them" };
        tell!("relais: to delete {them}, apply the project's directory with --prune");
    }
}
