//! Validation of schedules: JSON text becomes a [`ScheduleSet`] or a list of all errors with their JSON pointers. Later
//! code does not check schedules again.

use crate::alert::RawAlert;
use crate::description::Context;
use crate::error::{Cause, SpecError};
use crate::fields::{FieldErrors, one_of, push};
use crate::job::{self, Array, NewFile, ValidSpec};
use crate::json::{self, Object};
use crate::number::text;
use crate::warning::Warning;
use crate::{described, description};
use relais_core::cron::CronError;
use relais_core::timetable::{Timetable, is_skip_date};
use relais_formats::increments_identity;
use relais_protocol::fields::{Fields, field, of};
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::spec::{JobSpec, StartTime};
use relais_protocol::schedules::date_move::DateMove;
use relais_protocol::schedules::run::{GroupSize, RunArray};
use relais_protocol::schedules::schedule::{Missed, Overlap, Schedule, ScheduleName, ScheduleSet};
use relais_protocol::time::{UnixMs, parse_duration_ms};
use serde::Deserialize;
use serde_json::value::RawValue;

/// The fields of a response that a client may send back, although it can't set them. They are ignored.
pub const READ_ONLY: [&str; 13] = [
    "name",
    "description",
    "warnings",
    "created_at",
    "next",
    "last",
    "counts",
    "status",
    "lacks",
    "runs",
    "last_success_at",
    "consecutive_failures",
    "channels",
];
/// The most dates that a schedule skips.
const SKIP_DATES_MAX: usize = 1_000;
/// The most bytes in the inputs of an array. All schedules are kept in memory.
const INPUTS_BYTES_MAX: usize = 64 << 10;

/// A schedule, with either `cron` or `every`. `null` is the same as an omitted field. The other fields of a response are ignored.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct RawSchedule<'a> {
    cron: Option<String>,
    #[serde(default, deserialize_with = "text")]
    every: Option<String>,
    time_zone: Option<String>,
    skip_dates: Option<Vec<String>>,
    move_skipped: Option<String>,
    #[serde(borrow)]
    job: Option<&'a RawValue>,
    missed: Option<String>,
    overlap: Option<String>,
    #[serde(default, deserialize_with = "text")]
    start_deadline: Option<String>,
    #[serde(default, deserialize_with = "text")]
    random_delay: Option<String>,
    alert: Option<Object<RawAlert>>,
    paused: Option<bool>,
}

/// The times of a schedule, without a job.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct RawPreview {
    cron: Option<String>,
    #[serde(default, deserialize_with = "text")]
    every: Option<String>,
    time_zone: Option<String>,
    skip_dates: Option<Vec<String>>,
    move_skipped: Option<String>,
}

