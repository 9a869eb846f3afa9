//! A step with `copy`. Unlike a plain copy, it can read and write the files that the steps of its run pass on.

use super::Kind;
use crate::definition::copy_step::{CommitPoint, End};
use crate::definition::job::{Draft, Expressions, Work};
use crate::expression::template::{OPEN, Place};
use relais_protocol::kind::JobKind;
use relais_spec::description::{Field, payload};
use relais_spec::json::Json;

pub(super) struct Copy;

impl Kind for Copy {
    fn field(&self) -> Field {
        Field::new("copy", payload::field(JobKind::Copy).value, "Copies files or rows.")
    }

    fn work(&self) -> Work {
        Work::Worker(JobKind::Copy)
    }

    fn payload(&self, job: &mut Draft<'_>) -> Json {
        // Outside of a workflow, a relative path stays a mistake.
        let kept_ends = ["from", "to"].into_iter().filter(|end| End::read(&job.work.get(end)).is_artifact);
        let payload = kept_ends
            .fold(job.work.clone(), |payload, end| payload.with(end, job.work.get(end).with("kept", true.into())));

        // The job only needs to know that its cursor moves later. The driver decides when.
        let cursor = payload.get("cursor");
        match CommitPoint::read(&cursor.get("commit")) {
            CommitPoint::After(_) => payload.with("cursor", cursor.with("commit", "run".into())),
            CommitPoint::Unset | CommitPoint::Step | CommitPoint::Run => payload,
        }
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
            ["from", "params", _, ..] => Expressions::Free(Place::Json),
            ["from", "query"] => Expressions::Free(Place::Sql),
            _ => Expressions::NONE,
        }
    }

    fn pointer(&self, _: &str) -> Option<String> {
        None
    }
}

/// Gives the expressions in a window and in the key of an upsert values that pass the checks. `source` has the window.
pub(crate) fn with_sample_values(source: &str, written: &Json, mut sample: Json) -> Json {
    for (end, time) in [("since", "1970-01-02T00:00:00Z"), ("until", "2999-01-01T00:00:00Z")] {
        if written.get(source).get("modified").get(end).text().contains(OPEN) {
            let from = sample.get(source);
            sample = sample.with(source, from.with("modified", from.get("modified").with(end, time.into())));
        }
    }
    if written.get("to").get("upsert").text().contains(OPEN) {
        sample = sample.with("to", sample.get("to").with("upsert", Json::list(["id".into()])));
    }
    sample
}
