//! Checks the steps of a new definition, and their defaults.

use super::choices::Variants;
use super::expressions::{Names, check_value, known_type};
use super::fields::{ERRORS_MAX, check_fields, check_step_name, member_pointer};
use super::places::JobPlaces;
use super::{chosen_names, cursors, links, scripts};
use crate::definition::action::Action;
use crate::definition::description::names_at;
use crate::definition::job::{WrittenJob, fields_in};
use crate::definition::kinds::copy;
use crate::definition::kinds::file_wait::FileWaitFields;
use crate::definition::step_fields::StepFields;
use crate::definition::{Need, Step, StepKind, Workflow, data};
use crate::expression::Type;
use crate::expression::template::Place;
use crate::names::unknown;
use relais_formats::{ApprovalFields, Input, Moment, ProgramFields, Record, RequestFields};
use relais_protocol::feature::RULES;
use relais_protocol::jobs::group::MEMBERS_MAX;
use relais_protocol::jobs::kind::JobKind;
use relais_spec::description::{self, Context};
use relais_spec::fields::{FieldErrors, push};
use relais_spec::job::{ValidSpec, path_error};
use relais_spec::json::Json;
use relais_spec::{Cause, SpecError, Warning};
use std::collections::{BTreeMap, BTreeSet};

/// No further step is checked after so many errors, and none gets warnings after so many of those.
const FINDINGS_MAX: usize = 2_000;
/// A variable with one of these words in its name should be a secret.
const PRIVATE_WORDS: [&str; 5] = ["PASSWORD", "SECRET", "TOKEN", "API_KEY", "AUTHORIZATION"];

/// Returns the steps whose jobs can be built, because at most their names or some unknown fields are wrong.
pub(super) fn check_all<'a>(workflow: &'a Workflow, defaults: &Json, errors: &mut FieldErrors) -> Vec<&'a Step> {
    check_known_fields(defaults, "/defaults", &names_at(&["defaults"]), Context::Defaults, errors);
    scripts::check_name_of_shell(&StepFields::of(defaults.clone()), "/defaults", errors);

    // A mistake in the defaults is found with each step.
    let mut seen = BTreeSet::new();
    let mut checked_bytes = 0;
    let mut incremental_copies = BTreeMap::new();
    let mut readable = Vec::new();
    for step in &workflow.steps {
        let mut found = Vec::new();
        if check(workflow, step, &mut found) {
            readable.push(step);
        }
        if found.is_empty()
            && let Err(error) = Variants::of(step).check(&mut checked_bytes)
        {
            found = step.locate(error).errors_under("");
        }
        if found.is_empty()
            && let Some(other) = new_data_of(step).and_then(|data| incremental_copies.insert(data, &step.name))
        {
            let why = format!(
                "reads the same new data as `{other}`, so only one of the two steps would receive that data; give \
                 each step a `cursor` with a different name"
            );
            push(&mut found, &step.pointer("/payload"), &why);
        }
        errors.extend(found.into_iter().filter(|error| seen.insert((error.pointer.clone(), error.detail.clone()))));
        if errors.len() > FINDINGS_MAX {
            break;
        }
    }
    readable
}

/// Adds the mistakes in the jobs of these steps, unless their places have an error already.
pub(super) fn check_jobs(steps: &[&Step], errors: &mut FieldErrors) {
    for step in steps {
        if errors.len() > FINDINGS_MAX {
            return;
        }
        let Err(error) = sample_job(step) else { continue };
        for error in step.locate(error).errors_under("") {
            if errors.iter().all(|known| known.pointer != error.pointer) {
                errors.push(error);
            }
        }
    }
}

/// Names what a step takes, if it is an incremental copy that runs in each run.
fn new_data_of(step: &Step) -> Option<String> {
    let may_be_skipped = step.has_condition() || step.needs.iter().any(|(_, need)| *need == Need::Failed);
    let copy = step.copy().filter(|copy| copy.cursor.is_some() && !may_be_skipped)?;
    let items = step.own.for_each.json();
    if let Some(name) = copy.cursor_name() {
        return Some(format!("{name} {items}"));
    }

    let (filter, mut payload) = (&copy.fields.from.filter, step.written_job().payload);
    if filter.modified.since.has_expression() {
        payload = filter.modified.since.replaced_in(&payload, Moment::LAST_SUCCESS.into());
    }
    let ends = relais_formats::increments_identity(payload.text())?;
    Some(format!("{ends} {} {} {items}", filter.include.json(), filter.exclude.json()))
}

