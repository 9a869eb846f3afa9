//! Failover reports: how long each phase took, and the outcome of each attempt that was running when the dispatcher
//! term started. The report is written at the start of the term, and again later if it has changed.

use super::Now;
use crate::ledger::{Event, Ledger};
use relais_protocol::cluster::failover::{FAILOVER_JOBS_MAX, Failover, FailoverJob, FailoverOutcome, FailoverReport};
use relais_protocol::ids::{DispatcherTerm, Fence, JobId, NodeId};
use relais_protocol::record::Record;
use relais_protocol::time::{Mono, UnixMs};
use std::collections::BTreeMap;

/// When the report is written, in ms after the start of the term: at once, because the dispatcher may not last, then
/// early, after the leases from before have ended, and after those of a pair have ended.
const WRITE_AFTER_MS: [u64; 4] = [0, 1_000, 6_000, 12_000];

/// The report of the current failover.
#[derive(Default)]
pub(super) struct FailoverRecorder {
    draft: Option<FailoverReport>,
    begun_at: Mono,
    due: usize,
    written: Option<FailoverReport>,
    attempts: BTreeMap<(JobId, Fence), (NodeId, FailoverOutcome)>,
    open: usize,
    reason: StartReason,
}

/// Why the next dispatcher term starts.
#[derive(Clone, Debug, Default)]
struct StartReason {
    cause: String,
    suspected_at: Option<UnixMs>,
    confirmed_at: Option<UnixMs>,
}

impl FailoverRecorder {
    pub(super) fn explain(&mut self, cause: &str, suspected_at: UnixMs, confirmed_at: Option<UnixMs>) {
        self.reason = StartReason { cause: cause.to_owned(), suspected_at: Some(suspected_at), confirmed_at };
    }

    pub(super) fn begin(
        &mut self,
        now: Now,
        dispatcher_term: DispatcherTerm,
        from: Option<NodeId>,
        to: NodeId,
        ledger: &Ledger,
    ) {
        let suspected_at = self.reason.suspected_at.unwrap_or(now.unix);
        let running = |node| ledger.running_on(node).map(move |attempt| (attempt, (node, FailoverOutcome::Open)));
        let all = ledger.nodes().flat_map(|row| running(row.id));
        self.attempts = all.filter(|((_, fence), _)| fence.epoch() < dispatcher_term.epoch).collect();
        self.open = self.attempts.len();
        self.begun_at = now.mono;
        (self.due, self.written) = (0, None);
        let failover = Failover {
            epoch: dispatcher_term.epoch,
            generation: dispatcher_term.generation,
            from,
            to,
            cause: self.reason.cause.clone(),
            suspected_at,
            elected_at: now.unix,
            first_dispatch_at: None,
            unavailable_ms: now.unix.since(suspected_at),
            adopted: 0,
            retried: 0,
            lost_attempts: 0,
        };
        self.draft = Some(FailoverReport {
            failover,
            confirmed_at: self.reason.confirmed_at,
            reconciled_at: (self.open == 0).then_some(now.unix),
            running: count(self.open),
            kept: 0,
            duplicate: 0,
            fates: Vec::new(),
        });
    }

    /// The worker runs the attempt, and the dispatcher adopts it.
    pub(super) fn adopt(&mut self, now: Now, job: JobId, fence: Fence) {
        self.set_outcome(now, job, fence, FailoverOutcome::Adopted);
    }

    /// The worker reports that the attempt has ended.
    pub(super) fn end(&mut self, now: Now, job: JobId, fence: Fence) {
        self.set_outcome(now, job, fence, FailoverOutcome::Kept);
    }

    /// The worker runs an attempt that it should not run. It may have been given up.
    pub(super) fn unexpected(&mut self, now: Now, job: JobId, fence: Fence) {
        self.set_outcome(now, job, fence, FailoverOutcome::Duplicate);
    }

