//! Rejects a step that deletes files which no step has read.

use crate::definition::action::Action;
use crate::definition::{Step, Workflow};
use relais_formats::Input;
use relais_spec::fields::{FieldErrors, push};

pub(super) fn check(workflow: &Workflow, errors: &mut FieldErrors) {
    for step in &workflow.steps {
        if let Some(why) = lost_files(workflow, step) {
            push(errors, &format!("/steps/{}/delete/path", step.name), &why);
        }
    }
}

fn lost_files(workflow: &Workflow, step: &Step) -> Option<String> {
    let Action::Delete(deleted) = &step.action else { return None };
    let has_wildcard = deleted.files.path.as_written().contains(['*', '?']);
    if !has_wildcard || deleted.modified.until.is_given() {
        return None;
    }

    let overlaps = |connection: &Input, path: &Input| {
        let (own, other) = (fixed_start(&deleted.files.path), fixed_start(path));
        connection.json() == deleted.files.connection.json() && (own.starts_with(&other) || other.starts_with(&own))
    };
    let earlier = || workflow.steps.iter().zip(&step.before).filter(|(_, is_before)| **is_before).map(|(one, _)| one);
    // A folder that the run has filled itself gets no files from others.
    if earlier().filter_map(Step::copy).any(|copy| overlaps(&copy.fields.to.end.connection, &copy.fields.to.end.path)) {
        return None;
    }

    let reads_them = |other: &&Step| match &other.action {
        Action::List(list) => overlaps(&list.files.connection, &list.files.path),
        Action::Copy(copy) => overlaps(&copy.fields.from.end.connection, &copy.fields.from.end.path),
        _ => false,
    };
    let reader = &earlier().find(reads_them)?.name;
    Some(format!(
        "would also delete files that arrive after `{reader}` runs, even though they haven't been read; `list` the files \
         first, then read and delete each file with `for_each`, or limit the age with `modified.until`"
    ))
}

fn fixed_start(path: &Input) -> String {
    let path = path.as_str().unwrap_or_default();
    path.split(['*', '?', '[', '{', '$']).next().unwrap_or_default().to_owned()
}