/// Returns whether the step's job can be built.
fn check(workflow: &Workflow, step: &Step, errors: &mut FieldErrors) -> bool {
    let pointer = member_pointer("/steps", &step.name);
    check_step_name(&step.name, &pointer, errors);

    let errors_before = errors.len();
    check_known_fields(step.own.json(), &pointer, &names_at(&["steps", &step.name]), Context::Step, errors);
    if StepKind::names().into_iter().filter(|kind| step.own.json().given(kind).is_some()).count() != 1 {
        // An unknown field is probably its misspelt kind.
        if errors.len() == errors_before {
            push(errors, &pointer, &format!("must have exactly one of {}", StepKind::names().join(", ")));
        }
        return false;
    }

    let errors_of_names = errors.len();
    let job = step.written_job();
    check_work(step, &pointer, errors);
    check_fields_fit_kind(step, &pointer, errors);
    scripts::check(step, &pointer, errors);
    check_expressions(workflow, step, &job, &pointer, errors);
    chosen_names::check(workflow, step, &pointer, errors);
    cursors::check(workflow, step, errors);
    check_counts(step, &pointer, errors);
    check_plain_needs(workflow, step, &pointer, errors);
    check_attachments(workflow, step, &pointer, errors);
    check_together(step, &job, &pointer, errors);
    errors.len() == errors_of_names
}

fn check_known_fields(value: &Json, pointer: &str, known: &[&str], context: Context, errors: &mut FieldErrors) {
    let mut found = Vec::new();
    check_fields(value, pointer, known, &mut found);

    // A field that jobs have is no typo.
    for error in &mut found {
        let of_jobs =
            description::job::FIELDS.iter().find(|field| error.pointer == member_pointer(pointer, field.name));
        if let Some(why) = of_jobs.and_then(|field| field.refusal(context)) {
            why.clone_into(&mut error.detail);
        }
    }
    errors.extend(found);
}

/// Checks the field that says what a step does, as far as the checks of its job don't.
fn check_work(step: &Step, pointer: &str, errors: &mut FieldErrors) {
    let work = step.own.json().get(step.kind().name());
    let at_work = format!("{pointer}/{}", step.kind().name());
    match &step.action {
        Action::Run(_) if !work.is_string() => {
            push(errors, &at_work, "must be a script; for a list of arguments, use `command`");
        }
        Action::Run(_) | Action::Command(_) => {}
        Action::Task(name) if name.is_string() => {}
        Action::Task(_)
        | Action::Http(_)
        | Action::Copy(_)
        | Action::Sql(_)
        | Action::Message(_)
        | Action::List(_)
        | Action::Delete(_) => {
            if !work.is_map() {
                push(errors, &at_work, "must be a map");
            }
        }
        Action::Approval(question) => check_approval(question, &at_work, errors),
        Action::FileWait(wait) => check_file_wait(step, wait, pointer, errors),
        Action::Wait(_) | Action::Child(_) => links::check_step(step, pointer, errors),
    }
}

fn check_fields_fit_kind(step: &Step, pointer: &str, errors: &mut FieldErrors) {
    let advice =
        if step.kind() == StepKind::Child { "set it on the sub-workflow's steps instead" } else { "remove it" };

    for field in fields_in(Context::Step).filter(|field| !field.fits(step.kind().job_kind())) {
        // A wait has no attempts, and takes this as its own limit.
        let is_limit_of_wait = field.name == "timeout" && step.wait().is_some();
        if step.own.json().given(field.name).is_some() && !is_limit_of_wait {
            let why = format!("is not supported in a step with `{}`; {advice}", step.kind().name());
            push(errors, &member_pointer(pointer, field.name), &why);
        }
    }
}

fn check_file_wait(step: &Step, wait: &FileWaitFields, pointer: &str, errors: &mut FieldErrors) {
    check_fields(wait.json(), &format!("{pointer}/wait"), &FileWaitFields::names(), errors);
    if !wait.file.json().is_map() {
        push(errors, &format!("{pointer}/wait/file"), "must be a map like {connection: partner, path: outbox/done}");
    }
    if step.own.job.retry.is_given() {
        push(
            errors,
            &format!("{pointer}/retry"),
            "is not supported in a `wait` step, which already polls until it times out; set the interval with `wait.every`",
        );
    }
    if step.own.job.timeout.is_given() && wait.polling.timeout.is_given() {
        push(errors, &format!("{pointer}/timeout"), "is the same setting as `wait.timeout`; remove one of them");
    }
}

