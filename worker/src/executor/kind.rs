//! What a worker knows of each kind of job: how to check its payload, how to describe it, and what runs it.

use super::message::MessagePayload;
use super::payload::{ExecPayload, HttpPayload, NoopPayload, PayloadError};
use super::{Clock, Exec, Executor, Http, Noop};
use relais_protocol::kind::JobKind;
use relais_protocol::redaction::without_passwords;
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;

/// The parts of a node that executors are made of.
pub struct Tools {
    /// The wall clock.
    pub clock: Clock,
    /// Runs processes.
    pub exec: Arc<Exec>,
    /// Runs the engine of copies, and connects it with the cluster.
    pub copy: Option<Arc<dyn Executor>>,
    /// Sends messages to channels.
    pub message: Option<Arc<dyn Executor>>,
}

impl Tools {
    /// Returns what runs the orders of this kind.
    pub(super) fn executor(&self, kind: JobKind) -> Option<Arc<dyn Executor>> {
        match kind {
            JobKind::Exec => Some(self.exec.clone()),
            JobKind::Http => Some(Arc::new(Http::new(self.clock.clone()))),
            JobKind::Noop => Some(Arc::new(Noop::new(self.clock.clone()))),
            JobKind::Copy => self.copy.clone(),
            JobKind::Message => self.message.clone(),
            // Their orders have the kind `copy`.
            JobKind::FileWait | JobKind::Sql => None,
            JobKind::External | JobKind::Custom => None,
        }
    }
}

/// Checks a payload at the submit. `text` is as the client has sent it; `value` has texts in place of secrets.
///
/// # Errors
/// Returns the first error.
pub fn check(kind: JobKind, value: Value, text: &str) -> Result<(), PayloadError> {
    match kind {
        JobKind::Exec => ExecPayload::parse(&value).map(drop),
        JobKind::Http => HttpPayload::parse(&value).map(drop),
        JobKind::Noop => NoopPayload::parse(&value).map(drop),
        JobKind::Message => MessagePayload::parse(&value).map(drop),
        JobKind::Copy | JobKind::FileWait => {
            // It can take a hundred times the memory of its text, which is parsed once more.
            drop(value);
            let parsed = relais_copy_spec::Payload::parse(text).map(drop);
            parsed
                .map_err(|wrong| PayloadError { pointer: format!("/payload{}", wrong.pointer), message: wrong.detail })
        }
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
    #[derive(Deserialize)]
    struct Described {
        command: Option<Vec<String>>,
        image: Option<String>,
    }

    let Described { command, image } = serde_json::from_str(payload).ok()?;
    command.filter(|words| !words.is_empty()).map(|words| words.join(" ")).or(image)
}

fn describe_request(payload: &str) -> Option<String> {
    #[derive(Deserialize)]
    struct Described {
        url: String,
    }

    serde_json::from_str(payload).ok().map(|Described { url }| url)
}

fn describe_copy(payload: &str) -> Option<String> {
    #[derive(Deserialize)]
    struct Described {
        from: End,
        to: End,
    }
    #[derive(Deserialize)]
    struct End {
        connection: Option<String>,
        path: Option<String>,
        table: Option<String>,
    }

    let Described { from, to } = serde_json::from_str(payload).ok()?;
    let text = |end: End| [end.connection, end.path.or(end.table)].into_iter().flatten().collect::<Vec<_>>().join(":");
    Some(format!("{} {}", text(from), text(to)))
}

fn describe_sql(payload: &str) -> Option<String> {
    #[derive(Deserialize)]
    struct Described {
        connection: String,
        query: String,
    }

    let Described { connection, query } = serde_json::from_str(payload).ok()?;
    Some(format!("{connection} {query}"))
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
