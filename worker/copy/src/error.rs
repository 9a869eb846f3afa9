//! Errors, by what can be done about them.

use relais_formats::{Invalid, SkipReason};
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind};

pub(crate) type Result<T> = std::result::Result<T, Error>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    Missing,
    Forbidden,
    /// The file is not the one that was listed.
    Changed,
    BadName,
    /// Something in the target is in the way.
    Conflict,
    /// What was written is wrong or gone. The file starts again.
    Damaged,
    /// The request is repeated.
    Transient,
    /// No connection could be made.
    Unreachable,
    Full,
    /// The attempt ends, but another one may succeed.
    Failed,
    /// No attempt can succeed.
    Fatal,
    Cancelled,
    /// The file that a job waits for has not come yet.
    Awaited,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Error {
    pub(crate) kind: Kind,
    /// The cause and the next step.
    pub(crate) message: String,
}

impl Kind {
    pub(crate) fn because(self, message: impl Into<String>) -> Error {
        Error { kind: self, message: message.into() }
    }

    pub(crate) fn skip_reason(self) -> Option<(SkipReason, &'static str)> {
        match self {
            Self::Missing => Some((SkipReason::Missing, "missing")),
            Self::Forbidden => Some((SkipReason::Forbidden, "forbidden")),
            Self::Changed => Some((SkipReason::Changed, "changed")),
            Self::BadName => Some((SkipReason::BadName, "bad_name")),
            _ => None,
        }
    }

    pub(crate) fn retry_can_help(self) -> bool {
        !matches!(self, Self::Forbidden | Self::BadName | Self::Conflict | Self::Fatal)
    }
}

impl Error {
    pub(crate) fn changed() -> Self {
        Kind::Changed.because(
            "the file changed while it was being read; wait until the file is no longer being \
            written, then retry",
        )
    }

    pub(crate) fn damaged() -> Self {
        Kind::Damaged.because(
            "the data at the destination doesn't match what was sent; check the destination's disk and \
            the network",
        )
    }

    pub(crate) fn overlap() -> Self {
        Kind::Fatal
            .because("the source and destination overlap; choose another destination, or exclude the nested directory")
    }

    pub(crate) fn not_a_folder(name: &str) -> Self {
        Kind::Conflict
            .because(format!("{name:?} is a file or a symbolic link, not a directory; remove it or use another path"))
    }

    pub(crate) fn about(self, subject: &str) -> Self {
        self.kind.because(format!("{subject}: {}", self.message))
    }

    /// Marks an error as the target's. The `skip` policy must not take it for a problem of the source.
    pub(crate) fn of_target(self) -> Self {
        let kind = match self.kind {
            Kind::Missing | Kind::Changed => Kind::Damaged,
            Kind::Forbidden => Kind::Fatal,
            kind => kind,
        };
        kind.because(self.message).about("destination")
    }

    /// Adds the way out to a refusal to read what was just written.
    pub(crate) fn of_reading_back(self) -> Self {
        match self.kind {
            Kind::Forbidden => {
                self.kind.because(self.message + ", or set `verify` to `size` if the account can only upload")
            }
            _ => self,
        }
    }

    pub(crate) fn of_source(self) -> Self {
        self.about("source")
    }

    /// Describes an error of a temporary file.
    pub(crate) fn scratch(error: impl Into<io::Error>) -> Self {
        Kind::Failed.because(format!("I/O error on a temporary file: {}; check the node's disk", error.into()))
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        let (kind, next) = match error.kind() {
            ErrorKind::NotFound => (Kind::Missing, "check that the path is correct and accessible from this node"),
            ErrorKind::PermissionDenied => (Kind::Forbidden, "grant access to the user that runs the job"),
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => (Kind::Full, "free some space and retry the job"),
            ErrorKind::InvalidFilename => (Kind::BadName, "shorten the name"),
            ErrorKind::IsADirectory => (Kind::Conflict, "remove the directory or rename the file"),
            _ => (Kind::Failed, "check the disk or the mount"),
        };
        kind.because(format!("{error}; {next}"))
    }
}

impl From<rustix::io::Errno> for Error {
    fn from(error: rustix::io::Errno) -> Self {
        io::Error::from(error).into()
    }
}

impl From<Invalid> for Error {
    fn from(invalid: Invalid) -> Self {
        Kind::Fatal.because(invalid.to_string())
    }
}

impl From<relais_copy_tables::Error> for Error {
    fn from(error: relais_copy_tables::Error) -> Self {
        match error {
            relais_copy_tables::Error::BadRow(why) => Kind::Fatal.because(why + "; correct the data or the query"),
            relais_copy_tables::Error::Failed(message) => Kind::Failed.because(message),
            relais_copy_tables::Error::Fatal(message) => Kind::Fatal.because(message),
        }
    }
}

/// Turns the error of something missing into `None`.
pub(crate) fn if_present<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind == Kind::Missing => Ok(None),
        result => result.map(Some),
    }
}