fn check_attachments(workflow: &Workflow, step: &Step, pointer: &str, errors: &mut FieldErrors) {
    let mut earlier = workflow.steps.iter().zip(&step.before).filter(|(_, is_before)| **is_before);

    if step.kind() == StepKind::Message && step.takes_artifacts() && !earlier.any(|(other, _)| other.keeps_files()) {
        let why = "no earlier step produces artifacts; add `keep` to the step that writes the files, and list that step in `needs`";
        push(errors, &format!("{pointer}/message/attach"), why);
    }
}

fn check_approval(question: &ApprovalFields, pointer: &str, errors: &mut FieldErrors) {
    check_fields(question.json(), pointer, &ApprovalFields::names(), errors);
    let no_text = question.text.get().map_err(|_| question.text.invalid("must be the question to ask the approver"));
    for wrong in [question.exclude_starter.get().err(), no_text.err(), question.by.get().err()].into_iter().flatten() {
        push(errors, &format!("{pointer}{}", wrong.pointer), &wrong.detail);
    }
}

fn check_expressions(workflow: &Workflow, step: &Step, job: &WrittenJob, pointer: &str, errors: &mut FieldErrors) {
    let earlier_step = |name: &str| match workflow.steps.iter().position(|other| other.name == name) {
        Some(other) if step.before[other] => Ok(workflow.steps[other].has_items),
        Some(_) => Err(format!("this step doesn't depend on `{name}`; add it to `needs`")),
        None => Err(unknown("step", name, workflow.steps.iter().map(|other| other.name.as_str()))),
    };
    let names = Names { roots: &["params", "run", "steps"], params: &workflow.params, step: &earlier_step };

    for (written, needed) in [(&step.own.r#if, Type::Boolean), (&step.own.for_each, Type::List)] {
        let (field, Some(value)) = (written.name(), written.given_json()) else { continue };
        let mut found = check_value(&value, &[field], names, &|_| Ok(Place::Json));
        if found.is_empty()
            && let Some(Err(why)) = known_type(&value, names).map(|known| known.require(needed))
        {
            push(
                &mut found,
                &format!("/{field}"),
                &format!(
                    "{why}; write the whole value as a single `${{{{ … }}}}` \
                expression"
                ),
            );
        }
        errors.extend(SpecError::Fields(Cause::Invalid, found).errors_under(pointer));
    }

    let places = JobPlaces::of(step, &job.payload);
    let with_item = Names { roots: &["params", "run", "steps", "item", "index"], ..names };
    let in_payload = if step.has_list() { with_item } else { names };
    let mut found = check_value(&job.rest, &[], names, &|path| places.allow(path));
    found.extend(check_value(&job.payload, &["payload"], in_payload, &|path| places.allow(path)));
    errors.extend(step.locate(SpecError::Fields(Cause::Invalid, found)).errors_under(""));
}

fn check_counts(step: &Step, pointer: &str, errors: &mut FieldErrors) {
    for (field, least) in [(&step.own.parallel, 1), (&step.own.max_failures, 0)] {
        if field.is_given() && !(step.has_items && field.get().is_ok()) {
            let why = format!(
                "must be an integer from {least} to {MEMBERS_MAX}, and requires `for_each`, `array` or `placement: every`"
            );
            push(errors, &format!("{pointer}/{}", field.name()), &why);
        }
    }
}

/// Refuses fields that have the wrong type, or that contradict each other.
fn check_together(step: &Step, job: &WrittenJob, pointer: &str, errors: &mut FieldErrors) {
    let mut refuse = |field: &str, why: &str| push(errors, &format!("{pointer}/{field}"), why);
    let keep = &step.keep;

    for flag in [&step.own.allow_failure, &step.own.without_approval] {
        if flag.get().is_err() {
            refuse(flag.name(), "must be true or false");
        }
    }
    if step.own.keep.is_given() && !step.own.keep.json().is_list() {
        refuse("keep", "must be a list of files and directories");
    }
    if !keep.is_empty() && !step.has_folder() && !step.delivers() {
        refuse("keep", "is only valid in a `run` or `command` step without `cwd`");
    }
    if step.has_list() && step.kind() == StepKind::Approval {
        refuse("for_each", "is not supported in an approval step");
    }
    if step.has_list() && job.fields().array.is_given() {
        refuse("for_each", "can't be combined with `array`");
    }
    if step.own.max_failures.is_given() && job.fields().array.max_failures.is_given() {
        refuse("max_failures", "is the same setting as `array.max_failures`; remove one of them");
    }
    if step.has_items && step.own.parallel.json().as_u64().is_some() && job.fields().concurrency.is_given() {
        refuse("parallel", "can't be combined with `concurrency`");
    }

    let wrong_paths = keep.iter().enumerate().filter_map(|(at, path)| Some((at, artifact_path_error(path)?)));
    for (at, why) in wrong_paths.take(ERRORS_MAX) {
        refuse(&format!("keep/{at}"), why);
    }
}

fn artifact_path_error(path: &str) -> Option<&'static str> {
    if path.contains('$') {
        return Some("can't contain variables or expressions; use a pattern like out/*.csv");
    }
    path_error(path.trim_end_matches('/')).or_else(|| data::pattern_error(path))
}

