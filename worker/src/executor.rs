//! Executors run attempts. There is one executor for each job kind.
//!
//! An executor stops when it is told to, and returns how the attempt ended. It does not decide whether the job is
//! retried, whether the lease is valid, or what is reported to the dispatcher. It never returns an error itself: every
//! failure becomes part of the [`AttemptResult`].

mod exec;
pub mod handler;
mod http;
mod input;
pub mod kind;
mod noop;
pub mod origin;

pub use exec::{
    Artifacts, ContainerSettings, Containers, DiskSpace, DrainingInstances, Exec, FetchError, FileStore, Grace,
    HealthyInstance, HealthyInstances, JobUsers, Location, NotIsolated, UserError, check_isolation, clear_work_folder,
    hash_of,
};
pub use http::Http;
pub use input::{InputError, InputSource, NewCheckpoint, TaskInput};
pub use noop::Noop;

use crate::lease::AttemptLease;
use crate::mask::Masks;
use crate::output::{Capture, OutputSummary, Stream};
use futures::future::BoxFuture;
use relais_protocol::fields::{Fields, of};
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::jobs::job::ErrorKind;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::usage::Usage;
use relais_protocol::json_text::Json;
use relais_protocol::time::{UnixMs, duration_text};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::watch;

/// Returns the wall-clock time.
pub type Clock = Arc<dyn Fn() -> UnixMs + Send + Sync>;

/// Receives the content of an attempt's progress file after each change (trimmed, up to 1 KiB).
pub type ProgressSink = Arc<dyn Fn(String) + Send + Sync>;

/// Tells an executor to stop. The value is `None` until then. Later values may be more urgent than earlier ones.
pub type StopSignal = watch::Receiver<Option<StopReason>>;

/// An attempt to run.
pub struct Task {
    /// The job.
    pub job: JobId,
    /// The fencing token of this attempt.
    pub fence: Fence,
    /// The number of this attempt, from 1.
    pub attempt: u16,
    /// The job kind. It selects the executor.
    pub kind: String,
    /// The JSON text of the payload. Its format depends on the kind.
    pub payload: String,
    /// The optional fields of the order, such as files and limits.
    pub fields: Fields<of::StartOrder>,
    /// The time-out of the attempt.
    pub timeout_ms: Option<u64>,
    /// The name of this node, for the environment of the attempt.
    pub node_name: String,
    /// Additional environment variables. They override those of the payload.
    pub extra_env: Vec<(String, String)>,
    /// The folder for private folders, progress files and result files.
    pub work_dir: PathBuf,
    /// The spawner kills the attempt's processes when this lease ends.
    pub lease: Option<AttemptLease>,
    /// Stores the output.
    pub output: Capture,
    /// Receives the progress, if anything needs it.
    pub progress: Option<ProgressSink>,
    /// The parts that are not in the order. [`Executors::run`] fills them in.
    pub input: TaskInput,
}

impl Task {
    /// Returns the parsed payload.
    fn payload_json(&self) -> Json {
        Json::parse(&self.payload).unwrap_or_default()
    }
}

/// The reasons to stop an attempt, the most urgent last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StopReason {
    /// The job was cancelled: SIGTERM, grace period, SIGKILL.
    Cancel,
    /// The node is stopping: SIGTERM, grace period, SIGKILL.
    Shutdown,
    /// The attempt has lost its right to run, and another node may start the job: SIGKILL at once.
    Fenced,
}

/// The outcome of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The attempt succeeded.
    Succeeded,
    /// The attempt failed.
    Failed,
    /// The attempt was stopped by its time-out.
    TimedOut,
    /// The attempt was stopped for another reason, see [`AttemptResult::stopped`].
    Cancelled,
    /// The node is at fault: it lacked disk space, memory or descriptors to start the attempt, or its spawner died. The
    /// job has not failed, so it runs again.
    NodeFault,
}

/// The result of an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AttemptResult {
    /// The outcome.
    pub outcome: Outcome,
    /// The exit code, if a process ended with one.
    pub exit_code: Option<i32>,
    /// The number of the signal that ended the process.
    pub signal: Option<i32>,
    /// Type and message of the error, unless the attempt succeeded.
    pub error: Option<(ErrorKind, String)>,
    /// Why the attempt was stopped, if it was.
    pub stopped: Option<StopReason>,
    /// The result as JSON text, up to 64 KiB.
    pub result: Option<String>,
    /// The latest progress text.
    pub progress: Option<String>,
    /// The CPU time and memory of its processes, if it had any.
    pub usage: Option<Usage>,
    /// A summary of the output.
    pub output: OutputSummary,
    /// When the attempt started.
    pub started_at: UnixMs,
    /// When the attempt ended.
    pub finished_at: UnixMs,
}

