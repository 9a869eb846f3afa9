//! The worker's lease. Attempts are paused while it is expired, and killed if that lasts too long.

use super::{Effect, InFlight, Running, Worker};
use relais_planted::is_planted;
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::job::{AttemptOutcome, ErrorKind, JobError};
use relais_protocol::record::Finish;
use relais_protocol::spec::OnDisconnect;
use relais_protocol::time::Mono;

/// How many heartbeats a worker sends in the time of one lease.
const HEARTBEATS_PER_LEASE: u64 = 6;

#[derive(Clone, Copy)]
pub(super) struct Lease {
    from: Mono,
    until: Mono,
}

impl Worker {
    /// Returns whether the worker has a valid lease. Without one, the caller must pause the attempts that need it.
    #[must_use]
    pub fn is_leased(&self, now: Mono) -> bool {
        self.alone || self.lease.is_some_and(|lease| now.plus(self.config.margin_ms) < lease.until)
    }

    /// Returns how long the lease lasts from now on, in ms. The spawner gets this value, since it enforces the same
    /// lease. The lease counts from when the report that renewed it was sent. A single-node cluster needs no lease.
    #[must_use]
    pub fn lease_left_ms(&self, now: Mono) -> u64 {
        if self.alone {
            return u64::MAX;
        }
        self.lease.map_or(0, |lease| lease.until.since(now))
    }

    /// Returns how long a process may stay paused, in ms. The spawner enforces this, too.
    #[must_use]
    pub fn pause_limit_ms(&self) -> u64 {
        if is_planted("expired-lease-kills") { 0 } else { self.patience.longest_ms() }
    }

    pub(super) fn renew_lease(&mut self, now: Mono, sent: &InFlight, lease_ms: u64) {
        // Once the lease has expired, any attempt may have been reassigned. Only the answer to a heartbeat says which ones, and
        // only among those that the heartbeat listed.
        let lists_all_attempts =
            || sent.is_heartbeat && self.running.values().all(|running| running.started_at < sent.sent_at);
        if !self.is_leased(now) && !lists_all_attempts() {
            self.heartbeat_at = now;
            return;
        }

        let from = if is_planted("lease-from-answer") { now } else { sent.sent_at };
        // This can shorten it: a pair has longer leases, and the next dispatcher of three won't wait for those.
        self.lease = Some(Lease { from, until: from.plus(lease_ms) });

        let heartbeat_ms = lease_ms / HEARTBEATS_PER_LEASE;
        if heartbeat_ms < self.config.heartbeat_ms {
            // The next heartbeat was planned for the longer lease, and could come after the end of this one.
            self.heartbeat_at = self.heartbeat_at.min(sent.sent_at.plus(heartbeat_ms));
        }
        self.config.heartbeat_ms = heartbeat_ms;
    }

    /// Kills the attempts that were paused for too long, and reports them as lost. Otherwise the dispatcher might
    /// conclude that its order never arrived, and send it again.
    pub(super) fn enforce_lease(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        if self.is_leased(now) {
            self.paused_since = None;
            return;
        }

        // The pause counts from when it is noticed. A machine that wakes from a long sleep still asks before it kills anything,
        // because the whole cluster may have slept.
        let paused_since = *self.paused_since.get_or_insert(now);
        let is_overdue = |running: &Running| {
            running.on_disconnect == OnDisconnect::Stop && now >= self.end_of_pause(running, paused_since)
        };
        let overdue = self.running.iter().filter(|(_, running)| is_overdue(running));
        let overdue: Vec<(JobId, Fence)> = overdue.map(|(job, running)| (*job, running.fence)).collect();

        for attempt @ (job, fence) in overdue {
            self.running.remove(&job);
            self.counts.fenced += 1;
            effects.push(Effect::Stop { job, fence, kill: true });
            if !is_planted("fenced-not-reported") {
                let why = "its node was cut off from the dispatcher for too long, so the paused attempt was killed";
                self.unreported.insert(attempt);
                self.unsettled.insert(attempt, lost_result(self.me, attempt, why));
            }
        }
    }

    fn end_of_pause(&self, running: &Running, paused_since: Mono) -> Mono {
        match self.lease {
            // Pausing a task inside the node doesn't stop what it started elsewhere, such as a request that a server is still
            // processing. So the task is dropped before the dispatcher stops waiting for it.
            Some(lease) if !running.is_process => {
                let patience_ms = self.patience.for_age_ms(lease.from.since(running.started_at));
                lease.from.plus(patience_ms.min(self.pause_limit_ms()))
            }
            _ => paused_since.plus(self.pause_limit_ms()),
        }
    }
}

pub(super) fn lost_result(node: NodeId, (job, fence): (JobId, Fence), why: &str) -> Finish {
    Finish {
        job,
        fence,
        node,
        outcome: AttemptOutcome::Lost,
        exit_code: None,
        signal: None,
        error: Some(JobError { kind: ErrorKind::Lost, message: why.into() }),
        result: None,
        progress: None,
        output_tail: Vec::new(),
        fields: Default::default(),
    }
}