/// Returns the job of a step with a harmless value for each expression, checked like a submit.
///
/// # Errors
/// The places in the job. See [`Step::locate`].
pub fn sample_job(step: &Step) -> Result<ValidSpec, SpecError> {
    check_job(step, Variants::of(step).job(0)?)
}

/// Like [`sample_job`], once for each image, host or connection that parameters with `choices` can give the step.
pub fn possible_jobs(step: &Step) -> impl Iterator<Item = Result<ValidSpec, SpecError>> {
    let variants = Variants::of(step);
    (0..variants.count()).map(move |number| {
        let mut checked = check_job(step, variants.job(number)?);
        if let Err(SpecError::Fields(_, errors)) = &mut checked
            && variants.count() > 1
        {
            let values = variants.values(number);
            errors.iter_mut().for_each(|error| error.detail += &format!(" (with the parameters {values:.200})"));
        }
        checked
    })
}

fn check_job(step: &Step, job: WrittenJob) -> Result<ValidSpec, SpecError> {
    let invalid = |why: String| SpecError::field(Cause::Invalid, "/payload", why);
    let written = job.payload.clone();
    let template = step.template_of(job, RULES).map_err(invalid)?;
    let mut job = template.render_without_payload(None).map_err(invalid)?;
    job.payload = template.payload.render(None).map_err(invalid)?;
    if step.kind().job_kind() == Some(JobKind::Copy) {
        job.payload = copy::with_sample_values(step.copy(), written, job.payload);
    }
    if step.has_list() {
        job.rest = job.rest.with("array", Json::map([("count", 1_i64.into())]));
    }

    step.check_job(&job.into_json())
}

/// A plain name could mean "after it" or "only if it succeeded". The second skips the step in a run that succeeds.
fn check_plain_needs(workflow: &Workflow, step: &Step, pointer: &str, errors: &mut FieldErrors) {
    if step.own.needs.json().is_map() {
        return;
    }

    // To stop the steps after it is what an approval is for.
    let mut needed = step.needs.iter().map(|(other, _)| &workflow.steps[*other]);
    if let Some(Step { name, .. }) = needed.find(|other| other.allow_failure && other.kind() != StepKind::Approval) {
        let why = format!(
            "`{name}` has `allow_failure`, so say what happens if it fails: `needs: {{{name}: ran}}` runs this step anyway, \
             and `needs: {{{name}: succeeded}}` skips it while the run still succeeds"
        );
        push(errors, &format!("{pointer}/needs"), &why);
    }
}

/// Returns the values that may be mistakes.
pub(super) fn warnings(steps: &[Step]) -> Vec<Warning> {
    let mut warnings = Vec::new();
    for step in steps {
        let payload = step.written_job().payload;
        let (program, request) = (ProgramFields::of(payload.clone()), RequestFields::of(payload));
        let maps: [&Input; 2] = [&program.env, &request.headers];
        for field in maps {
            for (name, value) in field.json().members() {
                let is_private = PRIVATE_WORDS.iter().any(|word| name.to_uppercase().contains(word));
                if value.is_string() && is_private && warnings.len() < FINDINGS_MAX {
                    let detail = "looks like a password; `{secret: NAME}` keeps it out of your files, and masks it in the output";
                    let in_job = member_pointer(&format!("/payload/{}", field.name()), &name);
                    warnings.push(Warning::new(&step.pointer(&in_job), detail));
                }
            }
        }
    }
    warnings.dedup_by(|one, other| one.pointer == other.pointer);
    warnings
}
