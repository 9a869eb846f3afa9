//! The kinds of jobs that every worker runs. The payloads of other kinds mean something only to their own workers.

use super::message::MessagePayload;
use super::payload::{ExecPayload, HttpPayload, NoopPayload, PayloadError};
use super::{Clock, Exec, Executor, Http, Noop};
use relais_protocol::redaction::without_passwords;
use relais_protocol::spec::{COPY, MESSAGE};
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;

/// All built-in kinds.
pub const BUILT_IN: [&dyn Kind; 5] = [&ExecKind, &HttpKind, &NoopKind, &CopyKind, &MessageKind];

/// A kind of job.
pub trait Kind: Sync {
    /// Returns the value of `kind` in its jobs.
    fn name(&self) -> &'static str;

    /// Checks a payload at the submit. `text` is as the client has sent it; `value` has texts in place of secrets.
    ///
    /// # Errors
    /// Returns the first error.
    fn check(&self, value: Value, text: &str) -> Result<(), PayloadError>;

    /// Says what a job with this payload does, without private values. Searches look at this text.
    fn describe(&self, payload: &str) -> String;

    /// Returns what runs its attempts, unless `tools` lack a part for that.
    fn executor(&self, tools: &Tools) -> Option<Arc<dyn Executor>>;

    /// Returns whether an attempt is a process. Only those have limits, a grace period, progress and checkpoints.
    fn is_process(&self) -> bool {
        false
    }
}

/// The parts of a node that executors are made of.
pub struct Tools {
    /// The wall clock.
    pub clock: Clock,
    /// Runs processes.
    pub exec: Arc<Exec>,
    /// Runs the engine of copies, and connects it with the cluster.
    pub copy: Option<Arc<dyn Executor>>,
}

/// Returns the built-in kind with this name.
#[must_use]
pub fn named(name: &str) -> Option<&'static dyn Kind> {
    BUILT_IN.into_iter().find(|kind| kind.name() == name)
}

/// Returns whether this is a built-in kind whose attempts are processes.
#[must_use]
pub fn is_process(name: &str) -> bool {
    named(name).is_some_and(Kind::is_process)
}

/// Returns [`Kind::describe`] for a built-in kind, and an empty text for any other.
#[must_use]
pub fn describe(name: &str, payload: &str) -> String {
    if name == relais_protocol::spec::SQL {
        #[derive(Deserialize)]
        struct Described {
            connection: String,
            query: String,
        }
        return serde_json::from_str(payload)
            .map(|Described { connection, query }| format!("{connection} {query}"))
            .unwrap_or_default();
    }
    named(name).map(|kind| kind.describe(payload)).unwrap_or_default()
}

struct ExecKind;

impl Kind for ExecKind {
    fn name(&self) -> &'static str {
        "exec"
    }

    fn check(&self, value: Value, _: &str) -> Result<(), PayloadError> {
        ExecPayload::parse(&value).map(drop)
    }

    fn describe(&self, payload: &str) -> String {
        #[derive(Deserialize)]
        struct Described {
            command: Option<Vec<String>>,
            image: Option<String>,
        }
        let words = serde_json::from_str(payload).map(|Described { command, image }| match command {
            Some(words) if !words.is_empty() => words.join(" "),
            _ => image.unwrap_or_default(),
        });
        without_passwords(&words.unwrap_or_default()).into_owned()
    }

    fn executor(&self, tools: &Tools) -> Option<Arc<dyn Executor>> {
        Some(tools.exec.clone())
    }

    fn is_process(&self) -> bool {
        true
    }
}

struct HttpKind;

impl Kind for HttpKind {
    fn name(&self) -> &'static str {
        "http"
    }

    fn check(&self, value: Value, _: &str) -> Result<(), PayloadError> {
        HttpPayload::parse(&value).map(drop)
    }

    fn describe(&self, payload: &str) -> String {
        #[derive(Deserialize)]
        struct Described {
            url: String,
        }
        serde_json::from_str(payload).map(|Described { url }| without_passwords(&url).into_owned()).unwrap_or_default()
    }

    fn executor(&self, tools: &Tools) -> Option<Arc<dyn Executor>> {
        Some(Arc::new(Http::new(tools.clock.clone())))
    }
}

struct NoopKind;

impl Kind for NoopKind {
    fn name(&self) -> &'static str {
        "noop"
    }

    fn check(&self, value: Value, _: &str) -> Result<(), PayloadError> {
        NoopPayload::parse(&value).map(drop)
    }

    fn describe(&self, _: &str) -> String {
        String::new()
    }

    fn executor(&self, tools: &Tools) -> Option<Arc<dyn Executor>> {
        Some(Arc::new(Noop::new(tools.clock.clone())))
    }
}

struct CopyKind;

impl Kind for CopyKind {
    fn name(&self) -> &'static str {
        COPY
    }

    fn check(&self, value: Value, text: &str) -> Result<(), PayloadError> {
        // It can take a hundred times the memory of its text, which is parsed once more.
        drop(value);
        let parsed = relais_copy_spec::Payload::parse(text);
        parsed
            .map(drop)
            .map_err(|wrong| PayloadError { pointer: format!("/payload{}", wrong.pointer), message: wrong.detail })
    }

    fn describe(&self, payload: &str) -> String {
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
        let text =
            |end: End| [end.connection, end.path.or(end.table)].into_iter().flatten().collect::<Vec<_>>().join(":");
        serde_json::from_str(payload)
            .map(|Described { from, to }| format!("{} {}", text(from), text(to)))
            .unwrap_or_default()
    }

    fn executor(&self, tools: &Tools) -> Option<Arc<dyn Executor>> {
        tools.copy.clone()
    }

    fn is_process(&self) -> bool {
        true
    }
}

struct MessageKind;

impl Kind for MessageKind {
    fn name(&self) -> &'static str {
        MESSAGE
    }

    fn check(&self, value: Value, _: &str) -> Result<(), PayloadError> {
        MessagePayload::parse(&value).map(drop)
    }

    fn describe(&self, payload: &str) -> String {
        MessagePayload::parse_text(payload).map(|message| message.to.join(" ")).unwrap_or_default()
    }

    /// The node adds it, because it knows the channels.
    fn executor(&self, _: &Tools) -> Option<Arc<dyn Executor>> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ledger_knows_the_same_kinds() {
        assert_eq!(BUILT_IN.map(Kind::name), relais_protocol::spec::BUILT_IN_KINDS);
    }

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
            assert_eq!(describe(kind, payload), expected);
        }
    }
}
