//! Validation of services. Their fields are those of an `exec` job and of its payload, side by side with their own.

use crate::alert::RawAlert;
use crate::error::{Cause, FieldError, SpecError};
use crate::fields::{FieldErrors, bounded, push};
use crate::job;
use crate::json::{Json, Object};
use crate::number::{number, text};
use crate::schedule::ValidSchedule;
use crate::{described, description};
use relais_protocol::fields::field;
use relais_protocol::jobs::spec::OnLost;
use relais_protocol::schedules::schedule::{DefinitionKind, Schedule, ScheduleName, ScheduleSet};
use relais_protocol::services::service::{COUNT_MAX, HealthCheck, Probe, Service};
use relais_protocol::time::{duration_text, parse_duration_ms};
use serde::Deserialize;
use serde_json::value::RawValue;
use std::ops::RangeInclusive;

/// The fields of a response that a client may send back, although it can't set them. They are ignored.
pub const READ_ONLY: [&str; 11] = [
    "name",
    "deploy",
    "rolled_back",
    "status",
    "lacks",
    "healthy",
    "instances",
    "channels",
    "project",
    "project_deploy",
    "warnings",
];
const HOUR_MS: u64 = 3_600_000;
/// With the other defaults, a program has 90 s to report that it is ready, as under systemd.
const NOTIFY_START_PERIOD_MS: u64 = 75_000;

/// A program that is kept running. `null` is the same as an omitted field. The other fields of a response are ignored.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct RawService<'a> {
    #[serde(borrow)]
    command: Option<&'a RawValue>,
    env: Option<&'a RawValue>,
    cwd: Option<&'a RawValue>,
    stdin: Option<&'a RawValue>,
    user: Option<&'a RawValue>,
    umask: Option<&'a RawValue>,
    image: Option<&'a RawValue>,
    mounts: Option<&'a RawValue>,
    shm_size: Option<&'a RawValue>,
    files: Option<&'a RawValue>,
    queue: Option<&'a RawValue>,
    labels: Option<&'a RawValue>,
    grace: Option<&'a RawValue>,
    requires: Option<&'a RawValue>,
    count: Option<Json>,
    #[serde(default, deserialize_with = "number")]
    port: Option<i64>,
    health: Option<Object<RawHealth>>,
    #[serde(default, deserialize_with = "text")]
    healthy_for: Option<String>,
    on_disconnect: Option<&'a RawValue>,
    with: Option<String>,
    alert: Option<Object<RawAlert>>,
}

described!(RawService<'_>, description::documents::service());

/// A health check, with one of `http`, `tcp`, `command` and `notify`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object like {\"http\": \"/ready\"}")]
struct RawHealth {
    http: Option<String>,
    tcp: Option<Json>,
    command: Option<Vec<String>>,
    notify: Option<bool>,
    #[serde(default, deserialize_with = "text")]
    every: Option<String>,
    #[serde(default, deserialize_with = "text")]
    timeout: Option<String>,
    #[serde(default, deserialize_with = "number")]
    failures: Option<i64>,
    #[serde(default, deserialize_with = "text")]
    start_period: Option<String>,
}

fn object<'a>(fields: impl IntoIterator<Item = (&'a str, Option<&'a RawValue>)>) -> String {
    let members = fields.into_iter().filter_map(|(name, json)| Some(format!(",\"{name}\":{}", json?.get())));
    members.collect()
}

/// Turns a pointer into the job of a service into one into the service.
#[must_use]
pub fn pointer_in_service(pointer: &str) -> String {
    pointer.strip_prefix("/payload").unwrap_or(pointer).to_owned()
}

