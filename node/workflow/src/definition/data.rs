//! What is special about the steps that work with data: `copy`, `sql`, and those that keep files.

use crate::template::{OPEN, Place};
use relais_copy_spec::{KeepPattern, Payload};
use relais_protocol::kept::KeepIn;
use relais_protocol::spec::{COPY, SQL};
use relais_spec::job::{ValidSpec, sql};
use relais_spec::json::Json;
use relais_spec::{Cause, SpecError};

/// Returns whether an end of a copy is among the files of the run: it has a relative path, and no connection.
fn is_kept(end: &Json) -> bool {
    end.given("connection").is_none() && end.get("path").as_str().is_some_and(|path| !path.starts_with('/'))
}

/// Returns whether a step is a copy whose files later steps get.
pub(crate) fn delivers(step: &Json) -> bool {
    is_kept(&step.get(COPY).get("to"))
}

/// Returns whether a step is a copy of files that earlier steps have kept.
pub(crate) fn reads_kept_files(step: &Json) -> bool {
    is_kept(&step.get(COPY).get("from"))
}

/// Returns the payload for the field `copy`. Outside of a workflow, a relative path stays a mistake.
pub(crate) fn copy_payload(written: &Json) -> Json {
    let kept_ends = ["from", "to"].into_iter().filter(|end| is_kept(&written.get(end)));
    kept_ends.fold(written.clone(), |payload, end| payload.with(end, written.get(end).with("kept", true.into())))
}

/// Returns the kind of a place in a job, if it is meant for values.
pub(crate) fn place(kind: &str, path: &[&str]) -> Option<Place> {
    match (kind, path) {
        (SQL, ["payload", "params" | "expect", _, ..]) | (COPY, ["payload", "from", "params", _, ..]) => {
            Some(Place::Json)
        }
        (COPY, ["payload", "from", "modified", "since" | "until"] | ["payload", "from", "since", "after"]) => {
            Some(Place::Text)
        }
        _ => None,
    }
}

/// Gives the expressions in the window of a copy values that pass its checks.
pub(crate) fn sample_payload(kind: &str, written: &Json, mut sample: Json) -> Json {
    for (end, time) in [("since", "1970-01-02T00:00:00Z"), ("until", "2999-01-01T00:00:00Z")] {
        if kind == COPY && written.get("from").get("modified").get(end).text().contains(OPEN) {
            let from = sample.get("from");
            sample = sample.with("from", from.with("modified", from.get("modified").with(end, time.into())));
        }
    }
    sample
}

/// Completes the checks of a step's job.
pub(crate) fn complete(kind: &str, has_list: bool, valid: &mut ValidSpec) -> Result<(), SpecError> {
    if kind == SQL {
        let checked = sql::adopt(&mut valid.spec)?.check_query();
        return checked.map_err(|wrong| SpecError::field(Cause::Invalid, "/payload/query", wrong.detail));
    }

    if kind == COPY
        && valid.array.is_some()
        && !has_list
        && let Ok(Payload::Copy(copy)) = Payload::parse(&valid.spec.payload)
        && copy.is_incremental()
    {
        let why =
            "only a single job can continue where the last run has ended; remove `shards`, `array` or `placement`";
        return Err(SpecError::field(Cause::Invalid, "/payload", why));
    }
    Ok(())
}

/// Returns what is wrong with a pattern in `keep`.
pub(crate) fn pattern_error(path: &str) -> Option<&'static str> {
    (path.contains('*') && !KeepPattern::new(path).is_pattern())
        .then_some("is not a pattern; write it like out/*.csv or **/*.csv")
}

/// Reads the field `keep_in`.
pub(crate) fn keep_in(written: &Json) -> Result<Option<KeepIn>, String> {
    if written.is_null() {
        return Ok(None);
    }
    if let Some(text) = written.as_str() {
        return KeepIn::parse(&text).map(Some);
    }
    if written.members().any(|(name, value)| !["connection", "path"].contains(&&*name) || !value.is_string()) {
        return Err("can have only `connection` and `path`, each a text".to_owned());
    }

    let parts = ["connection", "path"].map(|name| written.get(name).as_str().unwrap_or_default().into_owned());
    KeepIn::parse(&parts.join(":")).map(Some)
}
