//! A step with `copy`. Unlike a plain copy, it can read and write the files that the steps of its run pass on.

use super::Kind;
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
        let kept_ends = ["from", "to"].into_iter().filter(|end| is_kept(&job.work.get(end)));
        kept_ends.fold(job.work.clone(), |payload, end| payload.with(end, job.work.get(end).with("kept", true.into())))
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

/// Returns whether a source or a target is among the files of the run: it has a relative path, and no connection.
fn is_kept(end: &Json) -> bool {
    end.given("connection").is_none() && end.get("path").as_str().is_some_and(|path| !path.starts_with('/'))
}

/// Returns whether later steps get the files of a copy.
pub(crate) fn delivers(copy: &Json) -> bool {
    is_kept(&copy.get("to"))
}

pub(super) fn reads_kept_files(copy: &Json) -> bool {
    is_kept(&copy.get("from"))
}

/// Returns the fields that say what a copy takes and where it puts that. A cursor without a name belongs to these.
pub(crate) fn written_ends(copy: &Json) -> Json {
    let [from, to] = ["from", "to"].map(|end| copy.get(end));
    let of_source = ["connection", "path", "url", "table", "query", "params"].map(|field| from.get(field));
    let of_since = ["column", "after"].map(|field| from.get("since").get(field));
    let of_target = ["connection", "path", "table"].map(|field| to.get(field));

    let mut fields = [&of_source[..], &of_since, &of_target].concat();
    if copy.get("layout") == "merge".into() {
        fields.extend(["include", "exclude", "modified"].map(|field| from.get(field)));
    }
    Json::list(fields)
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
