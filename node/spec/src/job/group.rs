//! Specs that create more than one job: `array`, `placement: every`, the `shards` of a copy, and `on_complete`.

use crate::description::Context;
use crate::description::job::check_context;
use crate::fields::{FieldErrors, bounded, push};
use crate::job::raw::{RawArray, RawSpec};
use crate::job::{ValidSpec, check_raw, read_raw};
use relais_formats::Payload;
use relais_formats::check_array_input;
use relais_protocol::fields::field;
use relais_protocol::jobs::group::{ARRAY_PAYLOAD_BYTES_MAX, GroupSize, INPUTS_BYTES_MAX, MEMBERS_MAX};
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::spec::JobSpec;
use serde::Serialize;

/// The highest index of a first member.
const FIRST_MAX: i64 = 1_000_000_000;

/// The group that a spec creates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Array {
    /// The number of jobs.
    pub size: GroupSize,
    /// The index of the first job.
    pub first: u32,
    /// The group is cancelled after more failures than this.
    pub max_failures: Option<u32>,
}

impl Array {
    /// Returns the JSON pointer of the field that makes a group of this spec.
    pub fn pointer(&self, spec: &JobSpec) -> &'static str {
        match self.size {
            GroupSize::EveryNode => "/placement",
            _ if shards(spec.kind(), &spec.payload).is_some() => "/payload/shards",
            _ => "/array",
        }
    }
}

/// The group that the spec creates, if any. Fields that a group can't have are errors. `payload` is `None` if it
/// is invalid.
pub(super) fn read(raw: &RawSpec<'_>, payload: Option<&str>, errors: &mut FieldErrors) -> Option<Array> {
    let every = raw.placement.as_ref().is_some_and(|placement| matches!(&*placement.0, "every" | "every_or_fail"));
    let shards = payload.and_then(|payload| shards(raw.kind()?, payload));
    if shards.is_some() && (every || raw.array.is_some()) {
        push(
            errors,
            "/payload/shards",
            "already creates an array; either remove `shards`, or remove `array` and `placement: every`",
        );
    }
    let array = match (&raw.array, every) {
        (Some(_), true) => {
            push(
                errors,
                "/placement",
                "`every` already creates one job per node; remove either `placement` or `array`",
            );
            return None;
        }
        (Some(array), false) => array_of(&array.0, raw.kind().unwrap_or(JobKind::Custom), errors)?,
        (None, true) => Array { size: GroupSize::EveryNode, first: 0, max_failures: None },
        (None, false) => Array { size: GroupSize::Count(shards?), first: 0, max_failures: None },
    };
    if raw.unique.is_some() {
        let detail = "is only valid for a single job. To submit a group only once, use an Idempotency-Key";
        push(errors, "/unique", detail);
    }
    if raw.debounce.is_some() {
        push(errors, "/debounce", "is only valid for a single job; remove it");
    }
    if raw.notify.is_some() {
        push(errors, "/notify", "is not supported for the individual jobs in a group; move it to `on_complete`");
    }
    if raw.payload.is_some_and(|payload| payload.get().len() > ARRAY_PAYLOAD_BYTES_MAX) {
        push(
            errors,
            "/payload",
            "is limited to 64 KiB in a group, because every job gets a copy; put the data in a file instead",
        );
    }
    Some(array)
}

/// Returns the number of shards, if the job is a copy with several.
fn shards(kind: JobKind, payload: &str) -> Option<u32> {
    match (kind == JobKind::Copy).then(|| Payload::parse(payload))? {
        Ok(Payload::Copy(copy)) if copy.shards() > 1 => Some(copy.shards()),
        _ => None,
    }
}

fn array_of(raw: &RawArray<'_>, kind: JobKind, errors: &mut FieldErrors) -> Option<Array> {
    let maximum = i64::from(MEMBERS_MAX);
    let max_failures =
        raw.max_failures.map(|most_failed| bounded(Some(most_failed), "/array/max_failures", 0, maximum, 0, errors));
    let first = bounded(raw.first, "/array/first", 0, FIRST_MAX, 0, errors) as u32;
    let size = match (raw.count, &raw.inputs) {
        (Some(_), None) => GroupSize::Count(bounded(raw.count, "/array/count", 1, maximum, 1, errors) as u32),
        (None, Some(inputs)) => {
            let texts: Vec<&str> = inputs.iter().map(|input| input.get()).collect();
            for (index, input) in texts.iter().enumerate() {
                if let Err(wrong) = check_array_input(kind, input) {
                    push(errors, &format!("/array/inputs/{index}"), &wrong);
                }
            }
            GroupSize::Inputs(lines(&texts, errors)?)
        }
        _ => {
            push(errors, "/array", "must have either `count` or `inputs`");
            return None;
        }
    };
    Some(Array { size, first, max_failures: max_failures.map(|maximum| maximum as u32) })
}

/// Joins the inputs, one JSON text per line. Line breaks within a JSON text are only whitespace and become spaces.
fn lines(inputs: &[&str], errors: &mut FieldErrors) -> Option<String> {
    if inputs.is_empty() {
        push(errors, "/array/inputs", "is empty; add one input for each job");
        return None;
    }
    if inputs.len() > MEMBERS_MAX as usize {
        push(errors, "/array/inputs", "has more than 1000000 items; submit several groups");
        return None;
    }
    if inputs.iter().map(|input| input.len() + 1).sum::<usize>() > INPUTS_BYTES_MAX {
        push(errors, "/array/inputs", "exceeds 2 MiB in total; store the data in files and use their names as inputs");
        return None;
    }
    Some(inputs.iter().map(|input| input.replace(['\n', '\r'], " ")).collect::<Vec<_>>().join("\n"))
}

/// Checks the follow-up job. It must not have fields that could prevent its submission.
pub(super) fn on_complete(raw: &RawSpec<'_>, errors: &mut FieldErrors) -> Option<ValidSpec> {
    let text = raw.on_complete?.get();
    let checked = read_raw(text.as_bytes()).and_then(|follows| {
        // These two are refused below. A further job stays unread, so the recursion ends here, however long the chain is.
        let only_on_failure = follows.only_on_failure == Some(true);
        let mut valid = check_raw(RawSpec { on_complete: None, array: None, only_on_failure: None, ..follows }, None)?;
        valid.spec.fields.extend(only_on_failure.then_some(field::OnlyOnFailure(())));
        Ok(valid)
    });
    let follows = checked.map_err(|error| errors.extend(error.errors_under("/on_complete"))).ok()?;

    check_context(text, Context::FollowUp, "/on_complete", errors);
    if let Some(array) = &follows.array {
        let pointer = format!("/on_complete{}", array.pointer(&follows.spec));
        push(errors, &pointer, "creates several jobs, but the follow-up must be a single job; remove this field");
    }
    Some(follows)
}
