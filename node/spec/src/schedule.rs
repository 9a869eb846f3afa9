//! Validation of schedules: JSON text becomes a [`ScheduleSet`] or a list of all errors with their JSON pointers. Later
//! code does not check schedules again.

use crate::error::{Cause, SpecError};
use crate::fields::{FieldErrors, one_of, push};
use crate::job::{self, NewFile, RawSpec};
use crate::json;
use crate::schema;
use relais_core::cron::{Cron, CronError};
use relais_protocol::schedule::{Missed, Overlap, Schedule, ScheduleName, ScheduleSet};
use relais_protocol::spec::{JobSpec, StartTime};
use relais_protocol::time::UnixMs;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use utoipa::ToSchema;

/// A schedule. `null` is the same as an omitted field.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = ScheduleSpec)]
pub struct RawSchedule<'a> {
    #[schema(required = true, value_type = schema::Cron)]
    cron: Option<String>,
    #[schema(value_type = Option<schema::TimeZone>, default = "UTC")]
    time_zone: Option<String>,
    #[schema(required = true, value_type = RawSpec)]
    #[serde(borrow)]
    job: Option<&'a RawValue>,
    #[schema(value_type = Option<schema::Missed>)]
    missed: Option<String>,
    #[schema(value_type = Option<schema::Overlap>)]
    overlap: Option<String>,
    paused: Option<bool>,
    /// Derived from `cron`. It is ignored, like `warnings`, so that clients can send back what they got.
    #[schema(ignore)]
    #[serde(rename = "description")]
    _description: Option<IgnoredAny>,
    #[schema(ignore)]
    #[serde(rename = "warnings")]
    _warnings: Option<IgnoredAny>,
}

/// The times of a schedule, without a job.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = SchedulePreviewSpec)]
pub struct RawPreview {
    #[schema(required = true, value_type = schema::Cron)]
    cron: Option<String>,
    #[schema(value_type = Option<schema::TimeZone>, default = "UTC")]
    time_zone: Option<String>,
}

/// A valid expression, as the user wrote it, and its time zone.
pub struct Preview {
    /// The expression.
    pub text: String,
    /// The name of the time zone.
    pub time_zone: String,
    /// Both, parsed.
    pub cron: Cron,
}

/// Checks the body of a preview like that of a `PUT`.
///
/// # Errors
/// The pointers of all invalid fields.
pub fn check_preview(text: &[u8], now: UnixMs) -> Result<Preview, SpecError> {
    let raw: RawPreview = json::read(text)?;
    let mut errors = Vec::new();
    let time_zone = raw.time_zone.unwrap_or_else(default_time_zone);
    match cron(raw.cron.as_deref(), &time_zone, now, &mut errors) {
        Some(cron) => Ok(Preview { text: raw.cron.unwrap_or_default(), time_zone, cron }),
        None => Err(SpecError::Fields(Cause::Invalid, errors)),
    }
}

fn default_time_zone() -> String {
    "UTC".to_owned()
}

/// Checks the body of a `PUT`. Returns the schedule and the files of its job. `now` is needed to refuse schedules that
/// will never be due.
///
/// # Errors
/// The pointers of all invalid fields. `/name` stands for the name in the path.
pub fn check(text: &[u8], name: &str, now: UnixMs) -> Result<(ScheduleSet, Vec<NewFile>), SpecError> {
    let raw: RawSchedule<'_> = json::read(text)?;
    let mut errors = Vec::new();
    let name = ScheduleName::parse(name).map_err(|why| push(&mut errors, "/name", &why)).ok();
    let time_zone = raw.time_zone.unwrap_or_else(default_time_zone);
    let cron = cron(raw.cron.as_deref(), &time_zone, now, &mut errors);
    let missed = one_of(raw.missed.as_deref(), "/missed", &Missed::ALL.map(|one| (one.as_str(), one)), &mut errors);
    let overlap = one_of(raw.overlap.as_deref(), "/overlap", &Overlap::ALL.map(|one| (one.as_str(), one)), &mut errors);
    let job = job(raw.job, &mut errors);
    match (name, cron, job) {
        (Some(name), Some(cron), Some((job, files))) if errors.is_empty() => {
            let cron = cron.text().to_owned();
            let schedule = Schedule { name, cron, time_zone, job, missed, overlap };
            Ok((ScheduleSet { schedule, paused: raw.paused }, files))
        }
        _ => Err(SpecError::Fields(Cause::Invalid, errors)),
    }
}

/// Returns the parsed expression, or adds an error.
fn cron(text: Option<&str>, time_zone: &str, now: UnixMs, errors: &mut FieldErrors) -> Option<Cron> {
    let Some(text) = text else {
        push(
            errors,
            "/cron",
            "is missing; use a cron expression such as `0 30 2 * * *` (second minute hour day month weekday)",
        );
        return None;
    };
    let (pointer, error) = match Cron::parse(text, time_zone) {
        Ok(cron) if cron.next_after(now).is_some() => return Some(cron),
        Ok(_) => ("/cron", format!("`{text}` never runs, because no date matches; check day, month and weekday")),
        Err(error @ CronError::Text(_)) => ("/cron", error.to_string()),
        Err(error @ CronError::Zone(_)) => ("/time_zone", error.to_string()),
    };
    push(errors, pointer, &error);
    None
}

