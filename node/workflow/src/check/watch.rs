//! Checks the folder whose files start a workflow: the field `on.files`.

use super::fields::{check_fields, only};
use super::truth::Variable;
use crate::definition::description;
use crate::definition::inbox::{Filing, as_folder};
use crate::definition::params::{self, Param};
use crate::definition::{Expectation, Step, Workflow};
use crate::expression::template::Template;
use crate::names::unknown;
use relais_formats::{Answer, CopyFields, Mode, PayloadFields, Record, ScanFields};
use relais_protocol::jobs::spec::{JobSpec, QueueName};
use relais_protocol::time::{UnixMs, parse_duration_ms};
use relais_protocol::workflows::watch::Watch;
use relais_spec::fields::{FieldErrors, push};
use relais_spec::job::check_single;
use relais_spec::json::Json;
use relais_spec::{Cause, SpecError};
use serde_json::json;

const POINTER: &str = "/on/files";
const EVERY_MS: u64 = 60_000;
/// The pattern for all folders in the watched one.
const ALL_FOLDERS: &str = "/?*/";

/// Returns what the ledger stores of the field. The scans of the workflow run in `queue`.
pub(super) fn check(
    given: &Json,
    name: &str,
    queue: &QueueName,
    workflow: &Workflow,
    errors: &mut FieldErrors,
) -> Watch {
    check_fields(given, POINTER, &description::names_at(&["on", "files"]), errors);

    let duration = |every: Json| parse_duration_ms(&every.as_str()?).ok().filter(|ms| *ms >= 1_000);
    let every_ms = given.given("every").map_or(Some(EVERY_MS), duration);
    if every_ms.is_none() {
        push(errors, "/on/files/every", "must be a duration of at least 1s, such as 5m");
    }

    let param = given.given("param").unwrap_or_else(|| "file".into()).as_str().unwrap_or_default().into_owned();
    let params = check_params(&param, &given.get("params"), &workflow.params, errors).to_string();
    if given.given("recursive").is_some_and(|value| value.as_bool().is_none()) {
        push(errors, "/on/files/recursive", "must be true or false");
    }
    for filing in Filing::ALL {
        let Some(target) = given.given(filing.field()) else { continue };
        if target.as_str().is_none_or(|path| as_folder(&path).is_empty()) {
            push(
                errors,
                &filing.pointer(),
                &format!("must be a directory in the connection, like {}/", filing.field()),
            );
        } else if workflow.steps.iter().any(|step| step.name == filing.step_name() && step.filing.is_none()) {
            push(
                errors,
                &filing.pointer(),
                &format!("adds the step `{}`; rename your step with that name", filing.step_name()),
            );
        }
    }
    if let Some(expect) = given.given("expect") {
        check_expectation(&expect, workflow.expected_file.as_ref(), errors);
    }

    let job = json!({
        "kind": "copy", "name": format!("{name}.files"), "queue": queue.as_str(),
        "timeout": "30m", "retry": {"max_attempts": 3},
    });
    let job =
        Json::of(&job).with("payload", PayloadFields::scanning(scan_of(given, &workflow.steps, &param))).to_string();
    let watch = Watch { workflow: name.to_owned(), job, every_ms: every_ms.unwrap_or(EVERY_MS), params, param };
    errors.extend(check_scan(&watch, |_| Ok(())).err().into_iter().flat_map(|error| error.errors_under("")));
    watch
}

