//! The fields of schedules, services and queues. Workflows describe their own.

use super::job::{FIELDS, alert};
use super::types::{choice, duration, flag, integer, job, like, list, name, record, text, texts};
use super::{Field, Type};
use crate::schema;
use relais_formats::{CommandFields, Record};
use relais_protocol::schedules::date_move::DateMove;

/// Returns the fields that say which days count, and where.
#[must_use]
pub fn calendar() -> Vec<Field> {
    let dates = list(like::<schema::SkipDate>()).with("maxItems", 1_000);
    vec![
        Field::new("time_zone", like::<schema::TimeZone>(), "The time zone for scheduled times; UTC by default."),
        Field::new("skip_dates", dates, "Dates to skip, in the configured time zone."),
    ]
}

fn times() -> Vec<Field> {
    let own = vec![
        Field::new("cron", like::<schema::Cron>(), "The cron expression that determines the scheduled times."),
        Field::new(
            "every",
            duration(),
            "A fixed interval in whole seconds. Runs occur at multiples of the interval \
            since the Unix epoch.",
        ),
    ];
    let moves = choice(&DateMove::ALL.map(DateMove::as_str));
    let move_skipped = Field::new(
        "move_skipped",
        moves,
        "Moves any run that falls on a skipped date to the previous or next working day.",
    );
    [own, calendar(), vec![move_skipped]].concat()
}

/// The field `overlap`.
#[must_use]
pub fn overlap() -> Field {
    Field::new(
        "overlap",
        like::<schema::Overlap>(),
        "What to do if a run is due while an earlier run is still active; `allow` by default.",
    )
}

/// Returns the fields that say when a schedule or a workflow runs.
#[must_use]
pub fn timing() -> Vec<Field> {
    let own = vec![
        Field::new(
            "missed",
            like::<schema::Missed>(),
            "How to handle runs that were missed while the cluster was down; `skip` by default.",
        ),
        overlap(),
        Field::new(
            "start_deadline",
            duration(),
            "The deadline for starting each run, measured from its scheduled time. A run that misses the deadline expires.",
        ),
        Field::new("random_delay", duration(), "Delays each run by a random amount, up to this duration."),
    ];
    [times(), own].concat()
}

/// The request for the next times of a schedule.
#[must_use]
pub fn preview() -> Type {
    record(times()).named("SchedulePreviewSpec", "A schedule's timing fields, without a job.")
}

/// A schedule.
#[must_use]
pub fn schedule() -> Type {
    let own = vec![
        Field::new("job", job(), "The job to run at each scheduled time.").required(),
        alert(),
        Field::new("paused", flag(), "Pauses the schedule, so that it starts no runs."),
    ];
    let about = "A schedule, with either `cron` or `every`. Response-only fields are ignored.";
    record([timing(), own].concat()).named("ScheduleSpec", about)
}

/// A service.
#[must_use]
pub fn service() -> Type {
    let mut fields = [CommandFields::visible_fields(), FIELDS.clone()].concat();
    fields.retain(|field| field.is_for_services);

    fields.extend([
        Field::new(
            "count",
            like::<schema::InstanceCount>(),
            "The number of instances: 1 by default, or `every` to run one instance on each suitable node.",
        ),
        Field::new(
            "port",
            integer(1..=65_535),
            "The service's port. Instances that use the same port never run on the \
            same node.",
        ),
        Field::new("health", health(), "The health check for each instance."),
        Field::new(
            "healthy_for",
            duration(),
            "How long a new instance must stay healthy before the deploy proceeds; 10s by default.",
        ),
        Field::new("with", name(), "Runs this service on the same node as the named service."),
        alert(),
    ]);
    record(fields).named("ServiceSpec", "A program that Relais keeps running. Response-only fields are ignored.")
}

fn health() -> Type {
    let path = text().with("pattern", "^/[!-~]*$").with("maxLength", 1_000);
    let command = texts().with("minItems", 1).with("maxItems", 100);
    let failures = integer(1..=1_000).with("default", 3);

    record(vec![
        Field::new("http", path, "A path to request on the service's port. Any status below 400 counts as healthy."),
        Field::new(
            "tcp",
            like::<schema::TcpCheck>(),
            "A port that must accept connections, or `true` for the service's port.",
        ),
        Field::new(
            "command",
            command,
            "A program and its arguments. The program runs in the instance's environment and must exit with code 0.",
        ),
        Field::new("notify", flag(), "The program sends `READY=1` to its `NOTIFY_SOCKET`, as under systemd."),
        Field::new("every", duration(), "The interval between checks, from 100ms to 1h; 5s by default."),
        Field::new(
            "timeout",
            duration(),
            "The timeout for each check. Defaults to the check interval (`every`), with a minimum of 1s and a maximum of 5s.",
        ),
        Field::new(
            "failures",
            failures,
            "The number of consecutive failed checks after which the instance is replaced.",
        ),
        Field::new("start_period", duration(), "Extra time allowed for a new instance to pass its first check."),
    ])
    .named("HealthSpec", "A health check, with one of `http`, `tcp`, `command` or `notify`.")
}

/// The fields of a queue that have text. The API describes its limits, which only it reads.
#[must_use]
pub fn queue() -> Type {
    record(vec![Field::new("user", text(), "The user that the queue's jobs run as."), alert()])
}
