//! Checks a new definition, and makes what the ledger stores of it.
//!
//! A stored version never comes here, so these checks may get stricter from release to release. They build on
//! [`crate::definition`], which therefore can't use them: the modules of a package have no cycles.

mod answers;
mod approvals;
mod choices;
mod chosen_names;
mod comparisons;
mod cursors;
mod expressions;
mod fields;
mod folders;
mod links;
mod other_tools;
mod params;
mod placeholders;
mod places;
mod reachable;
mod reloads;
mod scripts;
mod short_forms;
mod starts;
mod steps;
mod truth;
mod variables;
mod watch;

pub use reloads::WatchedFolder;
pub use steps::{possible_jobs, sample_job};
pub use watch::check_scan;

use crate::definition::description::names_at;
use crate::definition::step_fields::JobFields;
use crate::definition::{Step, Workflow, Written, data};
use fields::{ERRORS_MAX, check_fields, member_pointer};
use relais_formats::Record;
use relais_protocol::fields::field;
use relais_protocol::jobs::file::{FILES_BYTES_MAX, FILES_MAX, JobFile};
use relais_protocol::jobs::spec::{JobSpec, QueueName};
use relais_protocol::queues::queue::QueuePattern;
use relais_protocol::schedules::schedule::{DefinitionKind, Overlap, Schedule, ScheduleName};
use relais_protocol::workflows::workflow::{Version, WORKFLOW};
use relais_spec::fields::{FieldErrors, push};
use relais_spec::job::{NewFile, check_single, hash};
use relais_spec::json::{self, Json};
use relais_spec::{Cause, SpecError, Warning};
use serde::de::IgnoredAny;
use std::collections::{BTreeMap, BTreeSet};

/// The most steps, and the most bytes in the stored text.
const STEPS_MAX: usize = 500;
const TEXT_BYTES_MAX: usize = 2 << 20;

/// A new definition that has passed the checks.
#[derive(Debug)]
pub struct ValidWorkflow {
    /// What it means.
    pub definition: Workflow,
    /// The schedule that stands for it in the ledger. Its job is a run.
    pub schedule: Schedule,
    /// The text to store.
    pub text: String,
    /// The files of its steps and the file with that text, each content once.
    pub files: Vec<NewFile>,
    /// Values that may be mistakes.
    pub warnings: Vec<Warning>,
}

/// Checks a new definition. `name` is the name that it must have, if there is one. [`possible_jobs`] checks the jobs.
///
/// # Errors
/// The pointers of the wrong fields.
pub fn check(text: &[u8], name: Option<&str>) -> Result<ValidWorkflow, SpecError> {
    let filled = variables::fill(text)?;
    let text = &*filled;
    let mut written = json::read::<Written>(text)?;
    let mut errors = unknown_fields(text)?;
    let name = read_name(&mut written.workflow, name, &mut errors);

    let steps = &mut written.steps.get_or_insert_default().0;
    let step_count = steps.len();
    if !(1..=STEPS_MAX).contains(&step_count) {
        push(&mut errors, "/steps", &format!("must have 1 to {STEPS_MAX} steps"));
        return Err(SpecError::Fields(Cause::Invalid, errors));
    }

    written.defaults = short_forms::expanded(&written.defaults);
    steps.iter_mut().for_each(|(_, step)| *step = short_forms::expanded(step));
    answers::ask_for_those_read(steps, &written.result);
    let mut files = take_files(&mut written.defaults, "/defaults", &mut errors);
    for (name, step) in steps {
        files.extend(take_files(step, &member_pointer("/steps", name), &mut errors));
    }
    let text = serde_json::to_string(&written).unwrap_or_default();
    let bytes_with_defaults = text.len() + written.defaults.text().len() * step_count;
    if text.len() > TEXT_BYTES_MAX || bytes_with_defaults > 8 * TEXT_BYTES_MAX {
        return Err(SpecError::TooLarge(
            "the workflow is too large; move scripts and data into separate files".to_owned(),
        ));
    }

    written.params.iter().for_each(|params| params::check_all(params, &mut errors));
    let definition = Workflow::read(&written, &mut errors);
    let readable_steps = steps::check_all(&definition, &written.defaults, &mut errors);
    links::check_workflow(&definition, &written, &mut errors);
    if let Err(why) = data::keep_in(&written.keep_in) {
        push(&mut errors, "/keep_in", &why);
    }

    let queue = queue_of(&written.defaults, &definition.steps);
    let schedule = check_starts(&written, &definition, &queue, &mut errors);
    let files = distinct(files, &text, &mut errors);
    // These analyse the workflow as a whole, which needs valid steps.
    if errors.is_empty() {
        check_hazards(&definition, &written, &mut errors);
    }
    let (Some(name), Some(mut schedule), true) = (name, schedule, errors.is_empty()) else {
        // The jobs of a valid definition are checked later, against the cluster. Their mistakes shouldn't wait for a second try.
        steps::check_jobs(&readable_steps, &mut errors);
        return Err(SpecError::Fields(Cause::Invalid, errors));
    };

    let version = Version { workflow: name.to_string(), sha256: hash(text.as_bytes()), size: text.len() as u64 };
    let queues: BTreeSet<_> =
        definition.steps.iter().filter_map(|step| QueuePattern::parse(&step.queue).ok()).collect();
    schedule.job.make_run(version, queues.into_iter().collect());
    links::add_fields(&definition, &written, &mut schedule.job);
    schedule.job.fields.set(field::Files(files.iter().map(|new| new.file.clone()).collect()));

    let kind = WORKFLOW.to_owned();
    schedule.job = JobSpec { kind, queue, name: name.to_string(), payload: "{}".to_owned(), ..schedule.job };
    schedule.name = name;
    let warnings = warnings(&definition, &written);
    Ok(ValidWorkflow { definition, schedule, text, files, warnings })
}

