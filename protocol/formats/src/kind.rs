//! The payload of each kind of job: its description, its check at the submit, and its summary.

use crate::command::{CommandFields, ExecPayload};
use crate::copy::fields::{CopyFields, EndFields};
use crate::description::types::{json, json_object};
use crate::description::{Change, Field, Type};
use crate::message::{MessageFields, MessagePayload};
use crate::noop::{NoopFields, NoopPayload};
use crate::payload::Payload;
use crate::request::{HttpPayload, RequestFields};
use crate::schema;
use crate::sql::SqlFields;
use crate::written::{Invalid, Record};
use relais_protocol::access::redaction::without_passwords;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::json_text::Json;
use serde_json::Value;

/// Returns the field `payload` of a job of this kind.
#[must_use]
pub fn payload_field(kind: JobKind) -> Field {
    let field =
        |value: Type| Field::new("payload", value, "The job's input. Its format depends on the kind.").required();
    let merged = |value: Type| field(value).also_merged_by(Change::Clone);
    match kind {
        JobKind::Exec => merged(
            CommandFields::describe()
                .named("ExecPayload", "The payload of an `exec` job, which runs a program without a shell."),
        ),
        JobKind::Http => merged(RequestFields::describe().named(
            "HttpPayload",
            "The payload of an `http` job, which sends a request. Any 2xx status counts as success.",
        )),
        JobKind::Sql => merged(
            SqlFields::describe()
                .named("SqlPayload", "The payload of an `sql` job, which runs statements in a database."),
        ),
        // Programs clone these with a whole new payload, and rely on losing an old `dry_run` or `mode: move`.
        JobKind::Copy => field(
            CopyFields::describe().named("CopyPayload", "The payload of a `copy` job, which copies files or rows."),
        ),
        JobKind::Noop => {
            field(NoopFields::describe().named(
                "NoopPayload",
                "The payload of a `noop` job, which does nothing. Use it for tests and benchmarks.",
            ))
        }
        JobKind::Message => field(MessageFields::describe()),
        // Only a step writes it.
        JobKind::FileWait => field(json_object()),
        JobKind::External | JobKind::Custom => field(json().shown_as::<schema::Payload>()),
    }
}

/// Checks a payload at the submit. `text` is as the client has sent it; `value` has texts in place of secrets.
///
/// # Errors
/// Returns the first error, with its position in the job.
pub fn check(kind: JobKind, value: &Value, text: &str) -> Result<(), Invalid> {
    match kind {
        JobKind::Exec => ExecPayload::parse(Json::of(value)).map(drop),
        JobKind::Http => HttpPayload::parse(Json::of(value)).map(drop),
        JobKind::Noop => NoopPayload::parse(Json::of(value)).map(drop),
        JobKind::Message => MessagePayload::parse(Json::of(value)).map(drop),
        JobKind::Copy | JobKind::FileWait => Payload::parse(text)
            .map(drop)
            .map_err(|wrong| Invalid::new(format!("/payload{}", wrong.pointer), wrong.detail)),
        // It is checked later, together with its connection.
        JobKind::Sql => Ok(()),
        JobKind::External | JobKind::Custom => Ok(()),
    }
}

/// Says what a job with this payload does, without private values. Searches look at this text. It is empty if there is
/// nothing to say, as for a URL that is a secret.
#[must_use]
pub fn describe(kind: JobKind, payload: &str) -> String {
    let words = match kind {
        JobKind::Exec => describe_program(payload),
        JobKind::Http => describe_request(payload),
        JobKind::Copy => describe_copy(payload),
        JobKind::Sql => describe_sql(payload),
        JobKind::Message => MessagePayload::parse_text(payload).ok().map(|message| message.to.join(" ")),
        JobKind::FileWait | JobKind::Noop | JobKind::External | JobKind::Custom => None,
    };
    without_passwords(&words.unwrap_or_default()).into_owned()
}

fn describe_program(payload: &str) -> Option<String> {
    let CommandFields { command, program, .. } = CommandFields::of_text(payload);
    let words = command.optional().ok()?.filter(|words| !words.is_empty());
    words.map(|words| words.join(" ")).or_else(|| program.image.text().ok())
}

fn describe_request(payload: &str) -> Option<String> {
    RequestFields::of_text(payload).url.text().ok()
}

fn describe_copy(payload: &str) -> Option<String> {
    let text = |end: &EndFields| {
        let parts = [end.connection.as_str(), end.path.as_str().or_else(|| end.table.as_str())];
        parts.into_iter().flatten().collect::<Vec<_>>().join(":")
    };
    let CopyFields { from, to, .. } = CopyFields::of_text(payload);
    from.is_given().then(|| format!("{} {}", text(&from.end), text(&to.end)))
}

fn describe_sql(payload: &str) -> Option<String> {
    let SqlFields { connection, query, .. } = SqlFields::of_text(payload);
    Some(format!("{} {}", connection.as_str()?, query.as_str()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_description_has_no_private_values() {
        for (kind, payload, expected) in [
            ("exec", r#"{"command":["python3","report.py"],"env":{"A":"b"}}"#, "python3 report.py"),
            ("exec", r#"{"command":["psql","postgres://etl:hush@db/a"]}"#, "psql postgres://etl:(left out)@db/a"),
            ("http", r#"{"url":"https://etl:hush@example.org/a","body":"b"}"#, "https://etl:(left out)@example.org/a"),
            ("http", r#"{"url":{"secret":"chat"}}"#, ""),
            (
                "copy",
                r#"{"from":{"connection":"lake","path":"in/"},"to":{"connection":"db","table":"t"}}"#,
                "lake:in/ db:t",
            ),
            ("exec", r#"{"command":3}"#, ""),
            ("own", r#"{"command":["a"]}"#, ""),
        ] {
            assert_eq!(describe(JobKind::named(kind), payload), expected);
        }
    }
}
