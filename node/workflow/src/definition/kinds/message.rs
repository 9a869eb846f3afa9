//! A step with `message`: a text for channels, in a mail also with kept files.

use super::Kind;
use crate::definition::job::{Draft, Expressions, Work, merged};
use crate::expression::template::Place;
use relais_formats::MessageFields;
use relais_formats::kind::payload_field;
use relais_protocol::jobs::kind::JobKind;
use relais_spec::description::Field;
use relais_spec::json::Json;
use serde_json::json;

/// So often a message is tried unless its step has `retry`.
const ATTEMPTS: u16 = 6;

pub(super) struct Message;

impl Kind for Message {
    fn field(&self) -> Field {
        Field::new("message", payload_field(JobKind::Message).value, "Sends a message to channels.")
    }

    fn work(&self) -> Work {
        Work::Worker(JobKind::Message)
    }

    fn expressions(&self, path: &[&str]) -> Expressions {
        match path {
            ["to"] => Expressions::Listed(Place::Json),
            ["to", ..] => Expressions::Listed(Place::Text),
            ["text" | "subject"] => Expressions::Free(Place::Text),
            ["attach", _] => Expressions::Free(Place::PathPattern),
            _ => Expressions::NONE,
        }
    }

    fn pointer(&self, _: &str) -> Option<String> {
        None
    }
}

pub(crate) fn payload(message: &MessageFields, job: &mut Draft<'_>) -> Json {
    let usual = Json::of(&json!({"max_attempts": ATTEMPTS, "jitter": "none"}));
    job.fields.entry("retry").and_modify(|own| *own = merged(&usual, own)).or_insert(usual);

    // A single file to attach needs no list.
    let attach = message.attach.json().clone();
    if attach.is_string() {
        message.attach.replaced_in(message.json(), Json::list([attach]))
    } else {
        message.json().clone()
    }
}
