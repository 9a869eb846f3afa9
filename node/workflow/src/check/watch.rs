//! Checks the folder whose files start a workflow: the field `on.files`.

use super::fields::{check_fields, only};
use crate::names::unknown;
use crate::params::{self, Param};
use relais_protocol::spec::{JobSpec, QueueName};
use relais_protocol::time::parse_duration_ms;
use relais_protocol::watch::Watch;
use relais_spec::fields::{FieldErrors, push};
use relais_spec::job::check_single;
use relais_spec::json::Json;
use relais_spec::{Cause, SpecError};
use serde_json::json;

const POINTER: &str = "/on/files";
/// The fields that go into the payload of a scan.
const OF_SCAN: [&str; 6] = ["connection", "path", "include", "exclude", "modified", "quiet"];
const EVERY_MS: u64 = 60_000;

/// Returns what the ledger stores of the field. The scans of the workflow run in `queue`.
pub(super) fn check(given: &Json, name: &str, queue: &QueueName, all: &[Param], errors: &mut FieldErrors) -> Watch {
    check_fields(given, POINTER, &[&OF_SCAN[..], &["every", "param", "params"]].concat(), errors);

    let duration = |every: Json| parse_duration_ms(&every.as_str()?).ok().filter(|ms| *ms >= 1_000);
    let every_ms = given.given("every").map_or(Some(EVERY_MS), duration);
    if every_ms.is_none() {
        push(errors, "/on/files/every", "must be a duration of 1s or more, such as 5m");
    }

    let param = given.given("param").unwrap_or_else(|| "file".into()).as_str().unwrap_or_default().into_owned();
    let params = check_params(&param, &given.get("params"), all, errors).to_string();

    let job = json!({
        "kind": "copy", "name": format!("{name}.files"), "queue": queue.as_str(),
        "timeout": "30m", "retry": {"max_attempts": 3},
    });
    let job = Json::of(&job).with("payload", Json::map([("scan", only(given, &OF_SCAN))])).to_string();
    let watch = Watch { workflow: name.to_owned(), job, every_ms: every_ms.unwrap_or(EVERY_MS), params, param };
    errors.extend(check_scan(&watch, |_| Ok(())).err().into_iter().flat_map(|error| error.errors_under("")));
    watch
}

/// Returns the values of all parameters, with an empty path.
fn check_params(param: &str, values: &Json, all: &[Param], errors: &mut FieldErrors) -> Json {
    let why = match all.iter().find(|known| known.name == param) {
        None if param == "file" => {
            "needs a parameter for the path of the file; add `params: {file: {type: string}}`".to_owned()
        }
        None => unknown("parameter", param, all.iter().map(|known| known.name.as_str())),
        Some(known) if known.kind != "string" || known.choices.is_some() => {
            format!("the parameter `{param}` gets the path of the file, so it must be a string without `choices`")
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
