//! Identifies the cursor of a step that doesn't name one: by its default name, and by its source and destination.

use super::store::PART_SEPARATOR;
use crate::definition::copy_step::CopyStep;
use crate::definition::{Step, Workflow, params};
use crate::expression::template::paths_in;
use crate::run::state::item_of;
use relais_formats::{CopyFields, Input};
use relais_protocol::access::document::check_name;
use relais_protocol::jobs::job::Job;
use relais_spec::job::hash;
use relais_spec::json::Json;
use serde_json::Value;

/// The values in a default name are replaced by their hash beyond this length.
const VALUE_BYTES_MAX: usize = 40;

/// Returns a name like `sales~pull~north`. `key` identifies the job's source and destination.
pub(super) fn default_name(
    first_name: &str,
    workflow: &Workflow,
    step: &Step,
    run: &Job,
    job: &Job,
    key: &str,
) -> Option<String> {
    let copy = step.copy()?;
    // Two branches that copy the same data continue each other's work.
    let is_twin = |other: &&Step| {
        other.own.for_each.json() == step.own.for_each.json()
            && other.copy().is_some_and(|other| takes_same_data(other, copy))
    };
    let first = workflow.steps.iter().find(is_twin).unwrap_or(step);

    let mut parts = vec![first_name.to_owned(), first.name.clone()];
    parts.extend(
        copy.values_in_default_name().iter().filter_map(|path| Some(as_part(&value_at(path, workflow, run, job)?))),
    );
    parts.extend(copy.has_table_per_run().then(|| short_hash(key)));
    Some(parts.join(PART_SEPARATOR))
}

fn takes_same_data(one: &CopyStep, other: &CopyStep) -> bool {
    let [first, second] = [one, other].map(|copy| {
        let filter = &copy.fields.from.filter;
        (&copy.ends, filter.include.json(), filter.exclude.json(), copy.cursor.is_some(), copy.cursor_name())
    });
    first == second
}

/// A name must work in a URL and on the command line without quotes.
fn as_part(value: &Json) -> String {
    let text = value.as_str().unwrap_or(value.text().into());
    let is_plain = text.len() <= VALUE_BYTES_MAX && check_name(&text).is_ok();
    if is_plain { text.into_owned() } else { short_hash(value.text()) }
}

fn short_hash(text: &str) -> String {
    format!("_{:.16}", hash(text.as_bytes()).to_string())
}

/// Returns the value of a parameter, of a part of the item, or of the item's index.
fn value_at(path: &[String], workflow: &Workflow, run: &Job, job: &Job) -> Option<Json> {
    let (index, item) = item_of(job).unwrap_or_default();
    let root = match path[0].as_str() {
        "params" => params::complete(&workflow.params, &params::stored(&run.spec)).unwrap_or_default(),
        "item" => Json::parse(item).unwrap_or_default(),
        "index" => i64::from(index).into(),
        _ => return None,
    };
    Some(path[1..].iter().fold(root, |value, name| value.member(name).unwrap_or(value)))
}

/// Returns what must stay the same for the job of a step to continue an earlier one, if it is an incremental copy.
///
/// That is its source and its target. But `days/${{ run.date }}/` is one target, or each night would take all files again.
pub(super) fn increments_identity(workflow: &Workflow, run: &Job, job: &Job) -> Option<String> {
    let step = &workflow.steps[workflow.position(&job.role().step()?.name).ok()?];
    let CopyFields { from, to, .. } = &step.copy()?.fields;

    let places: [&Input; 4] = [&from.end.path, &from.url, &from.since.after, &to.end.path];
    let lasting = places.into_iter().cloned().chain(from.params.members()).filter_map(|field| {
        let written = serde_json::from_str(field.json().text()).ok()?;
        Some((field.pointer(), lasting_part(&written, workflow, run, job)?))
    });
    relais_formats::increments_identity_with(&job.spec.payload, lasting)
}

/// If a field reads `run` or `steps`, returns its text with the values of the parameters and the item that it reads.
fn lasting_part(field: &Value, workflow: &Workflow, run: &Job, job: &Job) -> Option<String> {
    let paths = paths_in(&Json::of(field));
    if !paths.iter().any(|path| path[0] == "run" || path[0] == "steps") {
        return None;
    }

    let mut text = field.to_string().replace(' ', "");
    for value in paths.iter().filter_map(|path| value_at(path, workflow, run, job)) {
        text += &format!(" {value}");
    }
    Some(text)
}