fn check_expectation(given: &Json, read: Option<&Expectation>, errors: &mut FieldErrors) {
    const AT: &str = "/on/files/expect";
    if given.given("by").is_none() && given.given("within").is_none() {
        return push(errors, AT, r#"must have `by` or `within`, like {by: "0 7 * * *"} or {within: 2h}"#);
    }
    check_fields(given, AT, &description::names_at(&["on", "files", "expect"]), errors);
    if given.given("within").is_some() && read.and_then(|read| read.within_ms).is_none_or(|ms| ms < 1_000) {
        push(errors, &format!("{AT}/within"), "must be a duration of at least 1s, such as 2h");
    }

    let calendar = only(given, &["time_zone", "skip_dates"]);
    let Some(cron) = given.given("by") else {
        return calendar.members().for_each(|(field, _)| push(errors, &format!("{AT}/{field}"), "requires `by`"));
    };

    // The deadlines follow the rules for the times of a schedule.
    let schedule = calendar.with("cron", cron).with("job", Json::of(&json!({"kind": "noop", "payload": {}})));
    if let Err(wrong) = relais_spec::schedule::check(schedule.text().as_bytes(), "a", UnixMs(0)) {
        for error in wrong.errors_under(AT) {
            push(errors, &error.pointer.replace("/cron", "/by"), &error.detail);
        }
    }
}

/// Returns the fields of a scan. The folders that don't count become patterns of `exclude`.
fn scan_of(given: &Json, steps: &[Step], param: &str) -> Json {
    let scan = ScanFields::of(only(given, &ScanFields::names()));
    let left_out: Vec<Json> = if given.get("recursive").as_bool() == Some(false) {
        vec![ALL_FOLDERS.into()]
    } else {
        steps.iter().filter_map(|step| folder_for_finished_files(&scan, step, param)).map(Json::from).collect()
    };

    let own = scan.filter.exclude.given_json().unwrap_or_else(|| Json::list([]));
    if left_out.is_empty() || !own.is_list() {
        return scan.json().clone();
    }
    scan.filter.exclude.replaced_in(scan.json(), Json::list(own.items().chain(left_out)))
}

/// Returns the pattern of the folder below the watched one to which a step moves the file of each run. A step with `if` may
/// move a file there for a second run on purpose.
fn folder_for_finished_files(scan: &ScanFields, step: &Step, param: &str) -> Option<String> {
    let CopyFields { from, to, mode, .. } = &step.copy()?.fields;
    let stays_in_store = [&from.end, &to.end].iter().all(|end| end.connection.json() == scan.connection.json());
    let moves_file = mode.is(&Mode::Move) == Answer::Yes && reads_param(from.json(), param);
    if !stays_in_store || !moves_file || step.has_condition() {
        return None;
    }

    let watched = as_folder(&scan.path.as_str().unwrap_or_default());
    let target = to.end.path.get().ok()?;
    // What follows an expression or a placeholder is not known yet, and the other signs have a meaning in patterns.
    let fixed = target.trim_start_matches('/').split(['{', '}', '[', '*', '?', '\\']).next()?;
    let (folder, _) = fixed.strip_prefix(&watched)?.rsplit_once('/')?;
    Some(format!("/{folder}/"))
}

/// Returns whether an expression in a value reads a parameter.
pub(super) fn reads_param(value: &Json, name: &str) -> bool {
    let Ok(template) = Template::of_json(value.clone()) else { return false };
    let wanted = Some(Variable::Param(name.to_owned()));
    let mut is_read = false;
    for expression in template.expressions() {
        expression.walk(&mut |inner| is_read |= Variable::of(inner) == wanted);
    }
    is_read
}

/// Returns the values of all parameters, with an empty path.
fn check_params(param: &str, values: &Json, all: &[Param], errors: &mut FieldErrors) -> Json {
    let why = match all.iter().find(|known| known.name == param) {
        None if param == "file" => {
            "requires a parameter for the file's path; add `params: {file: {type: string}}`".to_owned()
        }
        None => unknown("parameter", param, all.iter().map(|known| known.name.as_str())),
        Some(known) if known.kind != "string" || known.choices.is_some() => {
            format!("parameter `{param}` receives the file's path, so it must be a string without `choices`")
        }
        Some(_) if !values.is_null() && !values.is_map() => "`params` must be a map".to_owned(),
        Some(_) => {
            let report = |wrong| errors.extend(SpecError::Fields(Cause::Invalid, wrong).errors_under(POINTER));
            return params::resolve(all, &values.with(param, "".into())).map_err(report).unwrap_or_default();
        }
    };
    push(errors, POINTER, &why);
    Json::default()
}

/// Checks the job of a scan like a submit, and then with `authorize`.
///
/// # Errors
/// With pointers into the definition.
pub fn check_scan(
    watch: &Watch,
    authorize: impl FnOnce(&mut JobSpec) -> Result<(), SpecError>,
) -> Result<(), SpecError> {
    let checked = check_single(watch.job.as_bytes(), None).and_then(|mut valid| authorize(&mut valid.spec));
    checked.map_err(|error| {
        let cause = if let SpecError::Fields(cause, _) = error { cause } else { Cause::Invalid };
        let mut errors = error.errors_under("");
        for error in &mut errors {
            error.pointer = format!("{POINTER}{}", error.pointer.strip_prefix("/payload/scan").unwrap_or_default());
        }
        SpecError::Fields(cause, errors)
    })
}
