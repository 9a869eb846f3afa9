//! A step with `http`: a request.

use super::Kind;
use crate::definition::job::{Expressions, Work};
use crate::expression::template::{Place, Text};
use relais_formats::kind::payload_field;
use relais_formats::{FORM, RequestFields};
use relais_protocol::jobs::kind::JobKind;
use relais_spec::description::Field;
use relais_spec::description::types::{either, text};

pub(super) struct Http;

impl Kind for Http {
    fn field(&self) -> Field {
        let request = either(vec![text(), payload_field(JobKind::Http).value]);
        Field::new("http", request, "Sends an HTTP request. A plain URL sends a GET request.")
    }

    fn work(&self) -> Work {
        Work::Worker(JobKind::Http)
    }

    fn expressions(&self, path: &[&str]) -> Expressions {
        match path {
            ["url"] => Expressions::Free(Place::Url),
            ["headers", name] if name.eq_ignore_ascii_case("host") => {
                Expressions::Refused("the `Host` header can't contain an expression")
            }
            ["headers", _] => Expressions::Free(Place::Text),
            ["headers" | "url", _, ..] => Expressions::IN_SECRET,
            ["body", ..] => Expressions::Free(Place::Json),
            _ => Expressions::NONE,
        }
    }

    fn pointer(&self, _: &str) -> Option<String> {
        None
    }
}

/// Returns how values must be escaped in a body that is text. One expression that is the whole body is the author's own document.
pub(crate) fn place_of_body(request: &RequestFields) -> Option<Place> {
    let body = request.body.as_str()?;
    if Text::parse(&body, Place::Json).is_ok_and(|text| text.keeps_type()) {
        return None;
    }

    let content_type = request.content_type().map(|header| header.as_written().to_lowercase()).unwrap_or_default();
    let is_xml = content_type.contains("xml") || content_type.is_empty() && body.trim_start().starts_with("<?xml");
    if content_type.contains(FORM) { Some(Place::Form) } else { is_xml.then_some(Place::Xml) }
}
