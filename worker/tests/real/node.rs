//! Shared by the tests: a stand-in for a node, with a spawner, an output store and a work folder.

use relais_protocol::ids::{Epoch, Fence, JobId};
use relais_protocol::jobs::patience::{LeaseKind, Patience};
use relais_protocol::time::Mono;
use relais_protocol::time::UnixMs;
use relais_worker::lease::{AttemptLease, NodeLease};
const NOW: Mono = Mono(3_600_000);
/// Ends with the node's lease.
pub(crate) const SHORT_LEASE: AttemptLease = AttemptLease { kind: LeaseKind::Short, started_at: NOW };
/// Ends two minutes after the node's last report.
pub(crate) const LONG_LEASE: AttemptLease = AttemptLease { kind: LeaseKind::Growing, started_at: Mono(0) };

pub(crate) use relais_test_support::wait::eventually as until;
use relais_worker::executor::{AttemptResult, Clock, Exec, Executors, Grace, StopReason, Task};
use relais_worker::output::{Output, StreamLimits};
use relais_worker::spawner::Spawner;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// The program that stands in for `relais`.
pub(crate) const PROBE: &str = env!("CARGO_BIN_EXE_relais-worker-probe");

/// How long a condition may take to become true.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Job ids are unique across all nodes, as in production: the spawner uses them to find orphans.
static NEXT_JOB: AtomicU64 = AtomicU64::new(1);

/// The parts of a node that run jobs.
pub(crate) struct Node {
    pub(crate) executors: Executors,
    pub(crate) spawner: Spawner,
    pub(crate) output: Output,
    pub(crate) folder: tempfile::TempDir,
}

/// A clock that advances by a millisecond each time it is read.
pub(crate) fn clock() -> Clock {
    let now = AtomicU64::new(1_000);
    Arc::new(move || UnixMs(now.fetch_add(1, Ordering::Relaxed)))
}

impl Node {
    pub(crate) fn start() -> Self {
        Self::with_grace(Duration::from_millis(300))
    }

    pub(crate) fn with_grace(grace: Duration) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let spawner = Spawner::start(PROBE.into(), vec!["__spawner".to_owned()]).unwrap();
        let exec = Exec::new(spawner.clone(), clock()).with_grace(Grace(grace));
        let executors = Executors::standard(clock(), spawner.clone()).with("exec", Arc::new(exec));
        let output = Output::with_limits(folder.path().join("output"), StreamLimits::default()).unwrap();
        Self { executors, spawner, output, folder }
    }

    pub(crate) fn work(&self) -> PathBuf {
        self.folder.path().join("work")
    }

    /// Returns a path outside the work folder, for files that the processes of a test write.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(crate) fn task(&self, kind: &str, payload: Value) -> Task {
        let job = JobId(u128::from(NEXT_JOB.fetch_add(1, Ordering::Relaxed)));
        Task {
            job,
            fence: Fence::new(Epoch(1), 1),
            attempt: 1,
            kind: kind.to_owned(),
            payload: payload.to_string(),
            timeout_ms: None,
            node_name: "n1".to_owned(),
            extra_env: Vec::new(),
            work_dir: self.work(),
            lease: None,
            input: Default::default(),
            output: self.output.capture(job, 1),
            progress: None,
            fields: Default::default(),
        }
    }

    pub(crate) fn shell(&self, script: &str) -> Task {
        self.task("exec", json!({"command": ["sh", "-c", script]}))
    }

    /// Grants the node a lease of `ms`. On the node's clock, it is now an hour after the start.
    pub(crate) fn lease(&self, ms: u64) {
        let lease = NodeLease { sent_at: NOW, lease_ms: ms, patience: Patience::default(), backdated_ms: 0 };
        self.spawner.set_lease(Some(lease), NOW, relais_worker::spawner::boot_ms());
    }

    /// Runs a task without stopping it.
    pub(crate) async fn run(&self, task: Task) -> AttemptResult {
        let (_sender, stop) = watch::channel(None);
        self.executors.run(task, stop).await
    }

    /// Starts a task in the background. The returned sender stops it.
    pub(crate) fn begin(
        &self,
        task: Task,
    ) -> (tokio::task::JoinHandle<AttemptResult>, watch::Sender<Option<StopReason>>) {
        let (sender, stop) = watch::channel(None);
        let executors = self.executors.clone();
        (tokio::spawn(async move { executors.run(task, stop).await }), sender)
    }

    /// Runs a task into a time-out of 200 ms. Its clock stands still until `is_ready` holds, so a slow start does not
    /// use up that time.
    pub(crate) async fn time_out(&self, mut task: Task, is_ready: impl Fn() -> bool) -> AttemptResult {
        const STEP: Duration = Duration::from_millis(5);
        task.timeout_ms = Some(200);
        tokio::time::pause();
        let (ended, _stop) = self.begin(task);
        let mut waited = Duration::ZERO;
        while !is_ready() {
            assert!(waited < TIMEOUT, "the task is not ready within {TIMEOUT:?}");
            // A paused clock jumps to the next timer when the runtime is idle, so this loop keeps it busy.
            std::thread::sleep(STEP);
            tokio::task::yield_now().await;
            waited += STEP;
        }
        tokio::time::resume();
        ended.await.unwrap()
    }
}

/// Returns the process ids in a file, one on each line.
pub(crate) fn pids(path: &Path) -> Vec<i32> {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    text.split_ascii_whitespace().filter_map(|pid| pid.parse().ok()).collect()
}

/// Returns whether a process is running. A process that has ended but was not waited for is not.
pub(crate) fn is_alive(pid: i32) -> bool {
    let Ok(stat) = std::fs::read_to_string(format!("/proc/{pid}/stat")) else { return false };
    let state = stat[stat.rfind(')').unwrap() + 1..].split_ascii_whitespace().next().unwrap().to_owned();
    !matches!(state.as_str(), "Z" | "X")
}
