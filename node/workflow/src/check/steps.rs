//! Checks the steps of a new definition, and their defaults.

use super::choices::Variants;
use super::expressions::{Names, check_value, known_type};
use super::fields::{ERRORS_MAX, check_fields, check_step_name, member_pointer};
use super::places::JobPlaces;
use super::{chosen_names, cursors, links, scripts};
use crate::definition::description::names_at;
use crate::definition::job::{WrittenJob, fields_in};
use crate::definition::kinds::copy;
use crate::definition::{Need, Step, StepKind, Workflow, data};
use crate::expression::Type;
use crate::expression::template::Place;
use crate::names::unknown;
use relais_protocol::group::MEMBERS_MAX;
use relais_protocol::kind::JobKind;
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
    scripts::check_name_of_shell(defaults, "/defaults", errors);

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
    if step.kind != StepKind::Copy || may_be_skipped {
        return None;
    }

    if let Some(name) = step.copy.as_ref()?.cursor_name() {
        return Some(format!("{name} {}", step.own.get("for_each")));
    }

    let copy = step.written_job().payload;
    let from = copy.get("from");
    let ends = relais_copy_spec::increments_identity(copy.text())?;
    Some(format!("{ends} {} {} {}", from.get("include"), from.get("exclude"), step.own.get("for_each")))
}

/// Returns whether the step's job can be built.
fn check(workflow: &Workflow, step: &Step, errors: &mut FieldErrors) -> bool {
    let pointer = member_pointer("/steps", &step.name);
    check_step_name(&step.name, &pointer, errors);

    let errors_before = errors.len();
    check_known_fields(&step.own, &pointer, &names_at(&["steps", &step.name]), Context::Step, errors);
    if StepKind::names().into_iter().filter(|kind| step.own.given(kind).is_some()).count() != 1 {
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
    let work = step.work();
    let at_work = format!("{pointer}/{}", step.kind.name());
    match step.kind {
        StepKind::Run if !work.is_string() => {
            push(errors, &at_work, "must be a script; for a list of arguments, use `command`");
        }
        StepKind::Run | StepKind::Command => {}
        StepKind::Task if work.is_string() => {}
        StepKind::Task
        | StepKind::Http
        | StepKind::Copy
        | StepKind::Sql
        | StepKind::Message
        | StepKind::List
        | StepKind::Delete => {
            if !work.is_map() {
                push(errors, &at_work, "must be a map");
            }
        }
        StepKind::Approval => check_approval(&work, &at_work, errors),
        StepKind::FileWait => check_file_wait(step, pointer, errors),
        StepKind::Wait | StepKind::Child => links::check_step(step, pointer, errors),
    }
}

fn check_fields_fit_kind(step: &Step, pointer: &str, errors: &mut FieldErrors) {
    let advice = if step.kind == StepKind::Child { "set it on the sub-workflow's steps instead" } else { "remove it" };

    for field in fields_in(Context::Step).filter(|field| !field.fits(step.kind.job_kind())) {
        // A wait has no attempts, and takes this as its own limit.
        let is_limit_of_wait = field.name == "timeout" && step.wait().is_some();
        if step.own.given(field.name).is_some() && !is_limit_of_wait {
            let why = format!("is not supported in a step with `{}`; {advice}", step.kind.name());
            push(errors, &member_pointer(pointer, field.name), &why);
        }
    }
}

/// Returns the names of the fields within the field of a kind.
fn names_within(kind: StepKind) -> Vec<&'static str> {
    kind.module().field().value.fields().map(|field| field.name).collect()
}

fn check_file_wait(step: &Step, pointer: &str, errors: &mut FieldErrors) {
    let wait = step.work();
    check_fields(&wait, &format!("{pointer}/wait"), &names_within(StepKind::FileWait), errors);
    if !wait.get("file").is_map() {
        push(errors, &format!("{pointer}/wait/file"), "must be a map like {connection: partner, path: outbox/done}");
    }
    if step.own.given("retry").is_some() {
        push(
            errors,
            &format!("{pointer}/retry"),
            "is not supported in a `wait` step, which already polls until it times out; set the interval with `wait.every`",
        );
    }
    if step.own.given("timeout").is_some() && wait.given("timeout").is_some() {
        push(errors, &format!("{pointer}/timeout"), "is the same setting as `wait.timeout`; remove one of them");
    }
}

fn check_attachments(workflow: &Workflow, step: &Step, pointer: &str, errors: &mut FieldErrors) {
    let mut earlier = workflow.steps.iter().zip(&step.before).filter(|(_, is_before)| **is_before);

    if step.kind == StepKind::Message && step.takes_kept_files() && !earlier.any(|(other, _)| other.keeps_files()) {
        let why = "no earlier step produces artifacts; add `keep` to the step that writes the files, and list that step in `needs`";
        push(errors, &format!("{pointer}/message/attach"), why);
    }
}

fn check_approval(work: &Json, pointer: &str, errors: &mut FieldErrors) {
    check_fields(work, pointer, &names_within(StepKind::Approval), errors);
    if work.given("exclude_starter").is_some_and(|value| value.as_bool().is_none()) {
        push(errors, &format!("{pointer}/exclude_starter"), "must be true or false");
    }
    if !work.get("text").is_string() {
        push(errors, &format!("{pointer}/text"), "must be the question to ask the approver");
    }

    let are_names = |by: Json| by.item(0).is_some() && by.items().all(|name| name.is_string());
    if !work.given("by").is_none_or(are_names) {
        let why = "must be a list of tokens, people or groups, like [ci, ada@example.com, \"group:finance\"]";
        push(errors, &format!("{pointer}/by"), why);
    }
}

