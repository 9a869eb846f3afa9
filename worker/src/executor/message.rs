//! The payload of the job of a `message` step. Its executor belongs to the node, which knows the channels.

use super::payload::PayloadError;
use serde::{Deserialize, Serialize};
use serde_json::Value;

const FIELDS: [&str; 4] = ["to", "text", "subject", "attach"];
const CHANNELS_MAX: usize = 10;
const PATTERNS_MAX: usize = 100;
const TEXT_BYTES_MAX: usize = 100 << 10;
const SUBJECT_BYTES_MAX: usize = 900;

/// A message for some channels.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MessagePayload {
    /// The names of the channels.
    pub to: Vec<String>,
    /// Plain text.
    pub text: String,
    /// The headline.
    pub subject: Option<String>,
    /// Patterns for the files of the job that a mail carries.
    pub attach: Vec<String>,
}

fn wrong(field: &str, message: impl Into<String>) -> PayloadError {
    PayloadError {
        pointer: format!("/payload/{}", field.replace('~', "~0").replace('/', "~1")),
        message: message.into(),
    }
}

/// Reads a list of names, or a single one.
fn names(value: &Value) -> Option<Vec<String>> {
    match value {
        Value::Null => Some(Vec::new()),
        Value::String(name) => Some(vec![name.clone()]),
        other => other.as_array()?.iter().map(|name| name.as_str().map(str::to_owned)).collect(),
    }
}

impl MessagePayload {
    /// Reads the JSON text of a payload.
    ///
    /// # Errors
    /// Returns the first error.
    pub fn parse_text(text: &str) -> Result<Self, PayloadError> {
        Self::parse(&serde_json::from_str(text).unwrap_or_default())
    }

    pub(super) fn parse(payload: &Value) -> Result<Self, PayloadError> {
        let mut given = payload.as_object().into_iter().flat_map(|fields| fields.keys());
        if let Some(field) = given.find(|field| !FIELDS.contains(&field.as_str())) {
            return Err(wrong(field, format!("is not a message field; the valid fields are {}", FIELDS.join(", "))));
        }

        let to = names(&payload["to"]).filter(|to| (1..=CHANNELS_MAX).contains(&to.len()));
        let to = to.ok_or_else(|| wrong("to", format!("must list 1 to {CHANNELS_MAX} channels, such as [finance]")))?;
        let attach = names(&payload["attach"]).filter(|patterns| patterns.len() <= PATTERNS_MAX);
        let attach =
            attach.ok_or_else(|| wrong("attach", format!("must be a list of up to {PATTERNS_MAX} artifacts")))?;

        let text = payload["text"].as_str().filter(|text| !text.trim().is_empty());
        let text = text.ok_or_else(|| wrong("text", "must be a non-empty string containing the message"))?;
        if text.len() > TEXT_BYTES_MAX {
            return Err(wrong("text", "is longer than 100 KiB; attach a file instead"));
        }
        let subject = match &payload["subject"] {
            Value::Null => None,
            Value::String(subject) if subject.len() <= SUBJECT_BYTES_MAX => Some(subject.clone()),
            _ => return Err(wrong("subject", format!("must be a string of up to {SUBJECT_BYTES_MAX} bytes"))),
        };
        Ok(Self { to, text: text.to_owned(), subject, attach })
    }
}
