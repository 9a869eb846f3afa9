//! The reports that wait for an answer.
//!
//! On a local network there is one at most, and results collect for the next. With far voters that would delay each result by up
//! to two round trips, so reports overlap. They can then overtake each other. That is harmless once the dispatcher has taken a
//! heartbeat: only the first one makes it give up the attempts whose results it has not seen.

use relais_protocol::ids::{Fence, JobId};
use relais_protocol::time::Mono;

/// No report overlaps this many others.
const REPORTS_MAX: usize = 32;
/// Nor results of this size: on a slow line, it would spend its time limit behind them.
const BYTES_MAX: usize = 64 << 10;

/// A report that waits for its answer.
pub(super) struct InFlight {
    pub(super) number: u64,
    pub(super) sent_at: Mono,
    pub(super) is_heartbeat: bool,
    pub(super) goodbye: bool,
    /// The attempts whose results it has, in order.
    pub(super) results: Vec<(JobId, Fence)>,
    /// The encoded size of the results.
    pub(super) bytes: usize,
}

/// All reports that wait for an answer.
#[derive(Default)]
pub(super) struct Flights {
    reports: Vec<InFlight>,
    is_far: bool,
    /// Whether the dispatcher has taken a heartbeat, and no report has failed since.
    is_steady: bool,
    /// The highest number of a report that the dispatcher has taken.
    newest_taken: u64,
}

impl Flights {
    pub(super) fn set_far(&mut self, is_far: bool) {
        self.is_far = is_far;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.reports.is_empty()
    }

    /// Returns whether another report may be sent before these are answered.
    pub(super) fn allow_overlap(&self) -> bool {
        let bytes: usize = self.reports.iter().map(|report| report.bytes).sum();
        self.is_far && self.is_steady && self.reports.len() < REPORTS_MAX && bytes < BYTES_MAX
    }

    pub(super) fn has_heartbeat(&self) -> bool {
        self.reports.iter().any(|report| report.is_heartbeat)
    }

    pub(super) fn has_result(&self, attempt: &(JobId, Fence)) -> bool {
        self.reports.iter().any(|report| report.results.binary_search(attempt).is_ok())
    }

    pub(super) fn add(&mut self, report: InFlight) {
        self.reports.push(report);
    }

    /// Removes a report that was answered or has failed. Returns `None` if it was forgotten.
    pub(super) fn end(&mut self, number: u64) -> Option<InFlight> {
        let place = self.reports.iter().position(|report| report.number == number)?;
        Some(self.reports.remove(place))
    }

    /// Notes that the dispatcher has taken a report. Returns whether it is the newest such report, whose lease counts.
    pub(super) fn note_taken(&mut self, report: &InFlight) -> bool {
        self.is_steady |= report.is_heartbeat;
        self.newest_taken = self.newest_taken.max(report.number);
        self.newest_taken == report.number
    }

    /// Ignores all outstanding answers.
    pub(super) fn forget(&mut self) {
        self.reports.clear();
        self.is_steady = false;
    }
}
