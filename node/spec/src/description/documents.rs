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
        Field::new("time_zone", like::<schema::TimeZone>(), "The time zone of its times; UTC by default."),
        Field::new("skip_dates", dates, "The dates that are left out, in that time zone."),
    ]
}

fn times() -> Vec<Field> {
    let own = vec![
        Field::new("cron", like::<schema::Cron>(), "The times at which it runs."),
        Field::new("every", duration(), "An interval of whole seconds. The times are its multiples since 1970."),
    ];
    let moves = choice(&DateMove::ALL.map(DateMove::as_str));
    let move_skipped = Field::new("move_skipped", moves, "Runs a skipped date on the working day before or after it.");
    [own, calendar(), vec![move_skipped]].concat()
}

/// The field `overlap`.
#[must_use]
pub fn overlap() -> Field {
    Field::new(
        "overlap",
        like::<schema::Overlap>(),
        "What a new run does while another one has not ended; `allow` by default.",
    )
}

/// Returns the fields that say when a schedule or a workflow runs.
#[must_use]
pub fn timing() -> Vec<Field> {
    let own = vec![
        Field::new(
            "missed",
            like::<schema::Missed>(),
            "Which times run after the cluster was down; `skip` by default.",
        ),
        overlap(),
        Field::new("start_deadline", duration(), "A run that has not started so long after its time expires."),
        Field::new("random_delay", duration(), "Each run waits for a random part of this time."),
    ];
    [times(), own].concat()
}

/// The request for the next times of a schedule.
#[must_use]
pub fn preview() -> Type {
    record(times()).named("SchedulePreviewSpec", "The times of a schedule, without a job.")
}

/// A schedule.
#[must_use]
pub fn schedule() -> Type {
    let own = vec![
        Field::new("job", job(), "The job of each run.").required(),
        alert(),
        Field::new("paused", flag(), "A paused schedule starts no runs."),
    ];
    let about = "A schedule, with either `cron` or `every`. The other fields of a response are ignored.";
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
            "The number of instances: 1 by default, or `every` for one on each suitable node.",
        ),
        Field::new("port", integer(1..=65_535), "Its port. No two instances with the same port run on one node."),
        Field::new("health", health(), "The check that tells whether an instance works."),
        Field::new(
            "healthy_for",
            duration(),
            "A deploy goes on once a new instance was healthy so long; 10s by default.",
        ),
        Field::new("with", name(), "The service on whose node it runs."),
        alert(),
    ]);
    record(fields).named("ServiceSpec", "A program that is kept running. The other fields of a response are ignored.")
}

fn health() -> Type {
    let path = text().with("pattern", "^/[!-~]*$").with("maxLength", 1_000);
    let command = texts().with("minItems", 1).with("maxItems", 100);
    let failures = integer(1..=1_000).with("default", 3);

    record(vec![
        Field::new("http", path, "A path on the port of the service. A status below 400 is a success."),
        Field::new(
            "tcp",
            like::<schema::TcpCheck>(),
            "A port that must take a connection, or `true` for that of the service.",
        ),
        Field::new(
            "command",
            command,
            "A program with its arguments. It runs like the instance, and must exit with 0.",
        ),
        Field::new("notify", flag(), "The program sends `READY=1` to its `NOTIFY_SOCKET`, as under systemd."),
        Field::new("every", duration(), "The pause between two checks: 100ms to 1h, by default 5s."),
        Field::new("timeout", duration(), "The time limit of a check; by default `every`, but from 1s to 5s."),
        Field::new("failures", failures, "After so many failed checks in a row, the instance is replaced."),
        Field::new("start_period", duration(), "The additional time that an instance has for its first success."),
    ])
    .named("HealthSpec", "A health check, with one of `http`, `tcp`, `command` and `notify`.")
}

/// The fields of a queue that have text. The API describes its limits, which only it reads.
#[must_use]
pub fn queue() -> Type {
    record(vec![Field::new("user", text(), "The user that its jobs run as."), alert()])
}

fn credential(name: &'static str, about: &'static str) -> Field {
    Field::new(name, or_secret(text()), about)
}

fn of_connections_and_channels() -> Vec<Field> {
    vec![
        Field::new("type", plain("string"), "The type, which decides on the other fields.").required(),
        Field::new("queues", texts(), "Only jobs in these queues may use it."),
        Field::new("host", text(), "The name or the address of the server."),
        Field::new("port", integer(1..=65_535), "The port of the server."),
        Field::new("tls", plain("string"), "How the way to the server is encrypted."),
        Field::new("ca", text(), "The certificate of the server's authority, as PEM."),
        Field::new("user", text(), "The user at the server."),
        credential("password", "The password of that user."),
    ]
}

/// A connection, with the fields of all types.
#[must_use]
pub fn connection() -> Type {
    let own = vec![
        Field::new("nodes", labels(), "Only nodes with these labels can reach it."),
        Field::new("path", text(), "The folder in which all paths begin, or the file of SQLite."),
        Field::new("timeout", duration(), "How long the server may be silent."),
        Field::new("endpoint", text(), "The URL of the server."),
        credential("token", "The bearer token for a web server."),
        Field::new("instance", text(), "The named instance of SQL Server, in place of `port`."),
        Field::new("database", text(), "The name of the database."),
        Field::new("sql", flag(), "Whether all who may use it can send SQL through it, or nobody."),
        Field::new("host_key", text(), "The public key of the SFTP server."),
        credential("private_key", "The key of the SFTP user."),
        Field::new("in_place", flag(), "Writes each file under its final name, for servers that can't rename."),
    ];
    let of_s3 = vec![
        Field::new("bucket", text(), "The bucket."),
        Field::new("region", text(), "The region of the bucket."),
        Field::new("addressing", choice(&["path", "virtual"]), "Whether the bucket is in the path or in the host."),
        Field::new("max_parts", plain("integer"), "The most parts that the server takes for one file."),
        Field::new("encryption", plain("string"), "How the server encrypts new files."),
        Field::new("kms_key_id", text(), "The key for that encryption."),
        Field::new("storage_class", text(), "The storage class of new files."),
        credential("access_key_id", "The id of the access key."),
        credential("secret_access_key", "The secret part of the access key."),
        credential("session_token", "The token of a temporary access key."),
    ];
    let of_azure = vec![
        Field::new("account", text(), "The storage account."),
        Field::new("container", text(), "The container."),
        Field::new("tenant_id", text(), "The tenant of the service principal."),
        Field::new("client_id", text(), "The id of the service principal."),
        Field::new("login_endpoint", text(), "The URL at which the service principal signs on."),
        credential("client_secret", "The secret of the service principal."),
        credential("access_key", "The key of the storage account."),
        credential("sas_token", "A shared access signature."),
    ];
    record([of_connections_and_channels(), own, of_s3, of_azure, copy::bandwidth()].concat())
}

/// A channel, with the fields of all types.
#[must_use]
pub fn channel() -> Type {
    let own = vec![
        credential("url", "The URL that receives the messages."),
        credential("secret", "The key that signs the calls of a webhook."),
        credential("routing_key", "The integration key of PagerDuty."),
        Field::new("from", text(), "The sender of the mails."),
        Field::new("to", one_or_more(), "The recipients of the mails."),
    ];
    record([of_connections_and_channels(), own].concat())
}
