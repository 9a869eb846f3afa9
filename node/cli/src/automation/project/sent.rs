//! Tells documents from data among the YAML files that travel with a job.

use super::kinds::KINDS;
use crate::work::submit::input::tree::Node;
use crate::work::submit::input::yaml;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Component, Path, PathBuf};

/// The paths that documents name under `files`.
#[derive(Default)]
pub(super) struct Sent {
    /// Those beside or below their document. They are meant as data.
    data: BTreeSet<PathBuf>,
    /// Those like `.` and `../shared`, which can have both data and documents. They are canonical.
    mixed: BTreeSet<PathBuf>,
}

/// The part that a YAML file plays in a project.
pub(super) enum Role {
    Documents,
    /// The data of a job, with the objects that it seems to define.
    Data(Vec<Lookalike>),
}

/// Data that looks like the document of an object.
pub(super) struct Lookalike {
    pub(super) path: PathBuf,
    pub(super) kind: &'static str,
    pub(super) name: String,
}

impl Sent {
    /// Notes that the file `sender` names a path. Returns where that path leads.
    pub(super) fn add(&mut self, sender: &Path, written: &str) -> PathBuf {
        let local = sender.parent().unwrap_or(Path::new("")).join(written);
        let leads_up = Path::new(written).components().any(|part| part == Component::ParentDir);
        if leads_up || sender.starts_with(&local) {
            self.mixed.extend(fs::canonicalize(&local));
        } else {
            self.data.insert(local.clone());
        }
        local
    }

    pub(super) fn role_of(&self, path: &Path) -> Role {
        let is_in = |all: &BTreeSet<PathBuf>, path: &Path| path.ancestors().any(|around| all.contains(around));
        let is_data = is_in(&self.data, path);
        let is_mixed = fs::canonicalize(path).is_ok_and(|whole| is_in(&self.mixed, &whole));
        if !is_data && !is_mixed {
            return Role::Documents;
        }

        let bytes = fs::read(path).unwrap_or_default();
        let text = relais_protocol::text::decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes));
        let nodes = yaml::read(&text);
        let names: Vec<_> = match &nodes {
            Ok(nodes) => nodes.iter().filter_map(|node| name_in_document(node)).collect(),
            // A syntax error must not turn a document into data.
            Err(_) => text.lines().filter_map(name_in_line).collect(),
        };
        // Nor must a typo in its first key.
        let has_work = nodes.iter().flatten().any(|node| has_work(node));
        if !is_data && (has_work || !names.is_empty()) {
            return Role::Documents;
        }

        let lookalikes = names.iter().map(|&(kind, name)| Lookalike { path: path.to_owned(), kind, name: name.into() });
        Role::Data(lookalikes.collect())
    }
}

fn has_work(node: &Node) -> bool {
    let has_steps = node.get("steps").is_some_and(|steps| matches!(**steps, Node::Map(_)));
    has_steps || node.get("job").is_some_and(|job| job.get("payload").is_some())
}

fn name_in_document(node: &Node) -> Option<(&'static str, &str)> {
    KINDS
        .iter()
        .map(|(key, _)| *key)
        .filter_map(|kind| Some((kind, node.get(kind)?.as_text())))
        .find(|(_, name)| !name.is_empty())
}

fn name_in_line(line: &str) -> Option<(&'static str, &str)> {
    let (key, value) = line.split_once(':')?;
    let name = value.split_whitespace().next()?.trim_matches(['"', '\'']);
    Some((KINDS.iter().map(|(key, _)| *key).find(|kind| *kind == key)?, name))
}
