//! Identifies the cursor of a step that doesn't name one.

use crate::definition::{Workflow, params};
use crate::expression::template::paths_in;
use crate::run::state::item_of;
use relais_formats::{CopyFields, Input};
use relais_protocol::jobs::job::Job;
use relais_spec::json::Json;
use serde_json::Value;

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

    let values = params::complete(&workflow.params, &params::stored(&run.spec)).unwrap_or_default();
    let (index, item) = item_of(job).unwrap_or_default();
    let item = Json::parse(item).unwrap_or_default();
    let mut text = field.to_string().replace(' ', "");
    for path in &paths {
        let root = match path[0].as_str() {
            "params" => values.clone(),
            "item" => item.clone(),
            "index" => i64::from(index).into(),
            _ => continue,
        };
        text += &format!(" {}", path[1..].iter().fold(root, |value, name| value.member(name).unwrap_or(value)));
    }
    Some(text)
}
