//! Rejects steps whose directories would make a later run load files again, or make one export replace another.

use crate::definition::copy_step::CopyStep;
use crate::definition::inbox::as_folder;
use crate::definition::{Step, Workflow};
use crate::expression::template::OPEN;
use relais_formats::{Answer, Filter, Mode};
use relais_spec::fields::{FieldErrors, push};

pub(super) fn check(workflow: &Workflow, errors: &mut FieldErrors) {
    for (position, first) in workflow.steps.iter().enumerate() {
        let Some(first_copy) = first.copy() else { continue };
        let later_steps = workflow.steps.iter().filter(|step| step.comes_after(position));

        for (later, later_copy) in later_steps.filter_map(|step| Some((step, step.copy()?))) {
            if let Some(archive) = archive_within(first_copy, later_copy) {
                let detail = format!(
                    "`{}` moves files into this directory, so the next run would load them again; add `exclude: \
                     [\"/{archive}/\"]`, or move them elsewhere",
                    later.name
                );
                push(errors, &first.pointer("/payload/from"), &detail);
            } else if replaces_export(first, later) {
                let detail = format!("would replace the files that `{}` exports; use a separate directory", first.name);
                push(errors, &later.pointer("/payload/to/path"), &detail);
            }
        }
    }
}

/// Returns the subdirectory of a load's source into which a move puts files that the load doesn't recognise.
fn archive_within(load: &CopyStep, mover: &CopyStep) -> Option<String> {
    let is_move = mover.fields.mode.is(&Mode::Move) == Answer::Yes;
    let is_same_store = !load.source.connection.is_empty() && load.source.connection == mover.target.connection;
    if !load.is_load() || load.reads_rows || !load.may_be_full() || !is_move || !is_same_store {
        return None;
    }

    let fixed_target = mover.target.path.trim_start_matches('/').split(['$', '{']).next()?;
    let (archive, _) = fixed_target.strip_prefix(&as_folder(&load.source.path))?.rsplit_once('/')?;
    let is_hidden = archive.split('/').any(|part| part.starts_with(['.', '_']));
    let filter = Filter::read(&load.fields.from.filter).ok()?;
    let is_excluded = filter.excludes_folder(archive) || filter.excludes_folder(&format!("{archive}/any"));
    // A pattern like `/*.csv` takes nothing from subdirectories.
    let has_only_fixed_depth = load.fields.from.filter.include.is_given()
        && load.fields.from.filter.include.items().all(|pattern| pattern.as_written().starts_with('/'));
    (!is_hidden && !is_excluded && !has_only_fixed_depth).then(|| archive.to_owned())
}

/// Returns whether two steps export different rows as part files into the same directory of artifacts.
fn replaces_export(first: &Step, later: &Step) -> bool {
    let is_export = |copy: &&CopyStep| copy.reads_rows && copy.target.is_artifact;
    let Some((one, other)) = first.copy().filter(is_export).zip(later.copy().filter(is_export)) else { return false };

    let path = &one.target.path;
    let is_same_folder = path.ends_with('/') && !path.contains(OPEN) && *path == other.target.path;
    let has_same_format = one.fields.to.json().get("format") == other.fields.to.json().get("format");
    is_same_folder && has_same_format && one.fields.from.json() != other.fields.from.json()
}
