//! The kinds of documents in the files of a project.

use crate::work::submit::input::tree::Node;
use relais_formats::channel::ChannelFields;
use relais_formats::{ConnectionFields, Record};
use relais_spec::description::types::{record, text};
use relais_spec::description::{Field, Type, documents};
use relais_spec::project::RENAMED_FROM;
use relais_workflow::definition::description::WORKFLOW;
use std::sync::LazyLock;

pub(super) const ABOUT_FORMER_NAME: &str =
    "Its previous name. It keeps its history, pause, alerts, cursors, seen files and links.";

pub(super) fn has_former_name(kind: &str) -> bool {
    matches!(kind, "workflow" | "schedule")
}

/// The key that has a document's name, and the type of that document. A service can have a `queue`, so queues are last.
pub(super) static KINDS: LazyLock<[(&str, Type); 6]> = LazyLock::new(|| {
    let kinds = [
        ("workflow", WORKFLOW.clone()),
        ("service", documents::service()),
        ("schedule", documents::schedule()),
        ("connection", ConnectionFields::describe()),
        ("channel", ChannelFields::describe()),
        ("queue", documents::queue()),
    ];
    kinds.map(|(key, body)| {
        let name = Field::new(key, text(), "Its name.");
        let former_name = has_former_name(key).then(|| Field::new(RENAMED_FROM, text(), ABOUT_FORMER_NAME));
        (key, record(body.fields().cloned().chain([name]).chain(former_name).collect()))
    })
});

/// Returns the type of a document, unless it is of no known kind.
pub(super) fn type_of(document: &Node) -> Option<&'static Type> {
    KINDS.iter().find(|(key, _)| document.get(key).is_some()).map(|(_, described)| described)
}