/// The result of an attempt without its output and times.
pub(crate) struct AttemptStatus {
    outcome: Outcome,
    exit_code: Option<i32>,
    signal: Option<i32>,
    error: Option<(ErrorKind, String)>,
    stopped: Option<StopReason>,
    result: Option<String>,
    progress: Option<String>,
    usage: Option<Usage>,
}

impl AttemptStatus {
    fn new(outcome: Outcome, error: Option<(ErrorKind, String)>) -> Self {
        Self { outcome, exit_code: None, signal: None, error, stopped: None, result: None, progress: None, usage: None }
    }

    fn succeeded() -> Self {
        Self::new(Outcome::Succeeded, None)
    }

    fn failed(error_type: ErrorKind, message: impl Into<String>) -> Self {
        Self::new(Outcome::Failed, Some((error_type, message.into())))
    }

    fn node_fault(message: impl Into<String>) -> Self {
        Self::new(Outcome::NodeFault, Some((ErrorKind::Spawn, message.into())))
    }

    fn timed_out(timeout_ms: u64) -> Self {
        let message =
            format!("timed out after {}; if the job needs more time, increase `timeout`", duration_text(timeout_ms));
        Self::new(Outcome::TimedOut, Some((ErrorKind::Timeout, message)))
    }

    fn stopped(stop: StopReason) -> Self {
        let message = match stop {
            StopReason::Cancel => "stopped because the job was cancelled",
            StopReason::Shutdown => "stopped because its node was shutting down",
            StopReason::Fenced => "killed because its lease ended while its node was cut off from the dispatcher",
        };
        let error = Some((ErrorKind::Cancelled, message.to_owned()));
        Self { stopped: Some(stop), ..Self::new(Outcome::Cancelled, error) }
    }

    fn with(self, output: Capture, started_at: UnixMs, finished_at: UnixMs) -> AttemptResult {
        self.after(output.finish(), started_at, finished_at)
    }

    fn after(self, output: OutputSummary, started_at: UnixMs, finished_at: UnixMs) -> AttemptResult {
        AttemptResult {
            outcome: self.outcome,
            exit_code: self.exit_code,
            signal: self.signal,
            error: self.error,
            stopped: self.stopped,
            result: self.result,
            progress: self.progress,
            usage: self.usage,
            output,
            started_at,
            finished_at,
        }
    }
}

/// Runs the attempts of one job kind.
pub trait Executor: Send + Sync {
    /// Runs an attempt. When the future completes, nothing of the attempt is left running.
    fn run(self: Arc<Self>, task: Task, stop: StopSignal) -> BoxFuture<'static, AttemptResult>;

    /// Returns the result of an attempt that does no work, or `None` if it has to be run. Such an attempt needs no task
    /// and no output, and can't be stopped.
    fn immediate_result(&self, _payload: &str, _attempt: u16) -> Option<AttemptResult> {
        None
    }
}

/// The executors of a node, by job kind. Cheap to clone.
#[derive(Clone)]
pub struct Executors {
    kinds: BTreeMap<String, Arc<dyn Executor>>,
    clock: Clock,
    source: Option<Arc<dyn InputSource>>,
    masks: Masks,
}

impl Executors {
    /// Creates an empty set of executors.
    #[must_use]
    pub fn new(clock: Clock) -> Self {
        Self { kinds: BTreeMap::new(), clock, source: None, masks: Masks::default() }
    }

    /// Creates the executors of the built-in kinds.
    #[must_use]
    pub fn built_in(tools: &kind::Tools) -> Self {
        let executors =
            JobKind::ALL.into_iter().filter_map(|kind| Some((kind.name().to_owned(), tools.executor(kind)?)));
        Self { kinds: executors.collect(), ..Self::new(tools.clock.clone()) }
    }

