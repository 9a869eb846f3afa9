//! The payload of the job of a `message` step. Its executor belongs to the node, which knows the channels.

use crate::description::types::{self, one_or_more};
use crate::record;
use crate::written::syntax::custom;
use crate::written::{Input, Parsed, Record, Templated};
use relais_protocol::json_text::Json;
use serde::{Deserialize, Serialize};

const CHANNELS_MAX: usize = 10;
const PATTERNS_MAX: usize = 100;
const TEXT_BYTES_MAX: usize = 100 << 10;
const SUBJECT_BYTES_MAX: usize = 900;

record! {
    /// A message, as it is written.
    pub struct MessageFields {
        /// The channels to send to.
        to: Templated<Vec<String>> = custom(one_or_more(), channels).required(),
        /// The message, as plain text.
        text: Templated<String> = custom(types::text(), text).required(),
        /// The subject line.
        subject: Templated<String> = custom(types::text(), subject),
        /// Artifacts to attach, as paths or patterns. Only email supports attachments.
        attach: Templated<Vec<String>> = custom(one_or_more(), attachments).or(Vec::new()),
    }
}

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

/// Reads a list of names, or a single one.
fn names(input: &Input) -> Option<Vec<String>> {
    match input.json().is_list() {
        true => input.items().map(|name| name.text().ok()).collect(),
        false => input.text().ok().map(|name| vec![name]),
    }
}

fn channels(input: &Input) -> Parsed<Vec<String>> {
    let channels = names(input).filter(|to| (1..=CHANNELS_MAX).contains(&to.len()));
    channels.ok_or_else(|| input.invalid(format!("must list 1 to {CHANNELS_MAX} channels, such as [finance]")))
}

fn attachments(input: &Input) -> Parsed<Vec<String>> {
    let patterns = names(input).filter(|patterns| patterns.len() <= PATTERNS_MAX);
    patterns.ok_or_else(|| input.invalid(format!("must be a list of up to {PATTERNS_MAX} artifacts")))
}

fn text(input: &Input) -> Parsed<String> {
    match input.text().ok().filter(|text| !text.trim().is_empty()) {
        Some(text) if text.len() > TEXT_BYTES_MAX => {
            Err(input.invalid("is longer than 100 KiB; attach a file instead"))
        }
        Some(text) => Ok(text),
        None => Err(input.invalid("must be a non-empty string containing the message")),
    }
}

fn subject(input: &Input) -> Parsed<String> {
    let subject = input.text().ok().filter(|subject| subject.len() <= SUBJECT_BYTES_MAX);
    subject.ok_or_else(|| input.invalid(format!("must be a string of up to {SUBJECT_BYTES_MAX} bytes")))
}

impl MessagePayload {
    /// Reads the JSON text of a payload.
    ///
    /// # Errors
    /// Returns the first error.
    pub fn parse_text(text: &str) -> Parsed<Self> {
        Self::parse(Json::parse(text).unwrap_or_default())
    }

    pub(crate) fn parse(payload: Json) -> Parsed<Self> {
        let fields = MessageFields::at(Input::under("/payload", payload));
        let known = MessageFields::names();
        if let Some(unknown) = fields.unknown_member(&known) {
            return Err(unknown.invalid(format!("is not a message field; the valid fields are {}", known.join(", "))));
        }

        // The readers of the required fields also say what is missing.
        let (to, attach) = (channels(&fields.to)?, fields.attach.get()?);
        Ok(Self { to, attach, text: text(&fields.text)?, subject: fields.subject.optional()? })
    }
}
