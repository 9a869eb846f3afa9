//! Checks `on.after`, `timeout` and `result`, and the steps that wait without a worker. [`crate::links`] compares a definition
//! with the workflows that it names.

use super::expressions::{Names, check_value};
use super::fields::check_fields;
use crate::definition::action::Action;
use crate::definition::links::{After, ChildFields, Followed, SAMPLE_TIME, Wait, WaitStepFields, duration_ms};
use crate::definition::params;
use crate::definition::{Step, Workflow, Written};
use crate::expression::dates;
use crate::expression::template::{OPEN, Place};
use crate::links::same_work;
use relais_formats::{Input, Record};
use relais_protocol::fields::field;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::schedules::schedule::{DefinitionKind, ScheduleName};
use relais_protocol::time::parse_duration_ms;
use relais_protocol::workflows::link::Links;
use relais_spec::fields::{FieldErrors, push};
use relais_spec::json::Json;
use relais_spec::{Cause, SpecError};

const FOLLOWED_MAX: usize = 100;

fn check_name(name: &Json, pointer: &str, errors: &mut FieldErrors) {
    match name.as_str() {
        None => push(errors, pointer, "must be the name of a workflow"),
        Some(name) if name.contains(OPEN) => {
            push(
                errors,
                pointer,
                "the workflow name can't be an expression; add one step per workflow, each with an `if`",
            );
        }
        Some(name) => {
            if let Err(why) = ScheduleName::parse_as(DefinitionKind::Workflow, &name) {
                push(errors, pointer, &why);
            }
        }
    }
}

fn check_timeout(value: &Json, pointer: &str, errors: &mut FieldErrors) {
    match duration_ms(value) {
        _ if value.is_null() => {}
        Ok(0) => push(errors, pointer, "must be greater than zero"),
        Ok(_) => {}
        Err(why) => push(errors, pointer, &why),
    }
}

/// Checks the fields beside `steps`.
pub(super) fn check_workflow(workflow: &Workflow, written: &Written, errors: &mut FieldErrors) {
    check_timeout(&written.timeout, "/timeout", errors);
    if let Some(after) = written.on.member("after") {
        check_after(workflow, &after, errors);
    }

    let any_step = |name: &str| workflow.position(name).map(|at| workflow.steps[at].has_items);
    let names = Names { roots: &["params", "run", "steps"], params: &workflow.params, step: &any_step };
    errors.extend(check_value(&workflow.result, &["result"], names, &|_| Ok(Place::Json)));
}

fn check_after(workflow: &Workflow, given: &Json, errors: &mut FieldErrors) {
    const POINTER: &str = "/on/after";
    if given.is_map() {
        check_fields(given, POINTER, &["workflows", "params"], errors);
    }

    let names = After::names_in(given);
    if !names.is_list() || !(1..=FOLLOWED_MAX).contains(&names.count()) {
        let why = format!("must list 1 to {FOLLOWED_MAX} workflows, like {{workflows: [sales, stock]}}");
        return push(errors, POINTER, &why);
    }
    names.items().for_each(|item| check_followed(&item, POINTER, errors));
    let followed = &workflow.after.workflows;
    if !followed.is_empty() && followed.iter().all(Followed::is_shifted) {
        push(
            errors,
            POINTER,
            "requires at least one workflow without `shift`, because each run takes its scheduled time from that workflow",
        );
    }
    // The end of one run starts a follower only once, but would then be needed for two of its times.
    if followed.iter().any(|one| followed.iter().any(|other| one.name == other.name && one.shift != other.shift)) {
        push(
            errors,
            POINTER,
            "lists the same workflow with two different shifts; replace one entry with a `wait` step",
        );
    }

    let values = &workflow.after.params;
    if !(values.is_null() || values.is_map()) || values.text().contains(OPEN) {
        push(
            errors,
            "/on/after/params",
            "must be a map of literal values; to read another run's result, use a `wait` step",
        );
    } else if let Err(wrong) = params::resolve(&workflow.params, values) {
        errors.extend(SpecError::Fields(Cause::Invalid, wrong).errors_under(POINTER));
    }
}

