//! The payload of each kind of job.

use super::copy;
use super::model::{Change, Field, Type};
use super::types::{
    choice, either, flag, integer, json, json_object, map, octal, one_or_more, or_secret, record, text, texts, verbatim,
};
use crate::schema;
use relais_protocol::kind::JobKind;

/// Returns the field `payload` of a job of this kind.
#[must_use]
pub fn field(kind: JobKind) -> Field {
    let field =
        |value: Type| Field::new("payload", value, "The job's input. Its format depends on the kind.").required();
    match kind {
        JobKind::Exec => field(exec()).also_merged_by(Change::Clone),
        JobKind::Http => field(http()).also_merged_by(Change::Clone),
        JobKind::Sql => field(sql()).also_merged_by(Change::Clone),
        // Programs clone these with a whole new payload, and rely on losing an old `dry_run` or `mode: move`.
        JobKind::Copy => field(copy::payload()),
        JobKind::Noop => field(noop()),
        JobKind::Message => field(message()),
        // Only a step writes it.
        JobKind::FileWait => field(json_object()),
        JobKind::External | JobKind::Custom => field(json().shown_as::<schema::Payload>()),
    }
}

/// The field `command`.
#[must_use]
pub fn command() -> Field {
    let words = texts().with("example", vec!["echo", "hello"]);
    Field::new("command", words, "The program and its arguments. Optional if `image` is set.").also_for_services()
}

/// Returns the fields beside `command`. Steps and services have them beside the fields of their jobs.
#[must_use]
pub fn of_program() -> Vec<Field> {
    let umask = octal("^0?[0-7]{3}$").with("default", "077");
    let fields = [
        Field::new("env", map(or_secret(verbatim())), "Additional environment variables.")
            .also_for_services()
            .also_merged_by(Change::Step),
        Field::new("cwd", text().with("pattern", "^/"), "The working directory; by default, a new private directory.")
            .also_for_services(),
        Field::new("stdin", or_secret(text()), "The program's standard input.").also_for_services(),
        Field::new("user", text().with("minLength", 1), "The user that the program runs as. The node must allow it.")
            .also_for_services(),
        Field::new("umask", umask, "The umask for files that the program creates.").also_for_services(),
        Field::new(
            "background",
            choice(&["kill", "keep"]),
            "What to do with background processes that the program \
            leaves running.",
        ),
        Field::new("image", text().shown_as::<schema::Image>(), "The container image to run the program in.")
            .also_for_services(),
        Field::new("mounts", texts().shown_as::<schema::Mounts>(), "Paths on the node to mount in the container.")
            .also_for_services(),
        Field::new("shm_size", text().shown_as::<schema::Size>(), "The size of /dev/shm in the container.")
            .also_for_services(),
    ];
    fields.map(|field| field.only_if(JobKind::runs_program)).into()
}

fn exec() -> Type {
    record([vec![command()], of_program()].concat())
        .named("ExecPayload", "The payload of an `exec` job, which runs a program without a shell.")
}

fn http() -> Type {
    let method = choice(&["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"]).with("default", "GET");
    let result = either(vec![choice(&["json", "text"]), flag()]);
    record(vec![
        Field::new("method", method, "The HTTP method."),
        Field::new("url", or_secret(text()), "An http or https URL.").required(),
        Field::new("headers", map(or_secret(verbatim())), "The request headers."),
        Field::new(
            "body",
            json(),
            "The request body. A string is sent unchanged, and any other value is sent as JSON.",
        ),
        Field::new(
            "result",
            result,
            "Stores the response body as the result. Use `json` or `text` to set the format, or `true` to detect it \
             automatically.",
        ),
    ])
    .named("HttpPayload", "The payload of an `http` job, which sends a request. Any 2xx status counts as success.")
}

fn noop() -> Type {
    record(vec![
        Field::new("sleep", text().shown_as::<schema::Duration>(), "How long the job runs."),
        Field::new("fail_times", integer(0..=65_535), "The number of attempts that fail before the job succeeds."),
    ])
    .named("NoopPayload", "The payload of a `noop` job, which does nothing. Use it for tests and benchmarks.")
}

fn sql() -> Type {
    record(vec![
        Field::new("connection", text(), "The database connection.").required(),
        Field::new("query", text(), "The SQL statements. `:name` refers to a value in `params`."),
        Field::new(
            "file",
            text(),
            "An SQL file to use instead of `query`, relative to the YAML file. Only available \
            in YAML files.",
        ),
        Field::new("params", json_object(), "The values to bind."),
        Field::new(
            "expect",
            json(),
            "The job fails unless the result meets this expectation, such as `empty` or `{rows: 1}`.",
        ),
        Field::new(
            "max_rows",
            integer(0..=10_000).with("default", 1_000),
            "The job fails if the result has more than \
            this many rows.",
        ),
        Field::new("transaction", flag().with("default", true), "Whether all statements run in one transaction."),
        Field::new("time_zone", text(), "The session time zone. Defaults to the connection's time zone, or UTC."),
    ])
    .named("SqlPayload", "The payload of an `sql` job, which runs statements in a database.")
}

fn message() -> Type {
    record(vec![
        Field::new("to", one_or_more(), "The channels to send to.").required(),
        Field::new("text", text(), "The message, as plain text.").required(),
        Field::new("subject", text(), "The subject line."),
        Field::new(
            "attach",
            one_or_more(),
            "Artifacts to attach, as paths or patterns. Only email supports attachments.",
        ),
    ])
}
