//! External workers: their requests for jobs and their heartbeats.
//!
//! When a worker disconnects while it waits, its request is withdrawn, so that no job is leased to a worker that is
//! gone. A request waits at the dispatcher for a short time only and is then repeated, so that a new dispatcher soon
//! forgets the requests of a node that died.

use crate::base::client::{DispatcherClient, HOLD_LIMIT, PAUSE};
use relais_core::dispatcher::Space;
use relais_host::failure::ProposeFailed;
use relais_protocol::ids::LeaseRequestId;
use relais_protocol::jobs::lease::{HeartbeatAnswer, LeaseGrant, LeaseHeartbeat, LeasePoll, LeaseRequest};
use relais_protocol::message::{Call, Reply};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// Time for an answer, in addition to the requested wait.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// How long a request waits at the dispatcher before it is repeated.
const SLICE: Duration = Duration::from_secs(2);
/// The number of lease requests of this node that wait at the dispatcher at once. Further ones wait here. Each needs a
/// stream to the dispatcher, and other requests need some, too.
pub(crate) const REQUESTS_MAX: usize = 128;

/// Withdraws a lease request when it is dropped, unless it was answered.
struct OpenRequest {
    client: Arc<DispatcherClient>,
    id: LeaseRequestId,
    answered: bool,
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        if !self.answered {
            self.client.node.runtime.spawn(self.client.clone().withdraw(self.id));
        }
    }
}

impl DispatcherClient {
    /// Requests jobs for an external worker. Returns when there are some, or after `wait`. Dropping the future
    /// withdraws the request.
    pub(crate) async fn lease(
        self: Arc<Self>,
        request: LeaseRequest,
        wait: Duration,
    ) -> Result<LeaseGrant, ProposeFailed> {
        let mut open_request = OpenRequest { client: self.clone(), id: request.id, answered: false };
        let deadline = Instant::now() + wait;
        let held_until = deadline.max(self.hold_until());
        let mut again = false;
        loop {
            if self.shortages.space() == Space::Out {
                return Err(ProposeFailed::DiskFull);
            }
            let mut changed = self.node.election.changed();
            let result = tokio::select! {
                result = self.try_lease(&request, deadline, again) => result,
                // The node that was asked is no longer the dispatcher. An answer may never come.
                () = changed.dispatcher_changes() => None,
            };
            again = result.is_none();
            match result {
                Some(granted) if granted.leases.is_empty() && Instant::now() < deadline => {}
                Some(granted) => {
                    open_request.answered = true;
                    return Ok(granted);
                }
                None if Instant::now() >= held_until => {
                    return Err(ProposeFailed::NoDispatcher(self.why_no_dispatcher()));
                }
                None => sleep(PAUSE).await,
            }
        }
    }

    /// Sends the request to the dispatcher once; `None` if no answer came.
    async fn try_lease(&self, request: &LeaseRequest, deadline: Instant, again: bool) -> Option<LeaseGrant> {
        let at_once = Instant::now() + PAUSE;
        let Ok(Ok(_turn)) = timeout_at(deadline.max(at_once), self.lease_permits.acquire()).await else {
            return Some(LeaseGrant::default());
        };
        let dispatcher = self.node.election.view().dispatcher?;
        let wait = deadline.saturating_duration_since(Instant::now()).min(SLICE);
        let (poll, limit) =
            (LeasePoll { ask: request.clone(), wait_ms: wait.as_millis() as u64, again }, wait + ANSWER_LIMIT);
        if dispatcher == self.node.id {
            self.note_worker(request);
            return self.node.dispatcher.ask(poll).await.ok();
        }
        self.node.counters.forwarded.fetch_add(1, Ordering::Relaxed);
        match self.node.call(dispatcher, &Call::Lease(Box::new(poll)), limit).await? {
            Reply::LeaseGrant(granted) => Some(granted),
            _ => None,
        }
    }

    async fn withdraw(self: Arc<Self>, request: LeaseRequestId) {
        let deadline = self.hold_until();
        while Instant::now() < deadline {
            match self.node.election.view().dispatcher {
                Some(dispatcher) if dispatcher == self.node.id => return self.node.dispatcher.withdraw(request),
                Some(dispatcher)
                    if self.node.call(dispatcher, &Call::Withdraw(request), HOLD_LIMIT).await.is_some() =>
                {
                    return;
                }
                _ => sleep(PAUSE).await,
            }
        }
    }

    /// Sends the heartbeat of an external worker to the dispatcher.
    pub(crate) async fn heartbeat(
        self: Arc<Self>,
        heartbeat: LeaseHeartbeat,
    ) -> Result<HeartbeatAnswer, ProposeFailed> {
        let deadline = self.hold_until();
        loop {
            let mut changed = self.node.election.changed();
            let result = tokio::select! {
                result = timeout_at(deadline, self.try_heartbeat(&heartbeat)) => result.unwrap_or_default(),
                () = changed.dispatcher_changes() => None,
            };
            match result {
                Some(answer) if answer != HeartbeatAnswer::Busy => return Ok(answer),
                _ if Instant::now() < deadline => sleep(PAUSE).await,
                _ => return Err(ProposeFailed::NoDispatcher(self.why_no_dispatcher())),
            }
        }
    }

    async fn try_heartbeat(&self, heartbeat: &LeaseHeartbeat) -> Option<HeartbeatAnswer> {
        let dispatcher = self.node.election.view().dispatcher?;
        if dispatcher == self.node.id {
            return Some(self.node.dispatcher.heartbeat(heartbeat.clone()).await);
        }
        match self.node.call(dispatcher, &Call::Heartbeat(heartbeat.clone()), HOLD_LIMIT).await? {
            Reply::HeartbeatReply(answer) => Some(answer),
            _ => None,
        }
    }

    /// Answers a lease request that another node has forwarded.
    pub(crate) async fn lease_here(&self, poll: LeasePoll) -> Reply {
        self.note_worker(&poll.ask);
        match self.node.dispatcher.ask(poll).await {
            Ok(granted) => Reply::LeaseGrant(granted),
            Err(rejection) => self.reply_of(rejection),
        }
    }
}
