//! A step with `wait: {file: …}`.
//!
//! Each attempt of its job looks once, and fails while the file is missing. So between two looks the step is only a timer in
//! the ledger: it has no slot, no process and no place in the concurrency of its queue.

use super::Kind;
use crate::definition::job::{Draft, Expressions, Work};
use crate::expression::template::Place;
use relais_protocol::kind::JobKind;
use relais_protocol::spec::ATTEMPTS_MAX;
use relais_protocol::time::parse_duration_ms;
use relais_spec::description::Field;
use relais_spec::description::types::{duration, record, text};
use relais_spec::json::Json;
use serde_json::json;

/// The fields that a step has beside `file`, and its job within it.
const DURATIONS: [&str; 3] = ["timeout", "every", "quiet"];
const TIMEOUT_MS: u64 = 24 * 3_600_000;
/// Without `every`, the pauses grow from the first value to the second one.
const PAUSE_MS_MIN: u64 = 1_000;
const PAUSE_MS_MAX: u64 = 60_000;
/// The pauses are stretched so that a wait has about so many looks at most, and never runs out of attempts.
const LOOKS_MAX: u64 = ATTEMPTS_MAX as u64 * 9 / 10;
/// The time for one look.
const LOOK_TIMEOUT: &str = "10m";

pub(super) struct FileWait;

impl Kind for FileWait {
    fn field(&self) -> Field {
        let file = record(vec![
            Field::new("connection", text(), "The storage connection.").required(),
            Field::new("path", text(), "A path or pattern.").required(),
        ]);
        let awaited = record(vec![
            Field::new("file", file, "The file to wait for.").required(),
            Field::new("every", duration(), "The polling interval. By default, it grows from 1s to 1m."),
            Field::new("timeout", duration(), "How long to wait before the step fails; 24h by default."),
            Field::new(
                "quiet",
                duration(),
                "How long the file must stay unchanged. Defaults to 30s, or to `every` if that is shorter.",
            ),
        ]);
        Field::new("wait", awaited, "Waits for a file.")
    }

    fn work(&self) -> Work {
        Work::Worker(JobKind::FileWait)
    }

    fn payload(&self, job: &mut Draft<'_>) -> Json {
        job.fields.extend([("retry", retry(job.own)), ("timeout", LOOK_TIMEOUT.into())]);

        let mut file = job.work.get("file").with("timeout", format!("{}s", TIMEOUT_MS / 1_000).into());
        for field in DURATIONS {
            if let Some(given) = given_duration(job.own, field) {
                file = file.with(field, given.into());
            }
        }
        Json::map([("wait", file)])
    }

    fn expressions(&self, path: &[&str]) -> Expressions {
        match path {
            ["wait", "connection"] => Expressions::Listed(Place::Text),
            ["wait", "path"] => Expressions::Free(Place::PathPattern),
            _ => Expressions::NONE,
        }
    }

    fn pointer(&self, in_job: &str) -> Option<String> {
        let rest = in_job.strip_prefix("/payload/wait")?;
        let is_duration = DURATIONS.contains(&rest.trim_start_matches('/'));
        Some(if is_duration { format!("/wait{rest}") } else { format!("/wait/file{rest}") })
    }
}

/// Returns a duration as text. A plain number is in seconds.
fn given_duration(own: &Json, field: &str) -> Option<String> {
    let wait = own.get("wait");
    let given = wait.given(field).or_else(|| wait.get("file").given(field)).or_else(|| own.given(field))?;
    Some(given.as_str().unwrap_or(given.text().into()).into_owned())
}

/// Returns the field `retry`, which times the looks.
fn retry(own: &Json) -> Json {
    let ms = |field: &str| parse_duration_ms(&given_duration(own, field)?).ok();
    let timeout = ms("timeout").unwrap_or(TIMEOUT_MS).max(PAUSE_MS_MIN);
    let every = ms("every");

    let wanted = every.unwrap_or((timeout / 10).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX));
    // The last look is meant to fall on the end of the wait.
    let looks = timeout.div_ceil(wanted.max(1)).min(LOOKS_MAX);
    let longest = timeout.div_ceil(looks);
    let first = every.unwrap_or(PAUSE_MS_MIN).min(longest);
    // With `every`, the pauses grow only where they must be stretched, and slowly.
    let growth = if every.is_some() { 1.01 } else { 1.5 };
    Json::of(&json!({
        "max_attempts": ATTEMPTS_MAX, "max_lost": 1_000, "jitter": "none", "backoff_coefficient": growth,
        "initial_interval": format!("{first}ms"), "maximum_interval": format!("{longest}ms"),
    }))
}