impl RawService<'_> {
    /// Returns the job of an instance, as a client would submit it.
    #[must_use]
    pub fn job(&self) -> String {
        let Self { command, env, cwd, stdin, user, umask, image, files, queue, labels, grace, requires, .. } = *self;
        let payload = [
            ("command", command),
            ("env", env),
            ("cwd", cwd),
            ("stdin", stdin),
            ("user", user),
            ("umask", umask),
            ("image", image),
            ("mounts", self.mounts),
            ("shm_size", self.shm_size),
        ];
        let others = [
            ("files", files),
            ("queue", queue),
            ("labels", labels),
            ("grace", grace),
            ("requires", requires),
            ("on_disconnect", self.on_disconnect),
        ];
        format!("{{\"kind\":\"exec\",\"payload\":{{{}}}{}}}", object(payload).trim_start_matches(','), object(others))
    }

    /// Returns the command of its health check, if it has one.
    #[must_use]
    pub fn health_command(&self) -> Option<&Vec<String>> {
        self.health.as_ref()?.0.command.as_ref()
    }

    /// Checks the service. `job` is [`RawService::job`] with its hidden values.
    ///
    /// # Errors
    /// The pointers of all invalid fields. `/name` stands for the name in the path.
    pub fn check(self, name: &str, job: &str) -> Result<ValidSchedule, SpecError> {
        let mut errors = Vec::new();
        let valid = job::check_single(job.as_bytes(), None).map_err(|error| {
            let of_service = |error: FieldError| FieldError { pointer: pointer_in_service(&error.pointer), ..error };
            errors.extend(error.errors_under("").into_iter().map(of_service));
        });
        let mut parse = |pointer, name: &str| {
            ScheduleName::parse_as(DefinitionKind::Service, name).map_err(|why| push(&mut errors, pointer, &why)).ok()
        };
        let (parsed, _) = (parse("/name", name), self.with.as_deref().map(|other| parse("/with", other)));
        let count = count(self.count, &mut errors);
        match &self.with {
            Some(other) if other == name => push(&mut errors, "/with", "must name another service"),
            Some(_) if count.is_none() => push(&mut errors, "/with", "can't be combined with `count: every`"),
            _ => {}
        }
        let port = self.port.map(|port| bounded(Some(port), "/port", 1, 65_535, 1, &mut errors) as u16);
        let health = self.health.and_then(|raw| raw.0.check(port, &mut errors));
        let healthy_for = duration(self.healthy_for, "/healthy_for", 0..=HOUR_MS, &mut errors);
        let alert = self.alert.and_then(|alert| alert.0.check(&mut errors));
        let (Some(name), Ok(mut valid), true) = (parsed, valid, errors.is_empty()) else {
            return Err(SpecError::Fields(Cause::Invalid, errors));
        };
        let requires = self.requires.and_then(|json| Json::parse(json.get()).ok());
        let options = valid.spec.options.get_or_insert_default();
        options.retry.on_lost = OnLost::Fail;
        if requires.is_none_or(|requires| requires.get("slots").is_null()) {
            options.requires.slots = 0;
        }
        let mut placeholders = job::unexpanded::check_definition(&valid.spec);
        if !placeholders.is_empty() {
            placeholders.iter_mut().for_each(|error| error.pointer = pointer_in_service(&error.pointer));
            return Err(SpecError::Fields(Cause::Invalid, placeholders));
        }
        let service = Service { count, with: self.with, port, health, version: Default::default() };
        let mut schedule = Schedule {
            name,
            cron: String::new(),
            time_zone: "UTC".to_owned(),
            job: valid.spec,
            missed: Default::default(),
            overlap: Default::default(),
            fields: alert.into_iter().collect(),
        };
        schedule.make_service(service);
        schedule.fields.extend(healthy_for.map(field::HealthyFor));
        Ok(ValidSchedule { set: ScheduleSet { schedule, paused: None }, files: valid.files, warnings: valid.warnings })
    }
}

fn count(given: Option<Json>, errors: &mut FieldErrors) -> Option<u32> {
    let Some(given) = given else { return Some(1) };
    let number =
        given.as_u64().and_then(|number| u32::try_from(number).ok()).filter(|number| (1..=COUNT_MAX).contains(number));
    if number.is_none() && given != "every".into() {
        let detail = format!(
            "must be a number from 1 to {COUNT_MAX}, or `every`; to stop all instances, use `relais services stop`"
        );
        push(errors, "/count", &detail);
    }
    number
}

fn duration(text: Option<String>, pointer: &str, range: RangeInclusive<u64>, errors: &mut FieldErrors) -> Option<u64> {
    let ms = parse_duration_ms(&text?).map_err(|why| push(errors, pointer, &why)).ok()?;
    if !range.contains(&ms) {
        push(
            errors,
            pointer,
            &format!("must be between {} and {}", duration_text(*range.start()), duration_text(*range.end())),
        );
    }
    Some(ms)
}

impl RawHealth {
    fn check(self, port: Option<u16>, errors: &mut FieldErrors) -> Option<HealthCheck> {
        let every_ms = duration(self.every, "/health/every", 100..=HOUR_MS, errors).unwrap_or(5_000);
        let timeout_ms =
            duration(self.timeout, "/health/timeout", 10..=HOUR_MS, errors).unwrap_or(every_ms.clamp(1_000, 5_000));
        let notifies = self.notify == Some(true);
        let usual_start_ms = if notifies { NOTIFY_START_PERIOD_MS } else { 0 };
        let start_period_ms =
            duration(self.start_period, "/health/start_period", 0..=24 * HOUR_MS, errors).unwrap_or(usual_start_ms);
        let failures = bounded(self.failures, "/health/failures", 1, 1_000, 3, errors) as u16;
        let no_port = ("/port", "is missing, but the health check needs it");
        let probe = match (self.http, self.tcp, self.command) {
            (None, None, None) if notifies => Ok(Probe::Notify),
            _ if notifies => Err(("/health/notify", "can't be combined with `http`, `tcp` or `command`")),
            (Some(path), None, None)
                if path.starts_with('/') && path.len() <= 1_000 && path.chars().all(|c| c.is_ascii_graphic()) =>
            {
                port.map(|port| Probe::Http(port, path)).ok_or(no_port)
            }
            (Some(_), None, None) => Err(("/health/http", "must be a path like /ready, without spaces")),
            (None, Some(tcp), None) if tcp.as_bool() == Some(true) => port.map(Probe::Tcp).ok_or(no_port),
            (None, Some(other), None) => {
                let port = other.as_u64().and_then(|port| u16::try_from(port).ok()).filter(|port| *port > 0);
                port.map(Probe::Tcp).ok_or(("/health/tcp", "must be a port, or `true` for the service's port"))
            }
            (None, None, Some(words)) => {
                let fits = words.len() <= 100 && words.iter().all(|word| word.len() <= 10_000 && !word.contains('\0'));
                let is_valid = fits && words.first().is_some_and(|program| !program.is_empty());
                is_valid
                    .then_some(Probe::Command(words))
                    .ok_or(("/health/command", "must be a program and up to 99 arguments"))
            }
            _ => Err(("/health", "must have exactly one of `http`, `tcp`, `command` or `notify`")),
        };
        let probe = probe.map_err(|(pointer, detail)| push(errors, pointer, detail)).ok()?;
        Some(HealthCheck { probe, every_ms, timeout_ms, failures, start_period_ms })
    }
}
