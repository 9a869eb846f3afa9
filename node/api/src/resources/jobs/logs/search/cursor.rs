//! Where a search of output goes on. It can be in the middle of an attempt, and is valid at every node.

use crate::http::problem::{Problem, ProblemKind};
use relais_protocol::ids::JobId;
use relais_worker::output::Position;
use std::fmt;

/// The next output to search. Jobs come newest first, and their attempts oldest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Cursor {
    pub(super) job: JobId,
    pub(super) attempt: u16,
    pub(super) after: Position,
    /// The offset in the end of the output that is stored with the job.
    pub(super) after_in_tail: u64,
}

impl Cursor {
    pub(super) fn at(job: JobId, attempt: u16) -> Self {
        Self { job, attempt, after: Position::default(), after_in_tail: 0 }
    }

    /// Returns the cursor for all jobs with a lower id.
    pub(super) fn below(job: JobId) -> Self {
        Self::at(JobId(job.0.saturating_sub(1)), 0)
    }

    pub(super) fn parse(text: &str) -> Result<Self, Problem> {
        let detail = "invalid `cursor`; use the `next_cursor` of the previous page unchanged";
        Self::read(text).ok_or_else(|| Problem::new(ProblemKind::InvalidRequest, detail))
    }

    fn read(text: &str) -> Option<Self> {
        let parts: Vec<&str> = text.split('.').collect();
        let [job, attempt, stdout, stderr, tail] = parts[..] else { return None };
        Some(Self {
            job: JobId(u128::from_str_radix(job, 16).ok()?),
            attempt: attempt.parse().ok()?,
            after: Position { stdout: stdout.parse().ok()?, stderr: stderr.parse().ok()? },
            after_in_tail: tail.parse().ok()?,
        })
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Position { stdout, stderr } = self.after;
        write!(f, "{:032x}.{}.{stdout}.{stderr}.{}", self.job.0, self.attempt, self.after_in_tail)
    }
}