/// Checks the job of the schedule. It must not have fields that only make sense for a single job or point in time.
fn job(text: Option<&RawValue>, errors: &mut FieldErrors) -> Option<(JobSpec, Vec<NewFile>)> {
    let Some(text) = text else {
        push(errors, "/job", "is missing; use a job spec, as in POST /v1/jobs");
        return None;
    };
    let (spec, files) = match job::check_single(text.get().as_bytes(), None) {
        Ok(checked) => {
            if let Some(array) = &checked.array {
                push(
                    errors,
                    &format!("/job{}", array.pointer(&checked.spec)),
                    "is not supported, because a schedule submits a single job; use a job that submits the group",
                );
            }
            (checked.spec, checked.files)
        }
        Err(error) => {
            errors.extend(error.errors_under("/job"));
            return None;
        }
    };
    let options = spec.options();
    if matches!(options.start, StartTime::At(_)) {
        push(errors, "/job/run_at", "is a fixed time, but the schedule determines the time; remove it or use `delay`");
    }
    if options.expires_at.is_some() {
        push(errors, "/job/expires_at", "is a fixed time, and all later jobs would expire at once; remove it");
    }
    if options.idempotency_key.is_some() {
        push(
            errors,
            "/job/idempotency_key",
            "would make all jobs of the schedule the same job; remove it, because each scheduled time creates only one \
             job anyway",
        );
    }
    if !options.depends_on.is_empty() {
        push(
            errors,
            "/job/depends_on",
            "is not supported in schedules, because the parent jobs end only once; remove it",
        );
    }
    Some((spec, files))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn pointers(body: &Value) -> Vec<String> {
        let checked = check(body.to_string().as_bytes(), "a", UnixMs(1_795_000_000_000));
        let Err(error) = checked else { return Vec::new() };
        assert!(matches!(error, SpecError::Fields(Cause::Invalid, _)), "{body}");
        error.errors_under("").into_iter().map(|error| error.pointer).collect()
    }

    fn with(field: &str, value: Value) -> Value {
        let mut body = json!({"cron": "0 30 2 * * *", "job": {"kind": "noop", "payload": {}}});
        body[field] = value;
        body
    }

    #[test]
    fn defaults_are_filled_in() {
        let text = with("time_zone", Value::Null).to_string();
        let (set, _) = check(text.as_bytes(), "nightly", UnixMs(0)).unwrap();
        let schedule = set.schedule;
        assert_eq!((schedule.time_zone.as_str(), set.paused), ("UTC", None));
        assert_eq!((schedule.missed, schedule.overlap), (Missed::Skip, Overlap::Allow));
    }

    #[test]
    fn errors_have_the_pointer_of_the_field() {
        let job = |field: &str, value: Value| {
            let mut job = json!({"kind": "noop", "payload": {}});
            job[field] = value;
            with("job", job)
        };
        let cases = [
            (with("cron", Value::Null), "/cron"),
            (with("cron", json!("61 * * * *")), "/cron"),
            (with("cron", json!("0 0 30 2 *")), "/cron"),
            (with("cron", json!(5)), "/cron"),
            (with("time_zone", json!("Europe/Atlantis")), "/time_zone"),
            (with("time_zone", json!("")), "/time_zone"),
            (with("time_zone", json!(2)), "/time_zone"),
            (with("missed", json!("never")), "/missed"),
            (with("missed", json!("")), "/missed"),
            (with("missed", json!(1)), "/missed"),
            (with("overlap", json!("maybe")), "/overlap"),
            (with("overlap", json!("ALLOW")), "/overlap"),
            (with("overlap", json!([])), "/overlap"),
            (with("paused", json!("yes")), "/paused"),
            (with("colour", json!("red")), "/colour"),
            (with("job", Value::Null), "/job"),
            (with("job", json!("echo")), "/job"),
            (with("job", json!([])), "/job"),
            (job("kind", json!("Dance!")), "/job/kind"),
            (job("queue", json!("A B")), "/job/queue"),
            (job("priority", json!(101)), "/job/priority"),
            (job("run_at", json!("2027-01-01T00:00:00Z")), "/job/run_at"),
            (job("expires_at", json!("2027-01-01T00:00:00Z")), "/job/expires_at"),
            (job("idempotency_key", json!("k")), "/job/idempotency_key"),
        ];
        for (body, pointer) in cases {
            assert_eq!(pointers(&body), [pointer], "{body}");
        }
        assert!(check(b"[]", "a", UnixMs(0)).is_err() && check(b"", "a", UnixMs(0)).is_err());
        let text = with("paused", json!(true)).to_string();
        let error = check(text.as_bytes(), "Bad Name", UnixMs(0)).unwrap_err();
        assert_eq!(error.errors_under("")[0].pointer, "/name");
    }

    #[test]
    fn all_errors_are_reported_at_once() {
        let body = json!({"cron": "x", "time_zone": "x", "job": {"kind": "X", "priority": -1}, "missed": "x"});
        let found = pointers(&body);
        assert!(found.len() >= 4 && found.contains(&"/job/priority".to_owned()), "{found:?}");
    }
}
