//! The dispatcher's interface to the rest of the node.

use super::DispatcherActor;
use super::messages::{ExplainTerm, Heartbeat, Notify, Propose, ReadProgress, RequestLeases, WorkerReport};
use parking_lot::Mutex;
use relais_core::dispatcher::{DispatcherCounters, Input, Rejection};
use relais_core::ledger::Event;
use relais_mailbox::Mailbox;
use relais_protocol::ids::{Fence, JobId, LeaseRequestId, NodeId};
use relais_protocol::jobs::lease::{HeartbeatAnswer, LeaseGrant, LeaseHeartbeat, LeasePoll};
use relais_protocol::message::{Report, ReportAnswer};
use relais_protocol::record::{Committed, Record};
use relais_protocol::time::UnixMs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

/// With this many messages waiting, new requests are rejected. Events from the journal are always accepted.
const DEPTH_MAX: usize = 50_000;

/// What the dispatcher publishes for heartbeats and metrics. Other threads can read it even if the actor is stuck.
#[derive(Default)]
pub struct DispatcherStatus {
    /// Monotonic time of the last progress. It doesn't advance while a batch is hanging.
    pub progress_ms: AtomicU64,
    /// Monotonic time of the last tick.
    pub last_active_ms: AtomicU64,
    /// The number of leases held by nodes, and by external workers.
    pub leases: (AtomicUsize, AtomicUsize),
    pub counts: Mutex<DispatcherCounters>,
    /// Whether the most recently applied dispatcher term belongs to this node.
    may_dispatch: AtomicBool,
}

/// A handle to the dispatcher actor. It is cheap to clone, and stays valid when the actor restarts.
#[derive(Clone, Default)]
pub struct DispatcherHandle {
    pub(super) mailbox: Arc<Mailbox<DispatcherActor>>,
    state: Arc<DispatcherStatus>,
}

impl DispatcherHandle {
    /// Commits records in one entry. Returns [`Rejection::Unknown`] if the actor restarted before it replied.
    pub async fn propose(&self, records: Vec<Record>) -> Result<Committed, Rejection> {
        if self.is_overloaded() {
            return Err(Rejection::NotDispatcher);
        }
        self.mailbox.request(Propose(records)).await.unwrap_or(Err(Rejection::Unknown))
    }

    /// Delivers a worker's report. Returns once the results in it are committed.
    pub async fn report(&self, report: Report) -> ReportAnswer {
        if self.is_overloaded() {
            return ReportAnswer::Busy;
        }
        self.mailbox.request(WorkerReport(Box::new(report))).await.unwrap_or(ReportAnswer::Busy)
    }

    /// Requests jobs for an external worker. Returns when jobs are available or the request's wait time has passed.
    pub async fn ask(&self, poll: LeasePoll) -> Result<LeaseGrant, Rejection> {
        if self.is_overloaded() {
            return Err(Rejection::NotDispatcher);
        }
        self.mailbox.request(RequestLeases(Box::new(poll))).await.unwrap_or(Err(Rejection::Unknown))
    }

    /// Cancels a lease request whose client has disconnected.
    pub fn withdraw(&self, request: LeaseRequestId) {
        self.input(Input::Withdraw(request));
    }

    /// Renews an external worker's lease.
    pub async fn heartbeat(&self, heartbeat: LeaseHeartbeat) -> HeartbeatAnswer {
        if self.is_overloaded() {
            return HeartbeatAnswer::Busy;
        }
        self.mailbox.request(Heartbeat(Box::new(heartbeat))).await.unwrap_or(HeartbeatAnswer::Busy)
    }

    /// Returns the latest progress that external workers reported for each of these attempts.
    pub async fn progress(&self, attempts: Vec<(JobId, Fence)>) -> Vec<Option<String>> {
        if self.is_overloaded() {
            return Vec::new();
        }
        self.mailbox.request(ReadProgress(attempts)).await.unwrap_or_default()
    }

    /// Delivers an event that needs no reply.
    pub fn input(&self, input: Input) {
        self.mailbox.tell(Notify(input));
    }

    /// Records why the next term is starting, and when the previous dispatcher's failure was suspected and confirmed.
    pub fn explain_term(&self, cause: &'static str, suspected_at: UnixMs, confirmed_at: Option<UnixMs>) {
        self.mailbox.tell(ExplainTerm { cause, suspected_at, confirmed_at });
    }

    #[must_use]
    pub fn state(&self) -> &DispatcherStatus {
        &self.state
    }

    /// Returns the number of waiting messages.
    #[must_use]
    pub fn depth(&self) -> usize {
        self.mailbox.depth()
    }

    fn is_overloaded(&self) -> bool {
        self.depth() >= DEPTH_MAX
    }
}

/// Passes applied events to the dispatcher on node `me` if it needs them. A node that is not the dispatcher only gets
/// events about new terms. Must be called in the order of the journal.
pub fn applied(handle: &DispatcherHandle, me: NodeId, events: &[Event]) {
    let promoted = events.iter().rev().find_map(|event| match event {
        Event::Promoted { node, .. } => Some(*node == me),
        _ => None,
    });
    let was_own = handle.state.may_dispatch.load(Ordering::Acquire);
    if let Some(is_own) = promoted {
        handle.state.may_dispatch.store(is_own, Ordering::Release);
    }
    if !events.is_empty() && (was_own || promoted.is_some()) {
        handle.input(Input::Applied(events.to_vec()));
    }
}
