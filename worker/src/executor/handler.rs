//! Custom job kinds: async functions of the program that embeds the node.
//!
//! Handlers run on their own threads, so a handler that computes does not block the journal or other executors. When a
//! handler must stop, it is notified and has a grace period to end. After that its future is dropped at its next
//! `await`. A thread that it blocks can't be interrupted.

use super::{
    AttemptResult, AttemptStatus, Clock, Executor, Outcome, ProgressSink, StopReason, StopSignal, Task, TaskInput,
    wait_for_stop, wait_for_timeout,
};
use futures::future::{BoxFuture, FutureExt};
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::jobs::job::ErrorKind;
use relais_protocol::jobs::job_checkpoint::CHECKPOINT_BYTES_MAX;
use relais_protocol::jobs::lease::{PROGRESS_BYTES_MAX, RESULT_BYTES_MAX};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::{JoinError, JoinHandle};

/// How long a handler may take to end after it was asked to.
const GRACE_PERIOD: Duration = Duration::from_secs(5);

/// One attempt, as its handler sees it.
pub struct Call {
    /// The job.
    pub job: JobId,
    /// The number of this attempt among all attempts of the job, from 1.
    pub attempt: u16,
    /// The fencing token of this attempt. It grows with each attempt of the job. A resource that remembers the highest
    /// token can reject requests of older attempts.
    pub fence: Fence,
    /// The job's kind.
    pub kind: String,
    /// The job's payload.
    pub payload: Value,
    /// The name of this node.
    pub node: String,
    cancelled: watch::Receiver<bool>,
    progress: Option<ProgressSink>,
    input: TaskInput,
}

impl Call {
    /// Completes when the attempt must stop: the job is cancelled, its time-out has passed, or its node stops. A result
    /// that the handler returns after that is ignored.
    pub async fn cancelled(&self) {
        let mut cancelled = self.cancelled.clone();
        if cancelled.wait_for(|cancelled| *cancelled).await.is_err() {
            // The sender is gone, so this future is about to be dropped.
            std::future::pending::<()>().await;
        }
    }

    /// Returns whether the attempt must stop.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        *self.cancelled.borrow()
    }

    /// Reports progress. Only the first 1 KiB of the text is kept.
    pub fn progress(&self, text: &str) {
        let mut end = text.len().min(PROGRESS_BYTES_MAX);
        while !text.is_char_boundary(end) {
            end -= 1;
        }
        if let Some(sink) = &self.progress {
            sink(text[..end].to_owned());
        }
    }

    /// Returns the checkpoint that an earlier attempt of the job has saved.
    #[must_use]
    pub fn checkpoint(&self) -> Option<&str> {
        self.input.checkpoint.as_deref()
    }

    /// Saves a checkpoint for the next attempt. The call is cheap and does not wait: see `docs/reference/checkpoints.md`.
    ///
    /// # Errors
    /// The text is longer than 4 KiB.
    pub fn save_checkpoint(&self, text: &str) -> Result<(), HandlerError> {
        if text.len() > CHECKPOINT_BYTES_MAX {
            return Err(HandlerError::fatal(
                "the checkpoint is larger than 4 KiB; save only the position to resume from",
            ));
        }
        if let Some(save) = &self.input.save_checkpoint {
            save(text.to_owned());
        }
        Ok(())
    }
}

/// The error of a handler. With `?`, any other error becomes a retryable one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HandlerError {
    message: String,
    is_final: bool,
}

impl HandlerError {
    /// An error after which the job may be retried, if its retry policy allows that.
    #[must_use]
    pub fn retryable(message: impl Into<String>) -> Self {
        Self { message: message.into(), is_final: false }
    }

    /// An error that a retry can't fix. The job fails at once.
    #[must_use]
    pub fn fatal(message: impl Into<String>) -> Self {
        Self { message: message.into(), is_final: true }
    }
}

impl<E: std::error::Error> From<E> for HandlerError {
    fn from(error: E) -> Self {
        Self::retryable(error.to_string())
    }
}

/// The result of a handler: the job's result, or `null` for none.
pub type Handled = Result<Value, HandlerError>;

type Function = Arc<dyn Fn(Call) -> BoxFuture<'static, Handled> + Send + Sync>;

/// Handlers by job kind. Cheap to clone.
#[derive(Clone, Default)]
pub struct Handlers(BTreeMap<String, Function>);

