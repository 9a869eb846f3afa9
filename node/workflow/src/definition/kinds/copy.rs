//! A step with `copy`. Unlike a plain copy, it can read and write the files that the steps of its run pass on.

use super::Kind;
use crate::definition::copy_step::{CommitPoint, CopyStep};
use crate::definition::job::{Expressions, Work};
use crate::expression::template::Place;
use relais_formats::kind::payload_field;
use relais_formats::{Commit, CopyFields, Input, Moment, PayloadFields};
use relais_protocol::feature::Feature;
use relais_protocol::jobs::kind::JobKind;
use relais_spec::description::Field;
use relais_spec::json::Json;

pub(super) struct Copy;

impl Kind for Copy {
    fn field(&self) -> Field {
        Field::new("copy", payload_field(JobKind::Copy).value, "Copies files or rows.")
    }

    fn work(&self) -> Work {
        Work::Worker(JobKind::Copy)
    }

    fn expressions(&self, path: &[&str]) -> Expressions {
        match path {
            ["from" | "to", "connection"] => Expressions::Listed(Place::Text),
            ["from" | "to", "table"] => Expressions::Free(Place::Table),
            ["from", "since" | "split", "column"] | ["to", "upsert", _] => Expressions::Free(Place::Text),
            ["to", "upsert"] => Expressions::Free(Place::Json),
            ["from" | "to", "url"] => Expressions::Free(Place::Url),
            ["from" | "to", "path"] => Expressions::Free(Place::Path),
            ["from", "include" | "exclude", _] => Expressions::Free(Place::Pattern),
            ["from", "modified", "since" | "until"] | ["from", "since", "after"] => Expressions::Free(Place::Text),
            ["cursor", "name"] => Expressions::Free(Place::Text),
            ["to", "add_columns", _] => Expressions::Free(Place::Text),
            ["from", "params", _, ..] => Expressions::Free(Place::Json),
            ["from", "query"] => Expressions::Free(Place::Sql),
            _ => Expressions::NONE,
        }
    }

    fn pointer(&self, _: &str) -> Option<String> {
        None
    }
}

pub(crate) fn payload(copy: &CopyStep, rules: u16) -> Json {
    let CopyFields { from, to, cursor, .. } = &copy.fields;
    let mut payload = copy.fields.json().clone();

    // Outside of a workflow, a relative path stays a mistake.
    for (fields, _) in
        [(&from.end, &copy.source), (&to.end, &copy.target)].into_iter().filter(|(_, end)| end.is_artifact)
    {
        payload = fields.kept.replaced_in(&payload, true.into());
    }
    // The job only needs to know that its cursor moves later. The driver decides when.
    if let CommitPoint::After(_) = CommitPoint::read(&cursor.commit) {
        payload = cursor.commit.replaced_in(&payload, Commit::Run.as_str().into());
    } else if copy.commit() == Some(&CommitPoint::Consumers) && Feature::SafeSteps.is_in(rules) {
        let name = cursor.name.given_json().map(|name| ("name", name));
        payload = payload.with("cursor", Json::map(name.into_iter().chain([("commit", Commit::Run.as_str().into())])));
    }
    payload
}

/// Gives the expressions in a window and in the key of an upsert values that pass the checks.
pub(crate) fn with_sample_values(copy: Option<&CopyStep>, written: Json, mut sample: Json) -> Json {
    let since =
        if copy.is_some_and(|copy| !copy.may_be_full()) { Moment::LAST_SUCCESS } else { "1970-01-02T00:00:00Z" };
    let written = PayloadFields::of(written);

    let mut samples: Vec<(&Input, Json)> = Vec::new();
    if let Some(window) = written.window() {
        samples.extend([(&*window.since, since.into()), (&*window.until, "2999-01-01T00:00:00Z".into())]);
    }
    samples.extend(copy.map(|copy| (&*copy.fields.to.upsert, Json::list(["id".into()]))));
    for (field, value) in samples.into_iter().filter(|(field, _)| field.has_expression()) {
        sample = field.replaced_in(&sample, value);
    }
    sample
}
