//! The worker's interface to the rest of the node.

use super::WorkerActor;
use super::messages::{DeliverOrders, Notify, StopAccepting, Terminate};
use super::progress::Progress;
use crate::core::{Input, WorkerCounts};
use parking_lot::Mutex;
use relais_mailbox::Mailbox;
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::message::{Orders, OrdersAnswer};
use relais_protocol::time::Mono;
use std::sync::Arc;

/// What the worker publishes after each message. Other threads can read it even if the actor is stuck.
#[derive(Clone, Copy, Debug, Default)]
pub struct WorkerStatus {
    pub running: usize,
    /// Whether any running attempt is a job, as opposed to a service instance.
    pub runs_jobs: bool,
    /// The number of results that the dispatcher hasn't confirmed yet.
    pub unsettled: usize,
    /// Whether the worker has stopped accepting new attempts.
    pub is_finishing: bool,
    /// Whether it nevertheless starts work that can run nowhere else.
    pub starts_exclusive_work: bool,
    pub last_active_at: Mono,
    pub counts: WorkerCounts,
}

/// A handle to the worker actor. It is cheap to clone.
#[derive(Clone, Default)]
pub struct WorkerHandle {
    pub(super) mailbox: Arc<Mailbox<WorkerActor>>,
    pub(super) status: Arc<Mutex<WorkerStatus>>,
    pub(super) progress: Progress,
}

impl WorkerHandle {
    /// Delivers orders and waits for the answer. Returns `None` if the worker has stopped.
    pub async fn order(&self, orders: Orders) -> Option<OrdersAnswer> {
        self.mailbox.request(DeliverOrders(orders)).await
    }

    /// Delivers an event that needs no reply.
    pub fn input(&self, input: Input) {
        self.mailbox.tell(Notify(input));
    }

    /// Stops accepting new attempts. When this returns, [`Self::state`] includes every attempt that was started.
    pub async fn finish(&self) {
        self.mailbox.request(StopAccepting(Input::Finish)).await;
    }

    /// Like [`Self::finish`], but accepts work that can run nowhere else until the jobs that are running now have ended.
    pub async fn await_jobs(&self, stop_timeout_ms: Option<u64>) {
        self.mailbox.request(StopAccepting(Input::AwaitJobs(stop_timeout_ms))).await;
    }

    /// Tells all running attempts that the node is stopping. Processes get SIGTERM, and SIGKILL after their grace period.
    pub fn terminate(&self) {
        self.mailbox.tell(Terminate { spares_instances: false });
    }

    /// Like [`Self::terminate`], but leaves service instances running.
    pub fn terminate_jobs(&self) {
        self.mailbox.tell(Terminate { spares_instances: true });
    }

    #[must_use]
    pub fn state(&self) -> WorkerStatus {
        *self.status.lock()
    }

    /// Returns the latest progress text of an attempt that is running here.
    #[must_use]
    pub fn progress(&self, job: JobId, fence: Fence) -> Option<String> {
        self.progress.read((job, fence))
    }

    /// Returns the jobs that are running here.
    #[must_use]
    pub fn jobs(&self) -> Vec<JobId> {
        self.progress.jobs()
    }

    /// Returns the number of waiting messages.
    #[must_use]
    pub fn depth(&self) -> usize {
        self.mailbox.depth()
    }
}