    /// The same without a cluster, and so without copies and messages.
    #[must_use]
    pub fn standard(clock: Clock, spawner: crate::spawner::Spawner) -> Self {
        let exec = Arc::new(Exec::new(spawner, clock.clone()));
        Self::built_in(&kind::Tools { exec, clock, copy: None, message: None })
    }

    /// Sets where attempts get their secrets and checkpoints. Without it, they have none.
    #[must_use]
    pub fn with_input(self, source: Arc<dyn InputSource>) -> Self {
        Self { source: Some(source), ..self }
    }

    /// Adds or replaces the executor of a kind.
    #[must_use]
    pub fn with(mut self, kind: &str, executor: Arc<dyn Executor>) -> Self {
        self.kinds.insert(kind.to_owned(), executor);
        self
    }

    /// Returns the job kinds that this node can run, in order.
    pub fn kinds(&self) -> impl Iterator<Item = &str> {
        self.kinds.keys().map(String::as_str)
    }

    /// Returns the result of an attempt that does no work, see [`Executor::immediate_result`].
    #[must_use]
    pub fn immediate_result(&self, kind: &str, payload: &str, attempt: u16) -> Option<AttemptResult> {
        self.kinds.get(kind)?.immediate_result(payload, attempt)
    }

    /// Runs an attempt. If there is no executor for its kind, it fails with the error type `spawn`. Dropping the future
    /// kills the attempt's processes.
    pub async fn run(&self, task: Task, stop: StopSignal) -> AttemptResult {
        if let Some(executor) = self.kinds.get(&task.kind) {
            return match &self.source {
                Some(source) => input::run(source, &self.masks, Arc::clone(executor), &self.clock, task, stop).await,
                None => Arc::clone(executor).run(task, stop).await,
            };
        }
        let known: Vec<&str> = self.kinds().collect();
        let message = format!(
            "node `{}` can't run jobs of kind `{}` (it supports {}); start a node that supports this kind",
            task.node_name,
            task.kind,
            known.join(", ")
        );
        let now = (self.clock)();
        AttemptStatus::failed(ErrorKind::Spawn, message).with(task.output, now, now)
    }
}

/// Runs an attempt that needs no process. `work` returns its result as JSON text, or its error.
pub fn run_in_node<W>(task: Task, stop: StopSignal, clock: Clock, work: W) -> BoxFuture<'static, AttemptResult>
where
    W: for<'a> FnOnce(&'a Task) -> BoxFuture<'a, Result<String, (ErrorKind, String)>> + Send + 'static,
{
    Box::pin(async move {
        let started_at = clock();
        let working = work(&task);
        let ended = async move {
            match working.await {
                Ok(result) => AttemptStatus { result: Some(result), ..AttemptStatus::succeeded() },
                Err((kind, message)) => AttemptStatus::failed(kind, message),
            }
        };
        let status = run_with_limits(ended, task.timeout_ms, stop).await;
        status.with(task.output, started_at, clock())
    })
}

/// Runs `work` until it completes, is stopped, or times out. `work` must clean up when it is dropped.
async fn run_with_limits(
    work: impl Future<Output = AttemptStatus>,
    timeout_ms: Option<u64>,
    mut stop: StopSignal,
) -> AttemptStatus {
    tokio::select! {
        status = work => status,
        reason = wait_for_stop(&mut stop, None) => AttemptStatus::stopped(reason),
        ms = wait_for_timeout(timeout_ms) => AttemptStatus::timed_out(ms),
    }
}

/// Waits for a timeout and returns it in ms. Never completes if there is none.
async fn wait_for_timeout(timeout_ms: Option<u64>) -> u64 {
    let Some(ms) = timeout_ms else { return std::future::pending().await };
    tokio::time::sleep(std::time::Duration::from_millis(ms)).await;
    ms
}

/// Waits for a reason to stop that is more urgent than `known`. Never completes if the sender is gone.
async fn wait_for_stop(stop: &mut StopSignal, known: Option<StopReason>) -> StopReason {
    let reason = match stop.wait_for(|reason| *reason > known).await {
        Ok(reason) => *reason,
        Err(_) => None,
    };
    match reason {
        Some(reason) => reason,
        None => std::future::pending().await,
    }
}

/// Writes a message of Relais to the attempt's stderr.
async fn write_message(output: &Capture, text: &str) {
    output.write(Stream::Stderr, format!("relais: {text}\n").into_bytes()).await;
}
