//! The objects in responses of the API. They are generated from its description, `node/api/openapi.exact.json`.
//!
//! A missing field and `null` become the default value, and unknown fields are ignored. So the responses of nodes with another
//! version can be read, too.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;

include!(concat!(env!("OUT_DIR"), "/types.rs"));

fn null_as_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(input: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(input)?.unwrap_or_default())
}

fn is_terminal(state: &str) -> bool {
    ["succeeded", "failed", "cancelled", "expired"].contains(&state)
}

impl Explanation {
    /// Returns true if the job has ended.
    #[must_use]
    pub fn is_terminal(&self) -> bool {
        is_terminal(&self.state)
    }
}

impl Job {
    /// Returns true if the job has ended.
    #[must_use]
    pub fn is_terminal(&self) -> bool {
        is_terminal(&self.state)
    }

    /// Returns the name of the job, or else its command, or else its kind.
    #[must_use]
    pub fn title(&self) -> String {
        if let Some(name) = self.name.as_deref().filter(|name| !name.is_empty()) {
            return name.to_owned();
        }
        let command = self.payload.get("command").and_then(Value::as_array);
        let words: Vec<&str> = command.into_iter().flatten().filter_map(Value::as_str).collect();
        if words.is_empty() { self.kind.clone() } else { words.join(" ") }
    }
}

impl fmt::Display for JobError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // This message already begins with the type.
        if self.code.as_deref() == Some("cancelled") {
            return f.write_str(&self.message);
        }
        f.write_str(&self.r#type)?;
        if self.message.is_empty() { Ok(()) } else { write!(f, ": {}", self.message) }
    }
}

impl LogOutput {
    /// Returns the output, or `None` if its base64 is invalid.
    #[must_use]
    pub fn bytes(&self) -> Option<Vec<u8>> {
        match (&self.base64, &self.text) {
            (Some(coded), _) => STANDARD_NO_PAD.decode(coded.trim_end_matches('=')).ok(),
            (None, text) => Some(text.clone().unwrap_or_default().into_bytes()),
        }
    }
}

impl Problem {
    /// Parses a problem document. Of any other body, the beginning becomes the detail.
    #[must_use]
    pub fn parse(status: u16, body: &[u8]) -> Self {
        let other = |_| Self { detail: String::from_utf8_lossy(body).chars().take(200).collect(), ..Self::default() };
        Self { status: status.into(), ..serde_json::from_slice(body).unwrap_or_else(other) }
    }
}

/// Shows the cause, with all invalid fields.
impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let summary: Vec<&str> =
            [self.title.trim(), self.detail.trim()].into_iter().filter(|part| !part.is_empty()).collect();
        if summary.is_empty() {
            write!(f, "HTTP status {}", self.status)?
        } else {
            f.write_str(&summary.join(": "))?
        }
        // If there is only one error, the detail of the problem already has it.
        for error in self.errors.iter().filter(|error| !self.detail.contains(&error.detail)) {
            write!(f, "; {}: {}", error.pointer.trim_start_matches('#'), error.detail)?;
        }
        if self.candidates.is_empty() { Ok(()) } else { write!(f, "; it could be {}", self.candidates.join(" or ")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_is_text_or_base64() {
        let bytes = |json: &str| serde_json::from_str::<LogOutput>(json).unwrap().bytes();
        assert_eq!(bytes(r#"{"stream":"stdout","attempt":1,"offset":3,"text":"hé"}"#).unwrap(), "hé".as_bytes());
        assert_eq!(bytes(r#"{"base64":"/w=="}"#).unwrap(), [0xff]);
        assert_eq!(bytes(r#"{"base64":"/+8"}"#).unwrap(), [0xff, 0xef]);
        assert_eq!(bytes(r#"{"base64":"Zm9v!"}"#), None);
    }

    #[test]
    fn responses_of_other_versions_can_be_read() {
        let job: Job =
            serde_json::from_str(r#"{"state":"failed","labels":null,"later":1,"error":{"type":"exit"}}"#).unwrap();
        assert!(job.is_terminal() && job.labels.is_empty() && job.attempts.is_empty());
        assert_eq!(job.error.unwrap().to_string(), "exit");
    }
}
