//! The job of a step with `wait: {file: …}`.
//!
//! Each attempt of a `copy` job looks once, and fails while the file is missing. So between two looks the step is only a timer in
//! the ledger: it has no slot, no process and no place in the concurrency of its queue.

use relais_protocol::spec::ATTEMPTS_MAX;
use relais_protocol::time::parse_duration_ms;
use relais_spec::json::Json;
use serde_json::json;

const TIMEOUT_MS: u64 = 24 * 3_600_000;
/// Without `every`, the pauses grow from the first value to the second one.
const PAUSE_MS_MIN: u64 = 1_000;
const PAUSE_MS_MAX: u64 = 60_000;
/// The pauses are stretched so that a wait has about so many looks at most, and never runs out of attempts.
const LOOKS_MAX: u64 = ATTEMPTS_MAX as u64 * 9 / 10;
/// The time for one look.
pub(super) const LOOK_TIMEOUT: &str = "10m";

/// Returns whether a step with these fields waits for a file.
pub(crate) fn is_one(own: &Json) -> bool {
    own.get("wait").given("file").is_some()
}

/// Returns a duration as text. A plain number is in seconds.
fn duration(own: &Json, field: &str) -> Option<String> {
    let wait = own.get("wait");
    let given = wait.given(field).or_else(|| wait.get("file").given(field)).or_else(|| own.given(field))?;
    Some(given.as_str().unwrap_or(given.text().into()).into_owned())
}

pub(super) fn payload(own: &Json) -> Json {
    let mut fields = own.get("wait").get("file").with("timeout", format!("{}s", TIMEOUT_MS / 1_000).into());
    for field in ["timeout", "every", "quiet"] {
        if let Some(text) = duration(own, field) {
            fields = fields.with(field, text.into());
        }
    }
    Json::map([("wait", fields)])
}

/// Returns the field `retry`, which times the looks.
pub(super) fn retry(own: &Json) -> Json {
    let ms = |field: &str| parse_duration_ms(&duration(own, field)?).ok();
    let timeout = ms("timeout").unwrap_or(TIMEOUT_MS).max(PAUSE_MS_MIN);
    let every = ms("every");

    let wanted = every.unwrap_or((timeout / 10).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX));
    // The last look is meant to fall on the end of the wait.
    let looks = timeout.div_ceil(wanted.max(1)).min(LOOKS_MAX);
    let longest = timeout.div_ceil(looks);
    let first = every.unwrap_or(PAUSE_MS_MIN).min(longest);
    let growth = if every.is_some() { 1.01 } else { 1.5 };
    Json::of(&json!({
        "max_attempts": ATTEMPTS_MAX, "max_lost": 1_000, "jitter": "none", "backoff_coefficient": growth,
        "initial_interval": format!("{first}ms"), "maximum_interval": format!("{longest}ms"),
    }))
}

/// Returns the place in the step for a place below `/payload/wait`.
pub(super) fn pointer_in_step(rest: &str) -> String {
    if ["/timeout", "/every", "/quiet"].contains(&rest) { format!("/wait{rest}") } else { format!("/wait/file{rest}") }
}
