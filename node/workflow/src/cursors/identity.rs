//! Identifies the cursor of a step that doesn't name one.

use crate::definition::{Workflow, params};
use crate::expression::template::paths_in;
use crate::run::state::item_of;
use relais_protocol::job::Job;
use relais_spec::json::Json;
use serde_json::Value;

/// Returns what must stay the same for the job of a step to continue an earlier one, if it is an incremental copy.
///
/// That is its source and its target. But `days/${{ run.date }}/` is one target, or each night would take all files again.
pub(super) fn increments_identity(workflow: &Workflow, run: &Job, job: &Job) -> Option<String> {
    let step = &workflow.steps[workflow.position(&job.role().step()?.name).ok()?];
    let written: Value = serde_json::from_str(step.copy.as_ref().map(|_| step.work())?.text()).ok()?;

    let of_query =
        written["from"]["params"].as_object().into_iter().flatten().map(|(name, _)| format!("/from/params/{name}"));
    let pointers = ["/from/path", "/from/url", "/from/since/after", "/to/path"].map(str::to_owned);
    let lasting = pointers.into_iter().chain(of_query).filter_map(|pointer| {
        let part = lasting_part(written.pointer(&pointer)?, workflow, run, job)?;
        Some((pointer, part))
    });
    relais_copy_spec::increments_identity_with(&job.spec.payload, lasting)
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
