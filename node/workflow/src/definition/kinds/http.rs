//! A step with `http`: a request.

use super::Kind;
use crate::definition::job::{Expressions, Work};
use crate::expression::template::Place;
use relais_formats::kind::payload_field;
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