described!(RawSchedule<'_>, description::documents::schedule());
described!(RawPreview, description::documents::preview());

/// The valid times of a schedule.
pub struct Times {
    /// The cron expression, as the user wrote it. It is empty for an interval.
    pub text: String,
    /// The name of the time zone.
    pub time_zone: String,
    /// The interval and the skipped dates.
    fields: Fields<of::Schedule>,
    /// All of that, parsed.
    pub timetable: Timetable,
}

/// A valid schedule.
#[derive(Debug)]
pub struct ValidSchedule {
    /// The change to commit.
    pub set: ScheduleSet,
    /// The files of its job.
    pub files: Vec<NewFile>,
    /// Values of its job that may be mistakes. Their pointers begin at the job.
    pub warnings: Vec<Warning>,
}

/// Checks the body of a preview like that of a `PUT`.
///
/// # Errors
/// The pointers of all invalid fields.
pub fn check_preview(text: &[u8], now: UnixMs) -> Result<Times, SpecError> {
    let mut errors = Vec::new();
    let times = times(json::read(text)?, now, &mut errors).filter(|_| errors.is_empty());
    times.ok_or(SpecError::Fields(Cause::Invalid, errors))
}

/// Checks the body of a `PUT`, without the fields in [`READ_ONLY`]. `now` is needed to refuse schedules that will never be due.
///
/// # Errors
/// The pointers of all invalid fields. `/name` stands for the name in the path.
pub fn check(text: &[u8], name: &str, now: UnixMs) -> Result<ValidSchedule, SpecError> {
    let raw: RawSchedule<'_> = json::read(text)?;
    let mut errors = Vec::new();
    let name = ScheduleName::parse(name).map_err(|why| push(&mut errors, "/name", &why)).ok();
    let when = RawPreview {
        cron: raw.cron,
        every: raw.every,
        time_zone: raw.time_zone,
        skip_dates: raw.skip_dates,
        move_skipped: raw.move_skipped,
    };
    let times = times(when, now, &mut errors);
    let missed = one_of(raw.missed.as_deref(), "/missed", &Missed::ALL.map(|one| (one.as_str(), one)), &mut errors);
    let overlap = one_of(raw.overlap.as_deref(), "/overlap", &Overlap::ALL.map(|one| (one.as_str(), one)), &mut errors);
    let deadline = duration(raw.start_deadline.as_deref(), "/start_deadline", &mut errors);
    let delay = duration(raw.random_delay.as_deref(), "/random_delay", &mut errors);
    let alert = raw.alert.and_then(|alert| alert.0.check(&mut errors));
    let job = job(raw.job, &mut errors);
    let own_delay = match job.as_ref().map(|job| job.spec.options().start) {
        Some(StartTime::After(ms)) => ms,
        _ => 0,
    };
    if deadline.is_some_and(|ms| ms <= own_delay + delay.unwrap_or(0)) {
        push(
            &mut errors,
            "/start_deadline",
            "must be longer than the total delay before each run; otherwise every run would expire before starting",
        );
    }
    match (name, times, job) {
        (Some(name), Some(Times { time_zone, mut fields, timetable, .. }), Some(job)) if errors.is_empty() => {
            let array = job.array.map(|Array { size, first, max_failures }| RunArray { size, first, max_failures });
            fields.extend(deadline.map(field::StartDeadline));
            fields.extend(delay.map(field::RandomDelay));
            fields.extend(alert);
            fields.extend(array.map(field::Array));

            let cron = timetable.cron_text().to_owned();
            let schedule = Schedule { name, cron, time_zone, job: job.spec, missed, overlap, fields };
            Ok(ValidSchedule {
                set: ScheduleSet { schedule, paused: raw.paused },
                files: job.files,
                warnings: job.warnings,
            })
        }
        _ => Err(SpecError::Fields(Cause::Invalid, errors)),
    }
}

fn duration(text: Option<&str>, pointer: &str, errors: &mut FieldErrors) -> Option<u64> {
    let ms = parse_duration_ms(text?).map_err(|why| push(errors, pointer, &why)).ok()?;
    if ms < 1_000 {
        push(errors, pointer, "must be at least 1s");
        return None;
    }
    Some(ms)
}

/// Returns the parsed times, or adds an error.
fn times(raw: RawPreview, now: UnixMs, errors: &mut FieldErrors) -> Option<Times> {
    let mut fields = Fields::default();
    // Responses have an empty `cron` beside an interval.
    match (raw.cron.as_ref().filter(|cron| raw.every.is_none() || !cron.is_empty()), &raw.every) {
        (Some(_), None) => {}
        (None, Some(every)) => {
            let ms = duration(Some(every), "/every", errors)?;
            if ms > 1_000 && ms % 1_000 != 0 {
                push(errors, "/every", "must be a whole number of seconds");
            }
            fields.set(field::Every(ms));
        }
        (Some(_), Some(_)) => push(errors, "/every", "can't be combined with `cron`; use only one of them"),
        (None, None) => {
            let detail = "is missing; use a cron expression such as `0 30 2 * * *` (second minute hour day month weekday), \
                          or an interval in `every`";
            push(errors, "/cron", detail);
            return None;
        }
    }
    fields.extend(skip_dates(raw.skip_dates.unwrap_or_default(), errors));
    let moves = DateMove::ALL.map(|one| (one.as_str(), Some(one)));
    fields.extend(one_of(raw.move_skipped.as_deref(), "/move_skipped", &moves, errors).map(field::MoveSkipped));

    let (text, time_zone) = (raw.cron.unwrap_or_default(), raw.time_zone.unwrap_or_else(|| "UTC".to_owned()));
    let (pointer, error) = match Timetable::new(&text, &time_zone, &fields) {
        Ok(timetable) if timetable.next_after(now).is_some() => {
            return Some(Times { text, time_zone, fields, timetable });
        }
        Ok(_) if fields.skip_dates().is_some() => {
            ("/skip_dates", "exclude every scheduled time, so the schedule would never run".to_owned())
        }
        Ok(_) => {
            ("/cron", format!("`{text}` never runs, because no date matches; check the day, month and weekday fields"))
        }
        Err(error @ CronError::Text(_)) => ("/cron", error.to_string()),
        Err(error @ CronError::Zone(_)) => ("/time_zone", error.to_string()),
    };
    push(errors, pointer, &error);
    None
}

fn skip_dates(mut dates: Vec<String>, errors: &mut FieldErrors) -> Option<field::SkipDates> {
    if dates.len() > SKIP_DATES_MAX {
        push(errors, "/skip_dates", &format!("has more than {SKIP_DATES_MAX} dates"));
        return None;
    }
    if let Some(index) = dates.iter().position(|date| !is_skip_date(date)) {
        push(errors, &format!("/skip_dates/{index}"), "must be a date like 2026-12-31, or an annual date like 12-31");
        return None;
    }
    dates.sort_unstable();
    dates.dedup();
    (!dates.is_empty()).then_some(field::SkipDates(dates))
}

fn check_array(array: &Array, spec: &JobSpec, errors: &mut FieldErrors) {
    if matches!(&array.size, GroupSize::Inputs(lines) if lines.len() > INPUTS_BYTES_MAX) {
        push(
            errors,
            "/job/array/inputs",
            "exceeds the 64 KiB limit for schedules; put the inputs in a file and use `count`",
        );
    }
    if spec.kind() == JobKind::Copy && increments_identity(&spec.payload).is_some() {
        let detail = "creates several jobs, but an incremental copy must be a single job; remove it";
        push(errors, &format!("/job{}", array.pointer(spec)), detail);
    }
}

/// Checks the job of the schedule. It must not have fields that only make sense for a single job or point in time.
fn job(text: Option<&RawValue>, errors: &mut FieldErrors) -> Option<ValidSpec> {
    let Some(text) = text else {
        push(errors, "/job", "is missing; use a job spec, as in POST /v1/jobs");
        return None;
    };
    let checked = job::check_scheduled(text.get().as_bytes());
    let valid = checked.map_err(|error| errors.extend(error.errors_under("/job"))).ok()?;
    for error in job::unexpanded::check_definition(&valid.spec).into_iter().chain(job::doubled_rows(&valid.spec)) {
        push(errors, &format!("/job{}", error.pointer), &error.detail);
    }
    if let Some(array) = &valid.array {
        check_array(array, &valid.spec, errors);
    }
    description::job::check_context(text.get(), Context::Schedule, "/job", errors);
    if valid.spec.fields.debounce().is_some_and(|debounce| debounce.max_wait_ms.is_none()) {
        push(
            errors,
            "/job/debounce",
            "requires `max_wait` when used in a schedule; otherwise each new job could replace the previous one before it runs",
        );
    }
    Some(valid)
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
    fn only_the_single_job_of_a_schedule_may_take_no_slot() {
        let mut job = json!({"kind": "noop", "payload": {}, "requires": {"slots": 0}});
        assert!(job::check_single(job.to_string().as_bytes(), None).is_err());

        let valid = check(with("job", job.clone()).to_string().as_bytes(), "a", UnixMs(0)).unwrap();
        assert!(valid.set.schedule.takes_no_slot());

        job["array"] = json!({"count": 1_000});
        assert_eq!(pointers(&with("job", job)), ["/job/requires/slots"]);
    }

    #[test]
    fn defaults_are_filled_in() {
        let text = with("time_zone", Value::Null).to_string();
        let set = check(text.as_bytes(), "nightly", UnixMs(0)).unwrap().set;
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
            (with("every", json!("1h")), "/every"),
            (json!({"every": "1500ms", "job": {"kind": "noop", "payload": {}}}), "/every"),
            (with("skip_dates", json!(["12-24", "24.12.2026"])), "/skip_dates/1"),
            (with("move_skipped", json!("friday")), "/move_skipped"),
            (with("start_deadline", json!("0s")), "/start_deadline"),
            (with("random_delay", json!("soon")), "/random_delay"),
            (with("alert", json!({"to": "ops"})), "/alert/to"),
            (with("alert", json!({"late": "1ms"})), "/alert/late"),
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
            (job("debounce", json!({"key": "k", "delay": "1h"})), "/job/debounce"),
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
