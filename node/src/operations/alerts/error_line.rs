//! Finds the line of a job's output that explains its failure. The last line often doesn't, because programs buffer stdout and
//! flush it after their error message.

use crate::jobs::channels::markup::printable;
use regex::Regex;
use relais_protocol::jobs::inline_output::OutputPart;
use std::sync::LazyLock;

/// Matches a log level or an exception's name. A lowercase word is only a level if it is written like one.
static LEVEL: LazyLock<Regex> = LazyLock::new(|| {
    let names = "FATAL|CRITICAL|PANIC|SEVERE|ERROR|WARNING|WARN|NOTICE|INFO|DEBUG|TRACE";
    let exception = r"^[\w.]*(?:Error|Exception)(?::|$)|\b[A-Z]\w+ Error in ";
    let labelled = format!(r#"(?i:(?:level"?\s?[=:]\s?"?|\[)(?:{names})\b|(?:^|: )(?:{names})(?:\[\w+\])?:)"#);
    Regex::new(&format!(r"{exception}|\b(?:{names})\b(?:[^=]|$)|{labelled}")).expect("a valid pattern")
});

/// Returns `None` if the line has no level. The first level counts, so `INFO retrying after ERROR` is not an error.
fn is_error(line: &str) -> Option<bool> {
    let level = LEVEL.find(line)?.as_str().to_lowercase();
    Some(["fatal", "critical", "panic", "severe", "error", "exception"].iter().any(|name| level.contains(name)))
}

fn stderr_of(mut output: &[u8], parts: &[OutputPart]) -> Vec<u8> {
    let mut stderr = Vec::new();
    for part in parts {
        let Some(bytes) = output.split_off(..usize::from(part.bytes)) else { break };
        if part.is_stderr {
            stderr.extend_from_slice(bytes);
        }
    }
    stderr
}

fn last_line(output: &[u8], is_wanted: impl Fn(&str) -> bool) -> Option<String> {
    let text = printable(&String::from_utf8_lossy(output));
    text.lines().map(str::trim).rfind(|line| !line.is_empty() && is_wanted(line)).map(str::to_owned)
}

/// Returns the last line that reports an error, or else the last line of stderr that has no log level. Only short output has
/// `parts`, which tell the two streams apart.
pub(super) fn error_line(output: &[u8], parts: &[OutputPart]) -> Option<String> {
    last_line(output, |line| is_error(line) == Some(true))
        .or_else(|| last_line(&stderr_of(output, parts), |line| is_error(line).is_none()))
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
}
