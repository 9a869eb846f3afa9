//! Checks the fields `on.schedule`, `on.webhook`, `overlap` and `alert`.

use super::expressions::{Names, check_value, known_type};
use super::fields::{ERRORS_MAX, check_fields, member_pointer, only};
use crate::definition::Workflow;
use crate::definition::description::names_at;
use crate::definition::params::{self, Param};
use crate::expression::Type;
use crate::expression::template::{OPEN, Place};
use crate::names::unknown;
use relais_protocol::access::document::SecretRef;
use relais_protocol::schedules::schedule::{Overlap, Schedule};
use relais_protocol::time::UnixMs;
use relais_spec::description::documents;
use relais_spec::fields::{FieldErrors, push};
use relais_spec::json::Json;
use relais_spec::{Cause, SpecError};

/// Returns the schedule of a workflow, whose name and job are still to be set.
pub(super) fn check_schedule(workflow: &Workflow, alert: &Json, errors: &mut FieldErrors) -> Option<Schedule> {
    let given = workflow.times.fields();
    check_fields(given, "/on/schedule", &names_at(&["on", "schedule"]), errors);

    let has_no_times = given.is_null() || workflow.times.has_only_overlap();
    let of_schedules: Vec<&str> = documents::timing().iter().map(|field| field.name).collect();
    let mut times = only(given, &of_schedules);
    if has_no_times {
        times = times.with("cron", "* * * * *".into());
    }
    let job = Json::map([("kind", "noop".into()), ("payload", Json::map::<&str>([]))]);
    let body = times.with("alert", alert.clone()).with("job", job);

    // A file can still be applied when the last of its times has passed.
    let mut schedule = match relais_spec::schedule::check(body.text().as_bytes(), "a", UnixMs(0)) {
        Ok(valid) => valid.set.schedule,
        Err(error) => {
            let (of_alert, of_times) =
                error.errors_under("").into_iter().partition(|error| error.pointer.starts_with("/alert"));
            errors.extend::<FieldErrors>(of_alert);
            errors.extend(SpecError::Fields(Cause::Invalid, of_times).errors_under("/on/schedule"));
            return None;
        }
    };

    let values = given.get("params");
    if has_no_times {
        schedule.cron.clear();
    } else if !values.is_null() && !values.is_map() {
        push(errors, "/on/schedule/params", "must be a map");
    } else {
        match params::resolve(&workflow.params, &values) {
            Ok(values) => schedule.job.set_params(values.to_string()),
            Err(wrong) => errors.extend(SpecError::Fields(Cause::Invalid, wrong).errors_under("/on/schedule")),
        }
    }
    Some(schedule)
}

/// Returns the value of the field `overlap` beside `steps`, if there is one.
pub(super) fn check_overlap(workflow: &Workflow, given: &Json, errors: &mut FieldErrors) -> Option<Overlap> {
    if given.is_null() {
        return None;
    }
    if workflow.times.fields().given("overlap").is_some_and(|other| other != *given) {
        push(
            errors,
            "/overlap",
            "conflicts with `on.schedule.overlap`, which controls the same setting; remove one of them",
        );
    }

    let name = given.as_str().unwrap_or(given.text().into());
    let found = Overlap::ALL.into_iter().find(|overlap| overlap.as_str() == name);
    if found.is_none() {
        push(errors, "/overlap", &unknown("value", &name, Overlap::ALL.map(|overlap| overlap.as_str())));
    }
    found
}

pub(super) fn check_hook(fields: &Json, params: &[Param], errors: &mut FieldErrors) {
    const AT_PARAMS: &str = "/on/webhook/params";
    check_fields(fields, "/on/webhook", &names_at(&["on", "webhook"]), errors);

    let given = fields.get("params");
    let known = || params.iter().map(|param| param.name.as_str());
    for (name, _) in given.members().filter(|(name, _)| !known().any(|known| known == name)).take(ERRORS_MAX) {
        push(errors, &member_pointer(AT_PARAMS, &name), &unknown("parameter", &name, known()));
    }
    if !given.is_null() && !given.is_map() {
        push(errors, AT_PARAMS, "must be a map");
    }
    for param in params.iter().filter(|param| param.default.is_none() && given.given(&param.name).is_none()) {
        push(errors, AT_PARAMS, &format!("must set `{}`, which has no default", param.name));
    }

    let names = Names { roots: &["body", "headers"], params, step: &|_| Err(String::new()) };
    errors.extend(check_value(&given, &["on", "webhook", "params"], names, &|_| Ok(Place::Json)));

    if let Some(condition) = fields.given("if") {
        errors.extend(check_value(&condition, &["on", "webhook", "if"], names, &|_| Ok(Place::Json)));
        if let Some(Err(why)) = known_type(&condition, names).map(|known| known.require(Type::Boolean)) {
            push(
                errors,
                "/on/webhook/if",
                &format!("{why}; write the whole value as a single `${{{{ … }}}}` expression"),
            );
        }
    }

    if !SecretRef::parse(fields.get("secret").text()).is_some_and(|named| named.prefix.is_empty() && !named.file) {
        push(errors, "/on/webhook/secret", "must name the secret that signs the requests, like {secret: partner-hook}");
    }
}

/// Rejects expressions in the parameters of a schedule or a watched folder. Variables are already put in.
pub(super) fn check_literal_params(on: &Json, errors: &mut FieldErrors) {
    const DETAIL: &str = "would be passed as literal text, because expressions here can only read `vars`; move the \
        expression into the step that uses the value";

    for start in ["schedule", "files"] {
        let values = on.get(start).get("params");
        for (name, _) in values.members().filter(|(_, value)| value.text().contains(OPEN)).take(ERRORS_MAX) {
            let pointer = member_pointer(&format!("/on/{start}/params"), &name);
            push(errors, &pointer, DETAIL);
        }
    }
}
