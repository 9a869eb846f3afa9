//! Warnings about valid specs, as far as their text shows a likely mistake. The API adds those that depend
//! on the time and on the cluster.

use crate::FieldError;
use crate::job::raw::{RawRequires, RawRetry, RawSpec};
use crate::warning::Warning;
use relais_formats::Payload;
use relais_formats::{Record, RequestFields};
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::size::parse_bytes;
use relais_protocol::time::{duration_text, is_plain_number};

/// Less memory than this is reserved only by mistake.
const MEMORY_BYTES_MIN: u64 = 1 << 20;

const LOOKBACK: &str = "/payload/from/since/lookback";

/// The warnings about a spec. Most specs have none of the fields that can cause one.
pub(super) fn of(raw: &RawSpec<'_>) -> Vec<Warning> {
    let retry = raw.retry.as_ref().and_then(|retry| never_retried(&retry.0));
    let memory = raw.requires.as_ref().and_then(|requires| tiny_memory(&requires.0));
    let times = [("/timeout", &raw.timeout), ("/delay", &raw.delay)];
    let times = times.into_iter().filter_map(|(pointer, text)| in_milliseconds(pointer, text.as_ref()?));
    retry.into_iter().chain(memory).chain(times).chain(secret_in_body(raw)).chain(rows_twice(raw)).collect()
}

fn rows_twice(raw: &RawSpec<'_>) -> Option<Warning> {
    if raw.kind()? != JobKind::Copy {
        return None;
    }
    let Payload::Copy(copy) = Payload::parse(raw.payload?.get()).ok()? else { return None };
    if !copy.has_lookback() || copy.delivers() {
        return None;
    }

    let detail = "causes some rows to be read again, so the exported files will contain duplicates; any program that reads \
        those files must deduplicate the rows";
    copy.load().is_none().then(|| Warning::new(LOOKBACK, detail))
}

/// Returns the error of a copy outside a workflow that would append the same rows in each run.
#[must_use]
pub fn doubled_rows(spec: &JobSpec) -> Option<FieldError> {
    if spec.kind() != JobKind::Copy {
        return None;
    }
    let Payload::Copy(copy) = Payload::parse(&spec.payload).ok()? else { return None };
    let detail = "causes some rows to be read again, which would create duplicates in the table; add `upsert` with the \
        table's key columns";
    let is_doubled = copy.has_lookback() && copy.load().is_some_and(|load| load.upsert.is_empty());
    is_doubled.then(|| FieldError { pointer: LOOKBACK.to_owned(), detail: detail.to_owned() })
}

/// An application may forward its users' JSON, and some APIs have a field `secret` of their own. So a single job only gets a
/// warning.
fn secret_in_body(raw: &RawSpec<'_>) -> Option<Warning> {
    if raw.kind()? != JobKind::Http {
        return None;
    }
    let body = RequestFields::of_text(raw.payload?.get()).body;
    let FieldError { pointer, detail } = super::unexpanded::secret_in_body(body.given_json()?)?;
    Some(Warning { pointer, detail })
}

/// JavaScript counts in milliseconds.
fn in_milliseconds(pointer: &str, text: &str) -> Option<Warning> {
    // A smaller number of whole minutes, like 3000, is as likely to be meant.
    let is_suspect = |number: &u64| number.is_multiple_of(1_000) && (*number >= 10_000 || !number.is_multiple_of(60));
    let seconds: u64 = text.trim().parse().ok().filter(is_suspect)?;
    let (own, meant) = (duration_text(seconds.saturating_mul(1_000)), seconds / 1_000);
    let detail = format!("means {own}, because a plain number is in seconds; did you mean {meant}s?");
    Some(Warning::new(pointer, detail))
}

fn never_retried(retry: &RawRetry<'_>) -> Option<Warning> {
    let plans_retries = retry.initial_interval.is_some()
        || retry.backoff_coefficient.is_some()
        || retry.maximum_interval.is_some()
        || retry.jitter.is_some()
        || retry.non_retryable.is_some();
    let detail = "is missing, so the job won't be retried if it fails; set this field to 2 or more";
    (plans_retries && retry.max_attempts.is_none()).then(|| Warning::new("/retry/max_attempts", detail))
}

fn tiny_memory(requires: &RawRequires<'_>) -> Option<Warning> {
    let text = requires.memory.as_ref()?.trim();
    let bytes = parse_bytes(text).ok().filter(|bytes| is_plain_number(text) && *bytes < MEMORY_BYTES_MIN)?;
    Some(Warning::new("/requires/memory", format!("means {bytes} bytes; did you mean {bytes}MiB?")))
}