impl Handlers {
    /// Adds or replaces the handler of a kind.
    #[must_use]
    pub fn with<F, Fut>(mut self, kind: &str, handler: F) -> Self
    where
        F: Fn(Call) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Handled> + Send + 'static,
    {
        self.0.insert(kind.to_owned(), Arc::new(move |call| handler(call).boxed()));
        self
    }

    /// Returns the kinds, in order.
    pub fn kinds(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Returns whether there are no handlers.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns an executor for each handler. The handlers run on `runtime`.
    pub fn executors(&self, clock: &Clock, runtime: &Handle) -> impl Iterator<Item = (&str, Arc<dyn Executor>)> {
        let make = |function: &Function| Handler {
            function: Arc::clone(function),
            runtime: runtime.clone(),
            clock: Arc::clone(clock),
            grace: GRACE_PERIOD,
        };
        self.0.iter().map(move |(kind, function)| (kind.as_str(), Arc::new(make(function)) as Arc<dyn Executor>))
    }
}

/// The executor of a custom kind.
struct Handler {
    function: Function,
    runtime: Handle,
    clock: Clock,
    grace: Duration,
}

/// The task of a handler. Dropping it aborts the task.
struct HandlerTask(JoinHandle<Handled>);

impl Drop for HandlerTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Handler {
    async fn attempt(&self, task: &mut Task, mut stop: StopSignal) -> AttemptStatus {
        let (cancel, cancelled) = watch::channel(false);
        let call = Call {
            job: task.job,
            attempt: task.attempt,
            fence: task.fence,
            kind: task.kind.clone(),
            payload: serde_json::from_str(&task.payload).unwrap_or_default(),
            node: task.node_name.clone(),
            cancelled,
            progress: task.progress.clone(),
            input: task.input.clone(),
        };
        let mut work = HandlerTask(self.runtime.spawn((self.function)(call)));
        let (stopped, status) = tokio::select! {
            // If the handler has already returned, that takes precedence over any reason to stop it.
            biased;
            handled = &mut work.0 => return status_of(handled),
            reason = wait_for_stop(&mut stop, None) => (Some(reason), AttemptStatus::stopped(reason)),
            ms = wait_for_timeout(task.timeout_ms) => (None, AttemptStatus::timed_out(ms)),
        };
        cancel.send_replace(true);
        if stopped == Some(StopReason::Fenced) {
            return status;
        }
        tokio::select! {
            _ = &mut work.0 => status,
            () = tokio::time::sleep(self.grace) => status,
            () = wait_for_lease_expiry(&mut stop) => AttemptStatus::stopped(StopReason::Fenced),
        }
    }
}

async fn wait_for_lease_expiry(stop: &mut StopSignal) {
    if stop.wait_for(|reason| *reason == Some(StopReason::Fenced)).await.is_err() {
        std::future::pending::<()>().await;
    }
}

fn status_of(handled: Result<Handled, JoinError>) -> AttemptStatus {
    match handled {
        Ok(Ok(Value::Null)) => AttemptStatus::succeeded(),
        Ok(Ok(value)) => {
            let text = value.to_string();
            if text.len() > RESULT_BYTES_MAX {
                let message = "the result is larger than 64 KiB; store the data elsewhere and return its location";
                return AttemptStatus::failed(ErrorKind::WorkerFinal, message);
            }
            AttemptStatus { result: Some(text), ..AttemptStatus::new(Outcome::Succeeded, None) }
        }
        Ok(Err(HandlerError { message, is_final: true })) => AttemptStatus::failed(ErrorKind::WorkerFinal, message),
        Ok(Err(HandlerError { message, .. })) => AttemptStatus::failed(ErrorKind::Worker, message),
        Err(error) => {
            AttemptStatus::failed(ErrorKind::Worker, format!("the job's handler panicked: {}", panic_text(error)))
        }
    }
}

fn panic_text(error: JoinError) -> String {
    let Ok(panic) = error.try_into_panic() else { return "its runtime shut down".to_owned() };
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default()
}

impl Executor for Handler {
    fn run(self: Arc<Self>, mut task: Task, stop: StopSignal) -> BoxFuture<'static, AttemptResult> {
        async move {
            let started_at = (self.clock)();
            let status = self.attempt(&mut task, stop).await;
            status.with(task.output, started_at, (self.clock)())
        }
        .boxed()
    }
}
