//! Deletes old finished jobs. A pass over the oldest jobs starts every minute. It is split into small steps, so that it
//! does not delay other records.

use super::{DispatcherCore, Now};
use crate::ledger::{Ledger, RetentionPass};
use relais_protocol::record::{Outcome, Outcomes, Record};
use relais_protocol::time::Mono;

/// The longest interval between two passes, in ms. It is a tenth of the retention time if that is shorter.
const PASS_EVERY_MS: u64 = 60_000;
/// The shortest interval between two passes, in ms.
const PASS_EVERY_MIN_MS: u64 = 1_000;
/// The interval between two steps of a pass, in ms.
const STEP_EVERY_MS: u64 = 50;

/// The progress of the current pass.
#[derive(Default)]
pub(super) struct Retention {
    /// When the next step is due; `None` while a step is in flight.
    next_at: Option<Mono>,
    pass: Option<RetentionPass>,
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
        self.retention = Retention { next_at: Some(now.plus(STEP_EVERY_MS)), ..Retention::default() };
    }

    /// Proposes the next step if it is due.
    pub(super) fn step_retention(&mut self, now: Now, ledger: &Ledger) {
        if ledger.is_deleting_steps()
            && let Some(at) = &mut self.retention.next_at
        {
            *at = (*at).min(now.mono.plus(STEP_EVERY_MS));
        }
        if self.retention.next_at.is_none_or(|at| at > now.mono) || self.batches.is_stopped() {
            return;
        }

        self.propose_cleanup(now, ledger);
    }

    fn propose_cleanup(&mut self, now: Now, ledger: &Ledger) {
        let stamp = self.stamp(now, ledger);
        let mut pass = self.retention.pass.take().unwrap_or_default();
        let cleanup = pass.next_step(ledger, stamp);

        if !cleanup.is_empty() || ledger.is_deleting_steps() || ledger.has_expired_keys(stamp) {
            self.retention.next_at = None;
            self.batches.add_own(vec![Record::Cleanup(Box::new(cleanup))]);
        } else {
            let wait = if pass.is_done() { pass_every_ms(ledger) } else { STEP_EVERY_MS };
            self.retention.next_at = Some(now.mono.plus(wait));
        }

        if !pass.is_done() {
            self.retention.pass = Some(pass);
        }
    }

    /// Schedules the next step after one was applied.
    pub(super) fn retention_step_applied(&mut self, now: Now, ledger: &Ledger, outcomes: &Outcomes) {
        for outcome in &outcomes.each {
            let Outcome::Forgot { count, .. } = outcome else { continue };
            let is_in_pass = self.retention.pass.is_some();
            let has_more = is_in_pass || *count > 0 || ledger.has_expired_keys(ledger.now());
            let wait = if has_more { STEP_EVERY_MS } else { pass_every_ms(ledger) };
            self.retention.next_at = Some(now.mono.plus(wait));
        }
    }

    /// Repeats a step that failed.
    pub(super) fn retry_retention(&mut self, now: Now) {
        if self.retention.next_at.is_none() {
            self.retention.pass = None;
            self.retention.next_at = Some(now.mono.plus(STEP_EVERY_MS));
        }
    }
}

fn pass_every_ms(ledger: &Ledger) -> u64 {
    (ledger.settings().retention_ms / 10).clamp(PASS_EVERY_MIN_MS, PASS_EVERY_MS)
}
