//! The state of the scheduled backups.

use crate::time::UnixMs;
use std::fmt;

/// The most characters of an error that are stored.
const ERROR_CHARS_MAX: usize = 500;

/// What became of the last scheduled backups.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct BackupState {
    /// When the last one was written.
    pub written_at: Option<UnixMs>,
    /// Why none could be written since, with the name of the node; empty if there was no error.
    pub error: String,
}

impl BackupState {
    /// Reads the text that `Display` writes.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let (written_at, error) = text.split_once(' ').unwrap_or((text, ""));
        Self { written_at: UnixMs::parse_rfc3339(written_at).ok(), error: error.to_owned() }
    }
}

impl fmt::Display for BackupState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let error: String = self.error.chars().take(ERROR_CHARS_MAX).collect();
        write!(f, "{} {error}", self.written_at.map_or_else(|| "never".to_owned(), UnixMs::rfc3339))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_is_read_as_it_was_written() {
        let failed = BackupState { written_at: Some(UnixMs(1_800_000_000_000)), error: "n1: no space left".to_owned() };
        for state in [BackupState::default(), BackupState { error: String::new(), ..failed.clone() }, failed] {
            assert_eq!(BackupState::parse(&state.to_string()), state);
        }
        assert_eq!(BackupState::parse(""), BackupState::default());
    }
}
