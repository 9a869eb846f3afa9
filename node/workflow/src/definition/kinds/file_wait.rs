//! A step with `wait: {file: …}`.
//!
//! Each attempt of its job looks once, and fails while the file is missing. So between two looks the step is only a timer in
//! the ledger: it has no slot, no process and no place in the concurrency of its queue.

use super::Kind;
use crate::definition::job::{Draft, Expressions, Work};
use crate::expression::template::Place;
use relais_formats::written::syntax::{flattened, nested};
use relais_formats::{Input, PathFields, PayloadFields, PollingFields, Record, WaitFields, record};
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::spec::ATTEMPTS_MAX;
use relais_protocol::time::parse_duration_ms;
use relais_spec::description::Field;
use relais_spec::json::Json;
use serde_json::json;

const TIMEOUT_MS: u64 = 24 * 3_600_000;
/// Without `every`, the pauses grow from the first value to the second one.
const PAUSE_MS_MIN: u64 = 1_000;
const PAUSE_MS_MAX: u64 = 60_000;
/// The pauses are stretched so that a wait has about so many looks at most, and never runs out of attempts.
const LOOKS_MAX: u64 = ATTEMPTS_MAX as u64 * 9 / 10;
/// The time for one look.
const LOOK_TIMEOUT: &str = "10m";

record! {
    /// The field `wait`, for a file.
    pub(crate) struct FileWaitFields {
        /// The file to wait for.
        file: WaitFields = nested::<WaitFields>().described_as(PathFields::describe()).required(),
        /// The durations. The job has them within `file`.
        polling: PollingFields = flattened::<PollingFields>(),
    }
}

pub(super) struct FileWait;

impl Kind for FileWait {
    fn field(&self) -> Field {
        Field::new("wait", FileWaitFields::describe(), "Waits for a file.")
    }

    fn work(&self) -> Work {
        Work::Worker(JobKind::FileWait)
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
        let is_duration = PollingFields::names().contains(&rest.trim_start_matches('/'));
        Some(if is_duration { format!("/wait{rest}") } else { format!("/wait/file{rest}") })
    }
}

pub(crate) fn payload(wait: &FileWaitFields, job: &mut Draft<'_>) -> Json {
    let of_step = PollingFields::of(job.own.json().clone());
    let places = [&wait.polling, &wait.file.polling, &of_step];
    let given = |field: fn(&PollingFields) -> &Input| places.into_iter().map(field).find(|one| one.is_given());
    let (timeout, every, quiet) = (given(|one| &one.timeout), given(|one| &one.every), given(|one| &one.quiet));

    let ms = |field: Option<&Input>| parse_duration_ms(&field?.as_written()).ok();
    job.fields.extend([("retry", retry(ms(timeout), ms(every))), ("timeout", LOOK_TIMEOUT.into())]);

    let mut file = wait.file.json().with(wait.polling.timeout.name(), format!("{}s", TIMEOUT_MS / 1_000).into());
    for duration in [timeout, every, quiet].into_iter().flatten() {
        file = file.with(duration.name(), duration.as_written().into());
    }
    PayloadFields::waiting(file)
}

/// Returns the field `retry`, which times the looks.
fn retry(timeout: Option<u64>, every: Option<u64>) -> Json {
    let timeout = timeout.unwrap_or(TIMEOUT_MS).max(PAUSE_MS_MIN);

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
