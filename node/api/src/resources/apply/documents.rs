//! Tells what each document of a project is.

use super::kinds::Kind;
use crate::http::problem::Problem;
use relais_protocol::json_text::members::{self, Members};
use relais_protocol::schedules::schedule::ScheduleName;
use relais_spec::json;
use relais_spec::project::RENAMED_FROM;
use serde_json::json;
use std::collections::BTreeSet;

/// The document of one object.
pub(super) struct Document<'a> {
    pub(super) kind: Kind,
    /// Its place in the request.
    pub(super) pointer: String,
    pub(super) name: String,
    pub(super) renamed_from: Option<ScheduleName>,
    pub(super) fields: Members<'a>,
}

/// Returns the documents, each after those that it can name. Adds a problem for each text that is no document.
pub(super) fn read_all<'a>(texts: impl Iterator<Item = &'a str>, problems: &mut Vec<Problem>) -> Vec<Document<'a>> {
    let mut documents = Vec::new();
    let mut named = BTreeSet::new();
    for (index, text) in texts.enumerate() {
        let pointer = format!("/documents/{index}");
        match read_document(text) {
            Ok((kind, name, _)) if !named.insert((kind.names(), name.clone())) => {
                let detail = format!("another document is already named `{name}`");
                problems.push(Problem::invalid_field(format!("{pointer}/{}", kind.as_str()), detail));
            }
            Ok((kind, name, mut fields)) => match take_former_name(kind, &name, &mut fields) {
                Ok(renamed_from) => documents.push(Document { kind, pointer, name, renamed_from, fields }),
                Err(why) => problems.push(Problem::invalid_field(format!("{pointer}/{RENAMED_FROM}"), why)),
            },
            Err(problem) => problems.push(problem.at(&pointer)),
        }
    }
    for Document { pointer, renamed_from, .. } in &documents {
        if let Some(name) = renamed_from.as_ref().filter(|name| !named.insert((Kind::Schedule, name.to_string()))) {
            let detail = format!("another document also uses the name `{name}`; a former name can't be reused");
            problems.push(Problem::invalid_field(format!("{pointer}/{RENAMED_FROM}"), detail));
        }
    }
    documents.sort_by_key(|document| document.kind);
    documents
}

fn take_former_name(kind: Kind, name: &str, fields: &mut Members<'_>) -> Result<Option<ScheduleName>, String> {
    let Some(json) = fields.remove(RENAMED_FROM) else { return Ok(None) };
    if !matches!(kind, Kind::Workflow | Kind::Schedule) {
        return Err(format!("only workflows and schedules can be renamed; create a new {} instead", kind.as_str()));
    }
    match serde_json::from_str::<String>(json) {
        Ok(former) if former != name => ScheduleName::parse(&former).map(Some),
        _ => Err(format!("must be the name that the {} had before", kind.as_str())),
    }
}

/// Returns the kind and the name of a document, and its other fields.
fn read_document(text: &str) -> Result<(Kind, String, Members<'_>), Problem> {
    let mut fields = members::of(text).ok_or_else(|| Problem::invalid_field("", "must be a map"))?;

    // The workflows of other tools have a `schedule`, so they would be taken for one of ours.
    let has_steps = ["steps", "tasks", "jobs"].into_iter().any(|key| fields.contains_key(key));
    if has_steps
        && !fields.contains_key("workflow")
        && let Some(key) = ["name", "id", "dag_id", "schedule"].into_iter().find(|key| fields.contains_key(*key))
    {
        let advice =
            "a document with steps must start with `workflow: NAME`, and its schedule goes in `on: {schedule: …}`";
        return Err(Problem::invalid_field(format!("/{key}"), advice));
    }

    let Some(kind) = Kind::ALL.into_iter().find(|kind| fields.contains_key(kind.as_str())) else {
        let kinds = Kind::ALL.map(Kind::as_str);
        let near = fields.keys().find_map(|key| Some((key, relais_spec::spelling::nearest(key, kinds.into_iter())?)));
        return Err(match near {
            Some((key, near)) => {
                Problem::invalid_field(format!("/{}", json::escaped(key)), format!("did you mean `{near}`?"))
            }
            None => Problem::invalid_field(
                "",
                format!("must start with one of the keys {}, followed by the object's name", kinds.join(", ")),
            ),
        });
    };
    let name = fields.remove(kind.as_str()).and_then(|name| serde_json::from_str(name).ok());
    let name = name
        .ok_or_else(|| Problem::invalid_field(format!("/{}", kind.as_str()), "must be a string containing the name"))?;
    Ok((kind, name, fields))
}

/// Returns the fields of a document as the body of a `PUT`.
pub(super) fn body_of(kind: Kind, name: &str, fields: Members<'_>) -> Result<String, Problem> {
    if fields.contains_key("paused") {
        let detail = "is runtime state and can't be set in a file; use `relais schedules pause`, `workflows pause` or `queues pause`";
        return Err(Problem::invalid_field("/paused", detail));
    }

    let quoted = json!(name).to_string();
    let mut fields: Members<'_> = fields;
    fields.extend((kind == Kind::Workflow).then(|| (kind.as_str().to_owned(), quoted.as_str())));
    Ok(members::write(&fields))
}
