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
    let field = |value: Type| Field::new("payload", value, "The input of the job. It depends on the kind.").required();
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
    Field::new("command", words, "The program and its arguments. With an `image`, they are optional.")
        .also_for_services()
}

/// Returns the fields beside `command`. Steps and services have them beside the fields of their jobs.
#[must_use]
pub fn of_program() -> Vec<Field> {
    let umask = octal("^0?[0-7]{3}$").with("default", "077");
    let fields = [
        Field::new("env", map(or_secret(verbatim())), "Further environment variables.")
            .also_for_services()
            .also_merged_by(Change::Step),
        Field::new("cwd", text().with("pattern", "^/"), "The working directory; by default a new private one.")
            .also_for_services(),
        Field::new("stdin", or_secret(text()), "The standard input of the program.").also_for_services(),
        Field::new("user", text().with("minLength", 1), "The user that the program runs as. The node must allow it.")
            .also_for_services(),
        Field::new("umask", umask, "The permissions that new files of the program don't get.").also_for_services(),
        Field::new("background", choice(&["kill", "keep"]), "What happens to the processes that it leaves running."),
        Field::new("image", text().shown_as::<schema::Image>(), "Runs it in a container of this image.")
            .also_for_services(),
        Field::new("mounts", texts().shown_as::<schema::Mounts>(), "The paths of the node that the container sees.")
            .also_for_services(),
        Field::new("shm_size", text().shown_as::<schema::Size>(), "The size of /dev/shm in the container.")
            .also_for_services(),
    ];
    fields.map(|field| field.only_if(JobKind::runs_program)).into()
}

fn exec() -> Type {
    record([vec![command()], of_program()].concat())
        .named("ExecPayload", "The payload of the kind `exec`, which runs a program without a shell.")
}

fn http() -> Type {
    let method = choice(&["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"]).with("default", "GET");
    let result = either(vec![choice(&["json", "text"]), flag()]);
    record(vec![
        Field::new("method", method, "The method of the request."),
        Field::new("url", or_secret(text()), "An http or https URL.").required(),
        Field::new("headers", map(or_secret(verbatim())), "The headers of the request."),
        Field::new("body", json(), "A string is sent unchanged, any other value as JSON."),
        Field::new("result", result, "Makes the answer the result: as `json`, as `text`, or with true by its content."),
    ])
    .named("HttpPayload", "The payload of the kind `http`, which sends a request. A status 2xx is a success.")
}

fn noop() -> Type {
    record(vec![
        Field::new("sleep", text().shown_as::<schema::Duration>(), "How long the job runs."),
        Field::new("fail_times", integer(0..=65_535), "The number of attempts that fail before one succeeds."),
    ])
    .named("NoopPayload", "The payload of the kind `noop`, which does nothing. It is for tests and benchmarks.")
}

fn sql() -> Type {
    record(vec![
        Field::new("connection", text(), "The connection of the database.").required(),
        Field::new("query", text(), "The statements. `:name` stands for a value of `params`."),
        Field::new("file", text(), "In a YAML file, in place of `query`: a file beside it."),
        Field::new("params", json_object(), "The values to bind."),
        Field::new("expect", json(), "The job fails unless the result is like this, such as `empty` or `{rows: 1}`."),
        Field::new("max_rows", integer(0..=10_000).with("default", 1_000), "More rows in the result are an error."),
        Field::new("transaction", flag().with("default", true), "Whether all statements run in one transaction."),
        Field::new("time_zone", text(), "The time zone of the session; by default that of the connection, or UTC."),
    ])
    .named("SqlPayload", "The payload of the kind `sql`, which runs statements in a database.")
}

fn message() -> Type {
    record(vec![
        Field::new("to", one_or_more(), "The channels.").required(),
        Field::new("text", text(), "Plain text.").required(),
        Field::new("subject", text(), "The headline."),
        Field::new("attach", one_or_more(), "Artifacts, by their paths or patterns. Only mail carries them."),
    ])
}
