//! The sentences that releases up to 0.9.0 store in place of codes.
//!
//! Their journal entries are still replayed, so nothing here may change.

use super::{Code, Reason, why};
use crate::feature::Feature;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// By the name of a code: the sentence of rules 9, followed by the earlier sentence if that differs.
static SENTENCES: LazyLock<BTreeMap<&str, Vec<&str>>> = LazyLock::new(|| {
    let rows = include_str!("released.tsv").lines().filter_map(|line| line.split_once('\t'));
    rows.map(|(code, sentences)| (code, sentences.split('\t').collect())).collect()
});

/// Returns the sentence that these rules store for a code.
pub(super) fn sentence(code: Code, rules: u16) -> &'static str {
    match SENTENCES.get(code.as_str()).map(Vec::as_slice) {
        Some([_, earlier]) if !Feature::RewordedReasons.is_in(rules) => earlier,
        Some([sentence, ..]) => sentence,
        // A newer code can't occur in an old entry's effects, but a proposer may still put it into a record as text.
        _ => code.sentence(),
    }
}

/// Translates the sentences that a decision or a client depends on. All others remain text.
pub(super) fn translate(text: &str) -> Option<Reason> {
    let after = |starts: &[&str]| starts.iter().find_map(|start| text.strip_prefix(start));

    let reason = if after(&["the run exceeded its `timeout`", "its timeout has passed"]).is_some() {
        why::run_timed_out()
    } else if after(&["its run has timed out"]).is_some() {
        why::stopped_by_run_timeout()
    } else if let Some(rest) = after(&["its group was aborted", "its group was given up"]) {
        why::group_aborted(rest.strip_prefix(": "))
    } else if let Some(rest) = after(&["outcome unknown"]) {
        why::outcome_unknown(rest.trim_start_matches(": "))
    } else if let Some(job) = after(&["its retry is the job "]) {
        why::handed_over(job)
    } else if let Some(jobs) = after(&["check whether these jobs did their work twice: "]) {
        why::duplicate_jobs(jobs)
    } else if let Some((step, rest)) = after(&["step `"]).and_then(|rest| rest.split_once("` failed")) {
        let (place, error) = rest.split_once(": ")?;
        why::step_failed(step, place.strip_prefix(" on node "), error, None::<usize>)
    } else if SENTENCES[Code::CompanionFailing.as_str()].contains(&text) {
        why::companion_failing()
    } else {
        return None;
    };
    Some(reason)
}

/// Translates a worker's message, which has the form `TYPE: MESSAGE` if the worker named a type.
pub(super) fn translate_report(text: &str) -> Reason {
    match text.split_once(": ").filter(|(class, _)| !class.contains(char::is_whitespace)) {
        Some((class, message)) => why::worker_failed(class, message),
        None => why::worker_failed(None::<&str>, text),
    }
}

/// Returns what `non_retryable` compares with an error type in a worker's message.
pub(super) fn error_class(message: &str) -> Option<&str> {
    message.split(": ").next()
}
