//! Warns of a step that deletes files which no step has read.

use crate::definition::{Step, StepKind, Workflow};
use relais_spec::Warning;
use relais_spec::json::Json;

pub(super) fn warnings(workflow: &Workflow) -> Vec<Warning> {
    let deletes = workflow.steps.iter().filter(|step| step.kind == StepKind::Delete);
    deletes.filter_map(|step| warning(workflow, step)).collect()
}

fn warning(workflow: &Workflow, step: &Step) -> Option<Warning> {
    let deleted = step.work();
    let has_wildcard = deleted.get("path").text().contains(['*', '?']);
    if !has_wildcard || deleted.get("modified").given("until").is_some() {
        return None;
    }

    let overlaps = |end: Json| {
        let [own, other] = [&deleted, &end].map(fixed_start);
        let is_same_store = end.get("connection") == deleted.get("connection");
        is_same_store && (own.starts_with(&other) || other.starts_with(&own))
    };
    let earlier = || workflow.steps.iter().zip(&step.before).filter(|(_, is_before)| **is_before).map(|(one, _)| one);
    // A folder that the run has filled itself gets no files from others.
    if earlier().any(|other| overlaps(other.work().get("to"))) {
        return None;
    }

    let source_of = |other: &Step| if other.kind == StepKind::List { other.work() } else { other.work().get("from") };
    let reader = &earlier().find(|other| overlaps(source_of(other)))?.name;
    let detail = format!(
        "also deletes files that arrive after `{reader}` runs, even though they haven't been read; `list` the files \
         first, then read and delete each file with `for_each`"
    );
    Some(Warning::new(&format!("/steps/{}/delete/path", step.name), detail))
}

fn fixed_start(end: &Json) -> String {
    let path = end.get("path");
    let path = path.as_str().unwrap_or_default();
    path.split(['*', '?', '[', '{', '$']).next().unwrap_or_default().to_owned()
}