/// Rejects definitions that could succeed with a wrong result, or lose data.
fn check_hazards(workflow: &Workflow, written: &Written, errors: &mut FieldErrors) {
    let conditions: Vec<_> = workflow.steps.iter().map(truth::condition_of).collect();
    approvals::check(workflow, &conditions, errors);
    placeholders::check(&workflow.steps, errors);
    cursors::check_hazards(workflow, errors);
    folders::check(workflow, errors);
    starts::check_literal_params(&written.on, errors);
}

fn warnings(workflow: &Workflow, written: &Written) -> Vec<Warning> {
    let conditions: Vec<_> = workflow.steps.iter().map(truth::condition_of).collect();
    let mut warnings = comparisons::warnings(workflow, written);

    // The warning of a wrong value already says why its step never starts.
    let mut unreachable = reachable::warnings(workflow, &conditions);
    unreachable.retain(|new| warnings.iter().all(|known| known.pointer != new.pointer));
    warnings.extend(unreachable);

    warnings.extend(cursors::warnings(workflow));
    warnings.extend(steps::warnings(&workflow.steps));
    warnings
}

fn unknown_fields(text: &[u8]) -> Result<FieldErrors, SpecError> {
    let mut errors = Vec::new();
    let known = names_at(&[]);
    let names = json::read::<BTreeMap<String, IgnoredAny>>(text)?.into_keys();
    for name in names.filter(|name| !known.contains(&name.as_str())).take(ERRORS_MAX) {
        push(&mut errors, &member_pointer("", &name), &other_tools::unknown_field(&name, &known));
    }
    Ok(errors)
}

/// Checks `on`, `overlap` and `alert`. Returns the schedule of the workflow, whose name and job are still to be set.
fn check_starts(
    written: &Written,
    workflow: &Workflow,
    queue: &QueueName,
    errors: &mut FieldErrors,
) -> Option<Schedule> {
    check_fields(&written.on, "/on", &names_at(&["on"]), errors);
    if let Some(hook) = written.on.given("webhook") {
        starts::check_hook(&hook, &workflow.params, errors);
    }
    let mut schedule = starts::check_schedule(workflow, &written.alert, errors);
    if let Some(overlap) = starts::check_overlap(workflow, &written.overlap, errors)
        && let Some(schedule) = &mut schedule
    {
        schedule.overlap = overlap;
    }

    // The name of a scan has that of its workflow, which needs no second error.
    if let Some(folder) = written.on.member("files")
        && let Ok(name) = ScheduleName::parse(&workflow.name)
    {
        let watch = watch::check(&folder, name.as_str(), queue, workflow, errors);
        let schedule = schedule.as_mut()?;
        if schedule.overlap == Overlap::Replace {
            let pointer = if written.overlap.is_null() { "/on/schedule/overlap" } else { "/overlap" };
            push(errors, pointer, "would cancel each file's run as soon as the next file arrives; use `queue`");
        }
        schedule.set_watch(watch);
    }
    schedule
}

fn read_name(written: &mut Option<String>, needed: Option<&str>, errors: &mut FieldErrors) -> Option<ScheduleName> {
    let name = written.get_or_insert_with(|| needed.unwrap_or_default().to_owned());
    if needed.is_some_and(|needed| needed != name) {
        push(errors, "/workflow", "doesn't match the name in the request path");
    }
    ScheduleName::parse_as(DefinitionKind::Workflow, name).map_err(|why| push(errors, "/workflow", &why)).ok()
}

/// A run is listed in the queue of the defaults, or else in that of its first step.
fn queue_of(defaults: &Json, steps: &[Step]) -> QueueName {
    let name = JobFields::of(defaults.clone()).queue.get().ok().or(steps.first().map(|step| step.queue.clone()));
    name.and_then(|name| QueueName::parse(&name).ok()).unwrap_or_default()
}

/// Replaces the contents in the field `files` by their hashes, and returns the files.
fn take_files(fields: &mut Json, pointer: &str, errors: &mut FieldErrors) -> Vec<NewFile> {
    let Some(list) = JobFields::of(fields.clone()).files.given_json() else { return Vec::new() };
    let job = format!(r#"{{"kind":"exec","payload":{{"command":["true"]}},"files":{list}}}"#);
    let checked = check_single(job.as_bytes(), None).map_err(|error| errors.extend(error.errors_under(pointer)));
    let files = checked.map(|valid| valid.files).unwrap_or_default();

    *fields = fields.with("files", Json::list(files.iter().map(|new| Json::of(&new.file))));
    files
}

/// Returns each content once, named by its hash. A run has them all, so that they stay for its later steps.
fn distinct(mut files: Vec<NewFile>, text: &str, errors: &mut FieldErrors) -> Vec<NewFile> {
    let file = JobFile { path: String::new(), mode: 0, size: text.len() as u64, sha256: hash(text.as_bytes()) };
    files.push(NewFile { file, content: Some(text.to_owned().into()) });
    files.sort_by_key(|new| (new.file.sha256, new.file.is_set(), new.content.is_none()));
    files.dedup_by_key(|new| (new.file.sha256, new.file.is_set()));
    for NewFile { file, .. } in files.iter_mut().filter(|new| !new.file.is_set()) {
        (file.path, file.mode) = (format!("{:.12}", file.sha256.to_string()), 0o644);
    }
    if files.len() > FILES_MAX || files.iter().map(|new| new.file.size).sum::<u64>() > FILES_BYTES_MAX {
        push(
            errors,
            "",
            "exceeds the limit of 1000 files or 16 MiB in total; store large data where the steps can fetch it",
        );
    }
    files
}