fn check_followed(item: &Json, pointer: &str, errors: &mut FieldErrors) {
    check_name(&Followed::name_in(item), pointer, errors);
    if !item.is_map() {
        return;
    }

    check_fields(item, pointer, &["workflow", "shift", "params"], errors);
    check_times(&WaitStepFields::of(item.clone()), pointer, errors);
    if item.text().contains(OPEN) {
        push(errors, pointer, "must contain only literal values; to use expressions, add a `wait` step");
    } else if let Err(why) = same_work::check_choice(&item.get("params")) {
        push(errors, pointer, &why);
    }
}

/// Checks the work of a step that is a wait.
pub(super) fn check_step(step: &Step, pointer: &str, errors: &mut FieldErrors) {
    let Some(wait) = step.wait() else { return };
    let at_work = format!("{pointer}/{}", step.kind().name());
    // A call has `name`, and otherwise some of the fields of a wait.
    let work = match &step.action {
        Action::Child(call) => WaitStepFields::of(call.json().clone()),
        Action::Wait(wait) => (**wait).clone(),
        _ => return,
    };

    let known: &[&str] = match wait {
        Wait::Child(_) => &["name", "params"],
        Wait::Run(_) => &["workflow", "shift", "time", "params"],
        Wait::Time => &["duration", "until", "workflow", "file"],
    };
    check_fields(work.json(), &at_work, &[known, &["timeout"]].concat(), errors);
    check_timeout(step.own.job.timeout.json(), &format!("{pointer}/timeout"), errors);
    check_timeout(work.timeout.json(), &format!("{at_work}/timeout"), errors);
    check_times(&work, &at_work, errors);

    match wait {
        Wait::Child(_) => check_name(ChildFields::of(work.json().clone()).name.json(), &at_work, errors),
        Wait::Run(_) => check_name(work.workflow.json(), &format!("{at_work}/workflow"), errors),
        Wait::Time if work.duration.is_given() == work.until.is_given() => {
            push(errors, &at_work, "must have exactly one of workflow, file, duration, until");
        }
        Wait::Time if step.has_list() => push(
            errors,
            &format!("{pointer}/for_each"),
            "can't be used when waiting for \
            a time or duration",
        ),
        Wait::Time => {}
    }
    let params = work.params.json();
    let is_choice = matches!(wait, Wait::Run(_)) && same_work::check_choice(params).is_ok();
    if !(is_choice || params.is_null() || params.is_map() || params.text().contains(OPEN)) {
        push(errors, &format!("{at_work}/params"), "must be a map");
    }
}

/// Checks the durations and times that have no expression.
fn check_times(work: &WaitStepFields, pointer: &str, errors: &mut FieldErrors) {
    let mut check = |field: &Input, error_of: fn(&str) -> Option<String>| {
        if field.is_given()
            && !field.has_expression()
            && let Some(why) = error_of(&field.as_written())
        {
            push(errors, &format!("{pointer}/{}", field.name()), &why);
        }
    };
    check(&work.duration, |text| parse_duration_ms(text).err());
    check(&work.shift, |text| dates::shift(SAMPLE_TIME, text, "UTC").err());
    check(&work.time, |text| dates::parse(text, "UTC").err());
    check(&work.until, |text| dates::parse(text, "UTC").err());
}

/// Gives the run of a definition the fields that the ledger needs, because it never reads the definition.
pub(super) fn add_fields(workflow: &Workflow, written: &Written, run: &mut JobSpec) {
    run.fields.extend(duration_ms(&written.timeout).ok().map(field::Timeout));

    let links = crate::links::of(workflow);
    if links != Links::default() {
        run.fields.set(field::Links(Box::new(links)));
    }
}
