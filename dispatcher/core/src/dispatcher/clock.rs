//! Timestamps of batches, and which clock to trust.
//!
//! The node compares its wall clock with the other voters' clocks every second. In between, a changed clock is noticed
//! by its drift from the monotonic clock. While the wall clock is not trusted, no schedule fires, and no record gets
//! its time.
//!
//! If the ledger's time is ahead of the wall clock, it is not always clear which of the two is wrong. The ledger is, if
//! the clocks of three or more voters were compared, or if its time had jumped ahead before by as much as the wall
//! clock is behind now. Otherwise, the wall clock itself may just have been set wrong. Then it must be steady for
//! [`STEADY_MS`] before the ledger's time is corrected.

use super::{DispatcherCore, Now};
use crate::ledger::{ClockError, Ledger, TOLERANCE_MS};
use relais_protocol::record::Record;
use relais_protocol::time::{Mono, UnixMs, duration_text};

/// How long a clock must be steady if there is no other evidence that it is right, in ms.
const STEADY_MS: u64 = 600_000;
/// A wall clock with a time before this one, 2025-01-01, was never set.
const EARLIEST_TIME: UnixMs = UnixMs(1_735_689_600_000);
/// How much larger than the current difference the original jump can be, in ms. An idle cluster writes an entry only
/// once a minute.
const IDLE_ENTRY_MS: u64 = 65_000;
/// How long to wait before a correction is proposed again, in ms.
const RETRY_MS: u64 = 1_000;
/// How long a new dispatcher waits for the first comparison of its clock, in ms.
const COMPARISON_WAIT_MS: u64 = 2_000;

/// The state from which the next timestamp is computed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Timestamps {
    /// The last timestamp, and when it was used.
    last: Option<(UnixMs, Mono)>,
    /// The time to which the ledger was last corrected.
    corrected: Option<UnixMs>,
    /// The last time that the wall clock jumped ahead.
    jump: Option<ClockError>,
    /// When the wall clock fell behind the ledger.
    behind_since: Option<Mono>,
    /// The earliest time for the next correction.
    next_correction: Mono,
}

/// How far the wall clock may drift from the monotonic one between two comparisons, in ms.
const DRIFT_MAX_MS: u64 = 1_000;

/// The result of comparing this node's wall clock with the others'.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockStatus {
    /// The clocks were not compared yet.
    Unknown,
    /// The clock was right. It showed this time, read together with the monotonic clock.
    Right(Now),
    /// The clock differs from the median of the voters.
    Wrong,
}

/// The last known status of the wall clock. `None` if it is never compared: then it is always trusted.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClockTrust(Option<ClockStatus>);

impl ClockTrust {
    /// Returns the initial status. `compared` says whether the clock will be compared.
    pub(super) fn new(compared: bool) -> Self {
        Self(compared.then_some(ClockStatus::Unknown))
    }

    /// Stores the result of a comparison.
    pub(super) fn update(&mut self, status: ClockStatus) {
        self.0 = Some(status);
    }

    /// Returns whether the first comparison is still to come.
    pub(super) fn is_unknown(&self) -> bool {
        matches!(self.0, Some(ClockStatus::Unknown))
    }

    /// Returns whether the wall clock is known to be right at `now`. A node that starts with a wrong clock can become
    /// the dispatcher before the clocks are compared.
    pub(super) fn is_trusted(&self, now: Now) -> bool {
        match self.0 {
            None => true,
            Some(ClockStatus::Right(then)) => clocks_agree(then, now),
            Some(ClockStatus::Unknown | ClockStatus::Wrong) => false,
        }
    }
}

/// Returns whether both clocks have advanced by the same amount.
fn clocks_agree(then: Now, now: Now) -> bool {
    then.unix.plus(now.mono.since(then.mono)).0.abs_diff(now.unix.0) <= DRIFT_MAX_MS
}

impl DispatcherCore {
    /// Returns whether the wall clock can be trusted. With fewer than three voters, a clock can't be found to be wrong.
    pub(super) fn trusts_clock(&self, now: Now) -> bool {
        self.trust.is_trusted(now) || self.trust.is_unknown() && (1..3).contains(&self.voters)
    }

