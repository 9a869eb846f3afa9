//! Finds the line of a job's output that explains its failure. The last line often doesn't, because programs buffer stdout and
//! flush it after their error message.

use regex::Regex;
use relais_core::ledger::Ledger;
use relais_protocol::alerts::alert::AlertEvent;
use relais_protocol::alerts::alert_state::AlertState;
use relais_protocol::jobs::inline_output::OutputPart;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::kind::JobKind;
use std::sync::LazyLock;

const LINE_CHARS_MAX: usize = 300;
/// Limits the search for the failed step of a run with very many items.
const STEPS_SEARCHED: usize = 200;

/// Matches a line that only adds to the one before it: a stack frame, the details of a database error, a list with its
/// heading, or a shell's trace.
static CONTINUATION: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"^(?:\s|[-+]+ |.*:$|LINE \d+:|DETAIL:|HINT:|CONTEXT:|Node\.js v|[\])}]+$)").expect("a valid pattern")
});

/// Matches a log level or an exception's name. A lowercase word is only a level if it is written like one.
static LEVEL: LazyLock<Regex> = LazyLock::new(|| {
    let names = "FATAL|CRITICAL|PANIC|SEVERE|ERROR|WARNING|WARN|NOTICE|INFO|DEBUG|TRACE";
    let exception = r"^[\w.]*(?:Error|Exception)(?::|$)|\b[A-Z]\w*Warning: |\b[A-Z]\w+ Error in ";
    let labelled = format!(r#"(?i:(?:level"?\s?[=:]\s?"?|\[)(?:{names})\b|(?:^|: )(?:{names})(?:\[\w+\])?:)"#);
    Regex::new(&format!(r"{exception}|\b(?:{names})\b(?:[^=]|$)|{labelled}")).expect("a valid pattern")
});

/// Returns `None` if the line has no level. The first level counts, so `INFO retrying after ERROR` is not an error.
fn is_error(line: &str) -> Option<bool> {
    let level = LEVEL.find(line)?.as_str().to_lowercase();
    Some(["fatal", "critical", "panic", "severe", "error", "exception"].iter().any(|name| level.contains(name)))
}

/// Drops the colours of terminals, and the control characters besides line ends and tabs.
#[must_use]
pub fn printable(text: &str) -> String {
    let mut parts = text.split("\x1b[");
    let first = parts.next().unwrap_or_default();
    let after_codes = parts.map(|part| part.split_once(|c: char| c.is_ascii_alphabetic()).map_or("", |(_, rest)| rest));
    let is_kept = |c: &char| !c.is_control() || matches!(c, '\n' | '\t');
    [first].into_iter().chain(after_codes).flat_map(str::chars).filter(is_kept).collect()
}

/// Returns the lines of the output in the order in which they ended, each with whether it is known to be from stderr.
fn lines_of(mut output: &[u8], parts: &[OutputPart]) -> Vec<(bool, Vec<u8>)> {
    let mut pieces = Vec::new();
    for part in parts {
        pieces.extend(output.split_off(..usize::from(part.bytes)).map(|bytes| (part.is_stderr, bytes)));
    }
    pieces.push((false, output));

    let (mut lines, mut unfinished) = (Vec::new(), [Vec::new(), Vec::new()]);
    for (is_stderr, bytes) in pieces {
        for text in bytes.split_inclusive(|byte| *byte == b'\n') {
            let line = &mut unfinished[usize::from(is_stderr)];
            line.extend_from_slice(text);
            lines.extend(text.ends_with(b"\n").then(|| (is_stderr, std::mem::take(line))));
        }
    }
    lines.extend([false, true].into_iter().zip(unfinished));
    lines
}

/// Returns the last line that reports an error, or that is on stderr without a log level. Only short output has `parts`, which
/// tell the two streams apart.
fn error_line(output: &[u8], parts: &[OutputPart]) -> Option<String> {
    lines_of(output, parts).into_iter().rev().find_map(|(is_stderr, bytes)| {
        let line = printable(&String::from_utf8_lossy(&bytes));
        let is_cause = is_error(line.trim()).unwrap_or_else(|| is_stderr && !CONTINUATION.is_match(line.trim_end()));
        (is_cause && !line.trim().is_empty()).then(|| format!("{:.LINE_CHARS_MAX$}", line.trim()))
    })
}

/// Returns the line that best sums up an error message, or `None` if the message has only one line.
pub(crate) fn of_message(message: &str) -> Option<String> {
    let (first, _) = message.trim().split_once('\n')?;
    let first = || format!("{:.LINE_CHARS_MAX$}", printable(first).trim());
    Some(error_line(message.as_bytes(), &[]).unwrap_or_else(first))
}

fn output_tail_of(job: &Job) -> Option<&[u8]> {
    Some(&job.attempts.last()?.end.as_ref()?.output_tail)
}

/// Returns the line of output that explains why an alert's work failed.
#[must_use]
pub fn of_alert(ledger: &Ledger, state: &AlertState) -> Option<String> {
    let cause = &state.alert.cause;
    if state.alert.event != AlertEvent::Failed || cause.output.is_empty() {
        return None;
    }
    // The job may have been deleted or retried since.
    let job = cause.job.and_then(|id| ledger.job(id)).filter(|job| job.error.is_some());
    let Some((job, output)) = job.as_ref().and_then(|job| Some((job, output_tail_of(job)?))) else {
        return error_line(cause.output.as_bytes(), &[]);
    };

    // A run has a copy of its failed step's output, but only the step knows which parts came from stderr.
    let mut steps = ledger.step_jobs(job.id, JobKind::Exec).take(STEPS_SEARCHED);
    let step = steps.find(|step| output_tail_of(step) == Some(output));
    let parts = step.as_ref().unwrap_or(job).attempts.last()?.fields.output_parts();
    error_line(output, parts.map_or(&[], Vec::as_slice))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_reports_an_error_is_preferred_to_later_lines() {
        let lines = [
            "2027-01-04 12:00:01 ERROR load: no such table",
            "ValueError: n/a is not an amount",
            "psql: error: connection refused",
            r#"{"level": "fatal", "msg": "out of disk"}"#,
            "[error] upstream timed out",
            "12:00:01  Database Error in model orders",
        ];
        for line in lines {
            let output =
                format!("starting\n\x1b[31m{line}\x1b[0m\nINFO retrying after ERROR\n0 errors ignored, ERROR=1\n");
            assert_eq!(error_line(output.as_bytes(), &[]).as_deref(), Some(line));
        }
    }

    #[test]
    fn otherwise_the_last_line_of_stderr_without_a_level_is_used() {
        let (stderr, stdout) = ("12,50 is not a number\nINFO closing\n", "invoice 1042 is paid\n");
        let part = |is_stderr, text: &str| OutputPart { is_stderr, bytes: text.len().try_into().unwrap(), time: None };
        let output = format!("{stderr}{stdout}");

        let found = error_line(output.as_bytes(), &[part(true, stderr), part(false, stdout)]);
        assert_eq!(found.as_deref(), Some("12,50 is not a number"));
        assert_eq!(error_line(output.as_bytes(), &[]), None, "the streams are unknown");
    }

    #[test]
    fn the_last_line_of_stderr_beats_an_earlier_error_but_not_its_own_details() {
        for (stdout, stderr, expected) in [
            ("ERROR timed out, retrying\nINFO connected\n", "no such customer: 7\n", "no such customer: 7"),
            ("", "ERROR:  no table\nLINE 1: select x\n               ^\n", "ERROR:  no table"),
            ("", "java.io.IOException: closed\n\tat Load.main(Load.java:3)\n", "java.io.IOException: closed"),
            ("", "cp: no such file\n+ echo cleaning up\n", "cp: no such file"),
            ("", "Error: no module\nRequire stack:\n- /app/a.js\n\nNode.js v26.0.0\n", "Error: no module"),
            ("ERROR disk full\n", "a.py:1: DeprecationWarning: old\n  warn()\n", "ERROR disk full"),
        ] {
            let parts = [(false, stdout), (true, stderr)].map(|(is_stderr, text)| OutputPart {
                is_stderr,
                bytes: text.len().try_into().unwrap(),
                time: None,
            });
            assert_eq!(error_line(format!("{stdout}{stderr}").as_bytes(), &parts).as_deref(), Some(expected));
        }
    }
}
