//! Deletes old finished jobs. A pass over the oldest jobs starts every minute. It is split into small steps, so that it
//! does not delay other records.

use super::{DispatcherCore, Now};
use crate::ledger::Ledger;
use crate::planted::is_planted;
use relais_protocol::ids::JobId;
use relais_protocol::record::{Outcome, Outcomes, Record};
use relais_protocol::time::{Mono, UnixMs};

/// The longest interval between two passes, in ms. It is a tenth of the retention time if that is shorter.
const PASS_EVERY_MS: u64 = 60_000;
/// The shortest interval between two passes, in ms.
const PASS_EVERY_MIN_MS: u64 = 1_000;
/// The interval between two steps of a pass, in ms.
const STEP_EVERY_MS: u64 = 50;
/// The most jobs that one step deletes because there are too many. Expired ones are not limited by it.
const SURPLUS_PER_STEP: u64 = 1_000;

/// The progress of the current pass.
pub(super) struct Retention {
    /// When the next step is due; `None` while a step is in flight.
    next_at: Option<Mono>,
    from: JobId,
}

impl Default for Retention {
    fn default() -> Self {
        Self { next_at: None, from: JobId(0) }
    }
}

impl Retention {
    /// Returns whether a step is in flight. Its cutoff time was computed with the ledger's current time.
    pub(super) fn is_in_flight(&self) -> bool {
        self.next_at.is_none()
    }

    /// Returns when the next step is due.
    pub(super) fn next_at(&self) -> Option<Mono> {
        self.next_at
    }
}

impl DispatcherCore {
    /// Schedules the first pass of a new dispatcher term.
    pub(super) fn begin_retention(&mut self, now: Mono) {
        self.retention = Retention { next_at: Some(now.plus(STEP_EVERY_MS)), from: JobId(0) };
    }

    /// Proposes the next step if it is due.
    pub(super) fn step_retention(&mut self, now: Now, ledger: &Ledger) {
        if self.retention.next_at.is_none_or(|at| at > now.mono) || self.batches.is_stopped() {
            return;
        }
        let settings = ledger.settings();
        let stamp = self.stamp(now, ledger);
        let age = if is_planted("forgets-too-soon") { 0 } else { settings.retention_ms };
        let before = UnixMs(stamp.0.saturating_sub(age));
        let surplus = ledger.surplus().min(SURPLUS_PER_STEP) as u32;
        if self.retention.from == JobId(0) && surplus == 0 && !ledger.needs_retention_step(stamp, before) {
            self.retention.next_at = Some(now.mono.plus(pass_every_ms(ledger)));
            return;
        }
        self.retention.next_at = None;
        self.batches.add_own(vec![Record::Forget { from: self.retention.from, before, surplus }]);
    }

    /// Schedules the next step after one was applied.
    pub(super) fn retention_step_applied(&mut self, now: Now, ledger: &Ledger, outcomes: &Outcomes) {
        for outcome in &outcomes.each {
            let Outcome::Forgot { count, next } = outcome else { continue };
            let has_more = next.is_some() || *count > 0 || ledger.has_removable_keys(ledger.now());
            let wait = if has_more { STEP_EVERY_MS } else { pass_every_ms(ledger) };
            self.retention = Retention { next_at: Some(now.mono.plus(wait)), from: next.unwrap_or(JobId(0)) };
        }
    }

    /// Repeats a step that failed.
    pub(super) fn retry_retention(&mut self, now: Now) {
        if self.retention.next_at.is_none() {
            self.retention.next_at = Some(now.mono.plus(STEP_EVERY_MS));
        }
    }
}

fn pass_every_ms(ledger: &Ledger) -> u64 {
    (ledger.settings().retention_ms / 10).clamp(PASS_EVERY_MIN_MS, PASS_EVERY_MS)
}