    /// Returns the timestamp for a batch. It is the wall-clock time, but never earlier than the ledger's time, which
    /// only a correction sets back. If the wall clock is slightly behind, timestamps advance at half speed until it has
    /// caught up. If it is far behind, or not known to be right, they advance with the monotonic clock.
    pub(super) fn stamp(&mut self, now: Now, ledger: &Ledger) -> UnixMs {
        if crate::planted::is_planted("stamp-of-the-wall-clock") {
            return now.unix;
        }
        let (time, is_trusted) = (ledger.now(), self.trusts_clock(now));
        if self.dispatcher_term.is_none() {
            // After a start, the ledger's time is old until the log is applied. It can't be used to compute a
            // timestamp.
            return if is_trusted { now.unix } else { time };
        }
        let corrected = ledger.clock_correction().map(|correction| correction.to);
        let last = self.timestamps.last.filter(|_| self.timestamps.corrected == corrected);
        self.timestamps.corrected = corrected;
        let (from, since) = last.unwrap_or((time, now.mono));
        let elapsed = now.mono.since(since);
        let advanced = from.plus(elapsed).max(time);
        let stamp = if !is_trusted {
            // A new ledger has no time yet, so any clock is good enough.
            if time == UnixMs(0) { now.unix } else { advanced }
        } else if now.unix >= advanced {
            let ms = now.unix.since(advanced);
            if last.is_some() && ms > TOLERANCE_MS {
                self.timestamps.jump = Some(ClockError { since: now.unix, ms });
            }
            now.unix
        } else if advanced.since(now.unix) <= TOLERANCE_MS {
            from.plus(elapsed / 2).max(time).max(now.unix)
        } else {
            advanced
        };
        self.timestamps.last = Some((stamp, now.mono));
        stamp
    }

    /// Resets the state at the start of a dispatcher term.
    pub(super) fn reset_timestamps(&mut self) {
        self.timestamps = Timestamps::default();
    }

    /// Returns whether the first batches of a new term must wait for the clocks to be compared. The ledger's time may
    /// be old, and the wall clock is not known to be right yet. The comparison only takes a moment.
    pub(super) fn awaits_clock(&self, now: Now, ledger: &Ledger) -> bool {
        let is_new = self.dispatcher_term.is_some() && now.mono.since(self.dispatches_since) < COMPARISON_WAIT_MS;
        is_new && ledger.now() > UnixMs(0) && self.trust.is_unknown() && !self.trusts_clock(now)
    }

    /// Returns whether the ledger's time is wrong, and proposes a correction.
    pub(super) fn correct_clock(&mut self, now: Now, ledger: &Ledger) -> bool {
        let ahead_ms = self.stamp(now, ledger).since(now.unix);
        let is_set = now.unix >= EARLIEST_TIME || ledger.now() < EARLIEST_TIME;
        if ahead_ms <= TOLERANCE_MS || !is_set || !self.trusts_clock(now) {
            self.timestamps.behind_since = None;
            return false;
        }
        let since = *self.timestamps.behind_since.get_or_insert(now.mono);
        let began = |jump: &ClockError| jump.ms + TOLERANCE_MS >= ahead_ms && jump.ms <= ahead_ms + IDLE_ENTRY_MS;
        let jump = self.timestamps.jump.filter(began).or(ledger.last_clock_jump().filter(began));
        let is_sure = jump.is_some() || self.voters >= 3 || now.mono.since(since) >= STEADY_MS;
        if !is_sure || ledger.is_correcting_jobs() {
            return false;
        }
        if now.mono >= self.timestamps.next_correction && self.batches.is_open() && !self.retention.is_in_flight() {
            self.timestamps.next_correction = now.mono.plus(RETRY_MS);
            tracing::warn!(
                "the cluster's time is {} ahead of this node's clock, so some jobs started too early; correcting it now. Make \
                 sure that all machines synchronise their clocks with NTP",
                duration_text(ahead_ms)
            );
            let since = jump.map_or(now.unix.plus(1), |jump| jump.since);
            self.batches.add_first(vec![Record::CorrectClock { to: now.unix, since }]);
        }
        true
    }
}