    fn set_outcome(&mut self, now: Now, job: JobId, fence: Fence, what: FailoverOutcome) {
        if self.due >= WRITE_AFTER_MS.len() {
            return;
        }
        let Some((_, outcome)) = self.attempts.get_mut(&(job, fence)) else { return };
        let next = match (*outcome, what) {
            (FailoverOutcome::Open, FailoverOutcome::Duplicate)
            | (FailoverOutcome::Kept | FailoverOutcome::Adopted | FailoverOutcome::Duplicate, _) => return,
            (FailoverOutcome::Open, what) => what,
            // It was given up, but is still running.
            (FailoverOutcome::Retried, _) => FailoverOutcome::Duplicate,
        };
        let was_open = *outcome == FailoverOutcome::Open;
        *outcome = next;
        if was_open {
            self.count_known(now);
        }
    }

    /// Counts an attempt whose outcome is now known.
    fn count_known(&mut self, now: Now) {
        self.open = self.open.saturating_sub(1);
        if let Some(draft) = self.draft.as_mut().filter(|_| self.open == 0) {
            draft.reconciled_at.get_or_insert(now.unix);
        }
    }

    pub(super) fn note(&mut self, now: Now, events: &[Event]) {
        for event in events {
            match event {
                Event::Started { .. } => {
                    if let Some(draft) = &mut self.draft {
                        draft.failover.first_dispatch_at.get_or_insert(now.unix);
                    }
                }
                Event::AttemptLost { job, fence, .. } => self.attempt_lost(now, *job, *fence),
                _ => {}
            }
        }
    }

    fn attempt_lost(&mut self, now: Now, job: JobId, fence: Fence) {
        let Some(draft) = &mut self.draft else { return };
        draft.failover.lost_attempts = draft.failover.lost_attempts.saturating_add(1);
        let Some((_, outcome)) = self.attempts.get_mut(&(job, fence)) else { return };
        let was_open = *outcome == FailoverOutcome::Open;
        *outcome = FailoverOutcome::Retried;
        if was_open {
            self.count_known(now);
        }
    }

    /// Returns the record of the report if it is time to write it and it has changed.
    pub(super) fn write(&mut self, now: Now) -> Option<Record> {
        if now.mono < self.next_write_at()? {
            return None;
        }
        self.due += 1;
        let full_report = self.full_report()?;
        if self.due >= WRITE_AFTER_MS.len() {
            self.attempts.clear();
        }
        let is_news = self.written.as_ref() != Some(&full_report);
        self.written = Some(full_report.clone());
        is_news.then(|| Record::FailoverReported(Box::new(full_report)))
    }

    /// Returns when the report is written next.
    pub(super) fn next_write_at(&self) -> Option<Mono> {
        self.draft.as_ref().and(WRITE_AFTER_MS.get(self.due)).map(|ms| self.begun_at.plus(*ms))
    }

    fn full_report(&self) -> Option<FailoverReport> {
        let mut full_report = self.draft.clone()?;
        let number = |wanted: &[FailoverOutcome]| {
            count(self.attempts.values().filter(|(_, outcome)| wanted.contains(outcome)).count())
        };
        full_report.kept = number(&[FailoverOutcome::Kept]);
        full_report.duplicate = number(&[FailoverOutcome::Duplicate]);
        full_report.failover.adopted = number(&[FailoverOutcome::Adopted]);
        full_report.failover.retried = number(&[FailoverOutcome::Retried, FailoverOutcome::Duplicate]);
        let outcome = |((job, _), (node, outcome)): (&(JobId, Fence), &(NodeId, FailoverOutcome))| FailoverJob {
            job: *job,
            node: *node,
            fate: *outcome,
        };
        full_report.fates = self.attempts.iter().take(FAILOVER_JOBS_MAX).map(outcome).collect();
        Some(full_report)
    }
}

fn count(n: usize) -> u32 {
    u32::try_from(n).unwrap_or(u32::MAX)
}
