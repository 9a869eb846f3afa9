//! The reasons why a command fails, with the message and the exit code of each.

mod refusal;

use relais_client::Error;
use relais_client::types::Problem;
use std::fmt;
use std::io;

/// Exit code: the job timed out or expired.
pub(crate) const EXIT_TIMED_OUT: u8 = 5;
/// Exit code: the job was cancelled.
pub(crate) const EXIT_CANCELLED: u8 = 4;
/// Exit code: the job failed and has no exit code of its own.
pub(crate) const EXIT_FAILED: u8 = 3;
/// Exit code: the user pressed Ctrl-C (128 + SIGINT).
pub(crate) const EXIT_INTERRUPTED: u8 = 130;

/// The reason why a command failed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The arguments, or a file that they name, are invalid: exit code 2.
    Usage(String),
    /// A node refused the request: exit code 1, or 77 if the token is missing or lacks the permission.
    Refused(Box<Problem>),
    /// No node responded: exit code 69. Holds each address with its error.
    Unreachable(Vec<String>),
    /// An error on this machine, or an invalid response: exit code 1.
    Local(String),
    /// The reader of the output is gone (`relais jobs | head`): no message, exit code 0.
    OutputClosed,
}

impl Failure {
    /// Returns the exit code, as in `docs/reference/command-line.md#exit-codes`.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::Usage(_) => 2,
            Self::Refused(problem) if [401, 403].contains(&problem.status) => 77,
            Self::Refused(_) | Self::Local(_) => 1,
            Self::Unreachable(_) => 69,
            Self::OutputClosed => 0,
        }
    }

    /// Prints the message to standard error, on one line.
    pub(crate) fn print(&self) {
        if !matches!(self, Self::OutputClosed) {
            tell!("relais: {self}");
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Refused(problem) => Self::Refused(problem),
            Error::Unreachable(errors) => Self::Unreachable(errors),
            other => Self::Local(other.to_string()),
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::OutputClosed,
            _ => {
                Self::Local(format!("can't write the output: {error}; check the file or pipe that it is redirected to"))
            }
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Usage(text) | Self::Local(text) => f.write_str(&one_line(text)),
            Self::Refused(problem) => f.write_str(&one_line(&refusal::describe(problem))),
            Self::Unreachable(errors) => write!(
                f,
                "no node reachable: {}; start one with `relais dev`, or set the nodes' addresses in RELAIS_ADDR",
                one_line(&errors.join(", "))
            ),
            Self::OutputClosed => f.write_str("the output was closed"),
        }
    }
}

/// Replaces line breaks and other control characters by spaces: messages are one line, and text from other machines
/// must not control the terminal.
pub(crate) fn one_line(text: &str) -> String {
    let words: Vec<&str> = text.split(is_unsafe).map(str::trim).filter(|part| !part.is_empty()).collect();
    words.join(" ")
}

/// Returns whether a character controls the terminal or reorders the text after it.
pub(crate) fn is_unsafe(c: char) -> bool {
    // `is_control` does not include Unicode's bidirectional controls.
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_are_shown_with_their_invalid_fields() {
        let body = br##"{"type":"x","title":"invalid job","status":400,"detail":"1 field is wrong",
            "errors":[{"pointer":"#/payload/command","detail":"must not be empty"}]}"##;
        let failure = Failure::Refused(Box::new(Problem::parse(400, body)));
        assert_eq!(
            failure.to_string(),
            "1 field is wrong; /payload/command: must not be empty; correct the request and send it again"
        );
        assert_eq!(failure.exit_code(), 1);
        let repeated = br##"{"title":"invalid job","detail":"/queue: is bad",
            "errors":[{"pointer":"#/queue","detail":"is bad"}]}"##;
        assert_eq!(Problem::parse(400, repeated).to_string(), "invalid job: /queue: is bad");
    }

    #[test]
    fn other_error_bodies_are_shown_as_text() {
        let problem = Problem::parse(502, b"<html>\n\x1b[31mbad gateway</html>");
        assert_eq!(one_line(&problem.to_string()), "<html> [31mbad gateway</html>");
        assert_eq!(Problem::parse(500, b"").to_string(), "HTTP status 500");
        assert_eq!(Problem::parse(500, br#"{"title":"disk","detail":null,"errors":null}"#).to_string(), "disk");
    }

    #[test]
    fn denied_requests_exit_with_77() {
        for (status, code) in [(400, 1), (401, 77), (403, 77), (404, 1), (503, 1)] {
            assert_eq!(Failure::Refused(Box::new(Problem::parse(status, b""))).exit_code(), code);
        }
    }
}
