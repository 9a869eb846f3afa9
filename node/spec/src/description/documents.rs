//! The fields of schedules, services, queues, connections and channels. Workflows describe their own.

use super::job::{FIELDS, alert};
use super::model::{Field, Type};
use super::types::{
    choice, duration, flag, integer, job, labels, like, list, name, one_or_more, or_secret, plain, record, text, texts,
};
use super::{copy, payload};
use crate::schema;
use relais_protocol::date_move::DateMove;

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
    let mut fields = [vec![payload::command()], payload::of_program(), FIELDS.clone()].concat();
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

fn credential(name: &'static str, about: &'static str) -> Field {
    Field::new(name, or_secret(text()), about)
}

fn of_connections_and_channels() -> Vec<Field> {
    vec![
        Field::new("type", plain("string"), "The type, which determines the other available fields.").required(),
        Field::new("queues", texts(), "Restricts access to jobs in these queues."),
        Field::new("host", text(), "The server's hostname or IP address."),
        Field::new("port", integer(1..=65_535), "The server's port."),
        Field::new("tls", plain("string"), "How the connection to the server is encrypted."),
        Field::new("ca", text(), "The CA certificate used to verify the server, in PEM format."),
        Field::new("user", text(), "The username to log in with."),
        credential("password", "The password to log in with."),
    ]
}

/// A connection, with the fields of all types.
#[must_use]
pub fn connection() -> Type {
    let own = vec![
        Field::new("nodes", labels(), "The labels that a node must have to use this connection."),
        Field::new("path", text(), "The root directory for all paths, or the SQLite database file."),
        Field::new("timeout", duration(), "How long to wait for the server to respond."),
        Field::new("endpoint", text(), "The URL of the server."),
        credential("token", "The bearer token for a web server."),
        Field::new("instance", text(), "The SQL Server named instance, used instead of `port`."),
        Field::new("database", text(), "The name of the database."),
        Field::new(
            "sql",
            flag(),
            "If `true`, anyone with access to the connection can run SQL. If `false`, nobody can. If omitted, only \
             admins can.",
        ),
        Field::new("host_key", text(), "The SFTP server's public host key."),
        credential("private_key", "The SFTP user's private key."),
        Field::new(
            "in_place",
            flag(),
            "Writes files directly under their final names, for servers that can't rename files.",
        ),
    ];
    let of_s3 = vec![
        Field::new("bucket", text(), "The bucket."),
        Field::new("region", text(), "The bucket's region."),
        Field::new(
            "addressing",
            choice(&["path", "virtual"]),
            "Whether the bucket name goes in the URL path or the hostname.",
        ),
        Field::new(
            "max_parts",
            plain("integer"),
            "The maximum number of parts that the server accepts in a multipart upload.",
        ),
        Field::new("encryption", plain("string"), "How the server encrypts new files."),
        Field::new("kms_key_id", text(), "The KMS key for server-side encryption."),
        Field::new("storage_class", text(), "The storage class of new files."),
        credential("access_key_id", "The access key ID."),
        credential("secret_access_key", "The secret access key."),
        credential("session_token", "The session token for temporary credentials."),
    ];
    let of_azure = vec![
        Field::new("account", text(), "The storage account."),
        Field::new("container", text(), "The container."),
        Field::new("tenant_id", text(), "The service principal's tenant ID."),
        Field::new("client_id", text(), "The service principal's client ID."),
        Field::new("login_endpoint", text(), "The URL used to authenticate the service principal."),
        credential("client_secret", "The service principal's client secret."),
        credential("access_key", "The storage account key."),
        credential("sas_token", "A shared access signature."),
    ];
    record([of_connections_and_channels(), own, of_s3, of_azure, copy::bandwidth()].concat())
}

/// A channel, with the fields of all types.
#[must_use]
pub fn channel() -> Type {
    let own = vec![
        credential("url", "The URL that receives the messages."),
        credential("secret", "The key used to sign webhook requests."),
        credential("routing_key", "The PagerDuty integration key."),
        Field::new("from", text(), "The sender's email address."),
        Field::new("to", one_or_more(), "The recipients' email addresses."),
    ];
    record([of_connections_and_channels(), own].concat())
}
