//! Renews the node's lease, and kills the attempts whose own [leases](crate::lease) have ended.

use super::{Effect, Worker};
use crate::lease::{AttemptLease, NodeLease};
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::jobs::job::{AttemptOutcome, ErrorKind, JobError};
use relais_protocol::record::Finish;
use relais_protocol::time::Mono;

/// How many heartbeats a worker sends in the time of one lease.
const HEARTBEATS_PER_LEASE: u64 = 6;

impl Worker {
    /// Returns whether the node may start attempts.
    #[must_use]
    pub fn is_leased(&self, now: Mono) -> bool {
        self.alone || now.plus(self.config.margin_ms) < self.lease.until()
    }

    /// Returns the node's lease, or `None` in a single-node cluster, where nothing expires.
    #[must_use]
    pub fn lease(&self) -> Option<NodeLease> {
        (!self.alone).then_some(self.lease)
    }

    /// Returns the lease of a running attempt, unless it needs none.
    #[must_use]
    pub fn lease_of(&self, job: JobId) -> Option<AttemptLease> {
        self.running.get(&job)?.lease
    }

    /// This can shorten the lease: a pair has longer ones, and the next dispatcher of three won't wait for those.
    pub(super) fn renew_lease(&mut self, lease: NodeLease) {
        self.lease = lease;

        let heartbeat_ms = lease.lease_ms / HEARTBEATS_PER_LEASE;
        if heartbeat_ms < self.config.heartbeat_ms {
            // The next heartbeat was planned for the longer lease, and could come after the end of this one.
            self.heartbeat_at = self.heartbeat_at.min(lease.sent_at.plus(heartbeat_ms));
        }
        self.config.heartbeat_ms = heartbeat_ms;
    }

    /// Kills the attempts whose leases have ended. Each is reported once it is really gone. If this process was frozen, it may
    /// even have succeeded in the meantime.
    pub(super) fn enforce_leases(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        if self.is_leased(now) {
            return;
        }

        let horizon = now.plus(self.config.margin_ms);
        let kills_all = relais_planted::is_planted("expired-lease-kills");
        for (job, running) in &mut self.running {
            if running.lease.take_if(|attempt| kills_all || self.lease.end_of(*attempt) <= horizon).is_some() {
                running.stopping = true;
                self.counts.fenced += 1;
                effects.push(Effect::Stop { job: *job, fence: running.fence, kill: true });
            }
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
