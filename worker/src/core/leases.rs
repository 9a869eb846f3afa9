//! The right of attempts to run. An attempt goes on while the lease of the node lasts, or its own grown lease.

use super::{Effect, InFlight, Running, Worker};
use relais_planted::is_planted;
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::job::{AttemptOutcome, ErrorKind, JobError};
use relais_protocol::record::{Finish, GrownLease};
use relais_protocol::spec::OnDisconnect;
use relais_protocol::time::Mono;

/// How many heartbeats a worker sends in the time of one lease.
const HEARTBEATS_PER_LEASE: u64 = 6;
/// If no input was processed for this long, this process or the machine was asleep.
const SLEPT_MS: u64 = 250;

impl Running {
    /// Returns whether only the lease of the node lets it run at this time.
    pub(super) fn needs_node_lease(&self, at: Mono) -> bool {
        self.on_disconnect == OnDisconnect::Stop && self.grown_lease_until.is_none_or(|until| until <= at)
    }
}

impl Worker {
    /// Returns whether the worker has a valid lease.
    #[must_use]
    pub fn is_leased(&self, now: Mono) -> bool {
        self.alone || self.lease_until.is_some_and(|until| now.plus(self.config.margin_ms) < until)
    }

    /// Returns how long the lease lasts from now on, in ms. The spawner gets this value, since it enforces the same
    /// lease. The lease counts from when the report that renewed it was sent. A single-node cluster needs no lease.
    #[must_use]
    pub fn lease_left_ms(&self, now: Mono) -> u64 {
        if self.alone {
            return u64::MAX;
        }
        self.lease_until.map_or(0, |until| until.since(now))
    }

    /// Returns what is left of the grown leases from now on. The spawner enforces them, too.
    pub fn grown_leases(&self, now: Mono) -> impl Iterator<Item = GrownLease> {
        self.running.iter().filter_map(move |(job, running)| {
            let until = running.grown_lease_until?;
            Some(GrownLease { job: *job, fence: running.fence, ms: until.since(now) })
        })
    }

    pub(super) fn renew_lease(&mut self, now: Mono, sent: &InFlight, lease_ms: u64) {
        let from = if is_planted("lease-from-answer") { now } else { sent.sent_at };
        // This can shorten it: a pair has longer leases, and the next dispatcher of three won't wait for those.
        self.lease_until = Some(from.plus(lease_ms));

        let heartbeat_ms = lease_ms / HEARTBEATS_PER_LEASE;
        if heartbeat_ms < self.config.heartbeat_ms {
            // The next heartbeat was planned for the longer lease, and could come after the end of this one.
            self.heartbeat_at = self.heartbeat_at.min(sent.sent_at.plus(heartbeat_ms));
        }
        self.config.heartbeat_ms = heartbeat_ms;
    }

    pub(super) fn renew_grown_leases(&mut self, sent: &InFlight, grown: &[GrownLease]) {
        for lease in grown {
            if let Some(running) = self.running.get_mut(&lease.job)
                && running.fence == lease.fence
            {
                running.grown_lease_until = Some(sent.sent_at.plus(lease.ms));
            }
        }
    }

    /// Detects that this process was asleep. Then the lease may have expired, but perhaps the whole cluster was asleep
    /// and no other node has taken over. So the worker asks the dispatcher before it kills any process.
    pub(super) fn detect_sleep(&mut self, now: Mono) {
        let slept = now.since(std::mem::replace(&mut self.last_input_at, now)) >= SLEPT_MS;
        if slept && !self.running.is_empty() && !self.is_leased(now) {
            self.confirm_until = now.plus(self.config.confirm_ms);
            // The answer to an earlier report would not renew the lease.
            self.in_flight.forget();
            self.heartbeat_at = now;
            self.no_report_before = now;
        }
    }

    /// Kills the attempts that must not outlive the lease, and reports them as lost. Otherwise the dispatcher might
    /// conclude that its order never arrived, and send it again.
    pub(super) fn enforce_lease(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        if self.is_leased(now) || self.running.is_empty() {
            return;
        }
        let is_confirming = now < self.confirm_until;
        let after_margin = now.plus(self.config.margin_ms);
        let stops =
            |running: &Running| running.needs_node_lease(after_margin) && !(is_confirming && running.is_process);
        let fenced = self.running.iter().filter(|(_, running)| stops(running));
        for key in fenced.map(|(job, running)| (*job, running.fence)).collect::<Vec<_>>() {
            self.counts.fenced += 1;
            if is_planted("fenced-not-reported") {
                continue;
            }
            self.unreported.insert(key);
            self.unsettled.insert(key, lease_expired_result(self.me, key));
        }
        self.kill_attempts(effects, stops);
    }
}

/// Returns the result of an attempt that was killed because the lease expired.
pub(super) fn lease_expired_result(node: NodeId, attempt: (JobId, Fence)) -> Finish {
    lost_result(node, attempt, "the lease of its node expired, so the node killed the attempt")
}

pub(super) fn lost_result(node: NodeId, (job, fence): (JobId, Fence), why: &str) -> Finish {
    Finish {
        job,
        fence,
        node,
        outcome: AttemptOutcome::Lost,
        exit_code: None,
        signal: None,
        error: Some(JobError { kind: ErrorKind::Lost, message: why.to_owned() }),
        result: None,
        progress: None,
        output_tail: Vec::new(),
        fields: Default::default(),
    }
}