fn check_expressions(workflow: &Workflow, step: &Step, job: &WrittenJob, pointer: &str, errors: &mut FieldErrors) {
    let earlier_step = |name: &str| match workflow.steps.iter().position(|other| other.name == name) {
        Some(other) if step.before[other] => Ok(workflow.steps[other].has_items),
        Some(_) => Err(format!("this step doesn't depend on `{name}`; add it to `needs`")),
        None => Err(unknown("step", name, workflow.steps.iter().map(|other| other.name.as_str()))),
    };
    let names = Names { roots: &["params", "run", "steps"], params: &workflow.params, step: &earlier_step };

    for (field, needed) in [("if", Type::Boolean), ("for_each", Type::List)] {
        let Some(value) = step.own.given(field) else { continue };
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
    for (field, count, least) in [("parallel", step.parallel, 1), ("max_failures", step.max_failures, 0)] {
        let is_valid = step.has_list() && count.is_some_and(|count| (least..=MEMBERS_MAX).contains(&count));
        if step.own.given(field).is_some() && !is_valid {
            let why = format!("must be an integer from {least} to {MEMBERS_MAX}, and requires `for_each`");
            push(errors, &format!("{pointer}/{field}"), &why);
        }
    }
}

/// Refuses fields that have the wrong type, or that contradict each other.
fn check_together(step: &Step, job: &WrittenJob, pointer: &str, errors: &mut FieldErrors) {
    let mut refuse = |field: &str, why: &str| push(errors, &format!("{pointer}/{field}"), why);
    let keep = &step.keep;

    for flag in ["allow_failure", "without_approval"] {
        if step.own.given(flag).is_some_and(|value| value.as_bool().is_none()) {
            refuse(flag, "must be true or false");
        }
    }
    if step.own.given("keep").is_some_and(|value| !value.is_list()) {
        refuse("keep", "must be a list of files and directories");
    }
    if !keep.is_empty() && !step.has_folder() && !step.delivers() {
        refuse("keep", "is only valid in a `run` or `command` step without `cwd`");
    }
    if step.has_list() && step.kind == StepKind::Approval {
        refuse("for_each", "is not supported in an approval step");
    }
    if step.has_list() && job.rest.given("array").is_some() {
        refuse("for_each", "can't be combined with `array`");
    }
    if step.has_list() && step.parallel.is_some() && job.rest.given("concurrency").is_some() {
        refuse("parallel", "can't be combined with `concurrency`");
    }

    let wrong_paths = keep.iter().enumerate().filter_map(|(at, path)| Some((at, kept_path_error(path)?)));
    for (at, why) in wrong_paths.take(ERRORS_MAX) {
        refuse(&format!("keep/{at}"), why);
    }
}

fn kept_path_error(path: &str) -> Option<&'static str> {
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
    let template = step.template_of(job).map_err(invalid)?;
    let mut job = template.render_without_payload(None).map_err(invalid)?;
    job.payload = template.payload.render(None).map_err(invalid)?;
    if step.kind.job_kind() == Some(JobKind::Copy) {
        let source = if step.kind == StepKind::Copy { "from" } else { step.kind.name() };
        job.payload = copy::with_sample_values(source, &written, job.payload);
    }
    if step.has_list() {
        job.rest = job.rest.with("array", Json::map([("count", 1_i64.into())]));
    }

    step.check_job(&job.into_json())
}

/// Returns whether a failure of `other` that is allowed skips a step with this need, where `ran` would not.
fn stops_in_silence(other: &Step, need: Need) -> bool {
    let needs_success = need == Need::Succeeded || need == Need::NotFailed && !other.has_condition();
    // To stop the steps after it is what an approval is for.
    other.allow_failure && needs_success && other.kind != StepKind::Approval
}

/// Returns the values that may be mistakes.
pub(super) fn warnings(steps: &[Step]) -> Vec<Warning> {
    let mut warnings = Vec::new();
    for step in steps {
        let may_fail = |(other, need): &&(usize, Need)| stops_in_silence(&steps[*other], *need);
        if let Some((other, _)) = step.needs.iter().find(may_fail) {
            let other = &steps[*other].name;
            let detail = format!(
                "if `{other}` fails, this step is skipped, but the run still succeeds; to execute the step anyway, write \
                 `needs: {{{other}: ran}}`"
            );
            warnings.push(Warning::new(&format!("/steps/{}/needs", step.name), detail));
        }

        let payload = step.written_job().payload;
        for field in ["env", "headers"] {
            for (name, value) in payload.get(field).members() {
                let is_private = PRIVATE_WORDS.iter().any(|word| name.to_uppercase().contains(word));
                if value.is_string() && is_private && warnings.len() < FINDINGS_MAX {
                    let detail = "anyone who can read the workflow can see this value; write `{secret: NAME}`";
                    let in_job = member_pointer(&format!("/payload/{field}"), &name);
                    warnings.push(Warning::new(&step.pointer(&in_job), detail));
                }
            }
        }
    }
    warnings.dedup_by(|one, other| one.pointer == other.pointer);
    warnings
}
