//! Tests of starts that hang in the kernel, as on a network share whose server is silent.

use super::node::{Node, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use relais_protocol::jobs::job::ErrorKind;
use relais_worker::executor::{AttemptResult, Outcome, StopReason};
use rustix::process::{Resource, Rlimit, getrlimit, prlimit};
use serde_json::json;
use std::process::Stdio;
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Writes a program, and takes a file lease on it. Whoever opens the program waits until this process has ended.
const HOLDER: &str = r#"
import fcntl, os, pathlib, signal, sys
pathlib.Path("program").write_text(sys.argv[1])
os.chmod("program", 0o755)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGIO])
fcntl.fcntl(os.open("program", os.O_RDONLY), fcntl.F_SETLEASE, fcntl.F_WRLCK)
pathlib.Path("held").touch()
signal.sigwait([signal.SIGIO])
pathlib.Path("opened").touch()
sys.stdin.read()
"#;

struct HungStart {
    node: Node,
    holder: Child,
    ended: JoinHandle<AttemptResult>,
    stop: watch::Sender<Option<StopReason>>,
}

impl HungStart {
    async fn begin(interpreter: &str) -> Self {
        let node = Node::start();
        let script = format!("#!{interpreter}\n: > {}\n", node.path("ran").display());
        let mut python = Command::new("python3");
        python.args(["-c", HOLDER, &script]).current_dir(node.folder.path()).stdin(Stdio::piped());
        let holder = python.kill_on_drop(true).spawn().unwrap();
        until("the program is held", || node.path("held").exists()).await;

        let mut task = node.task("exec", json!({"command": [node.path("program")]}));
        task.lease = Some(crate::node::SHORT_LEASE);
        let (ended, stop) = node.begin(task);
        until("the start hangs", || node.path("opened").exists()).await;

        assert_eq!(node.run(node.shell("exit 0")).await.outcome, Outcome::Succeeded, "other jobs start");
        assert_eq!(node.spawner.check().await, Ok(()));
        Self { node, holder, ended, stop }
    }

    async fn end_without_running(mut self) -> AttemptResult {
        let ended = self.ended.await.unwrap();
        self.holder.kill().await.unwrap();
        assert_eq!(self.node.run(self.node.shell("exit 0")).await.outcome, Outcome::Succeeded);
        assert!(!self.node.path("ran").exists());
        ended
    }

    async fn release(mut self) -> AttemptResult {
        self.holder.kill().await.unwrap();
        self.ended.await.unwrap()
    }
}

#[tokio::test]
#[ignore = "needs python3"]
async fn a_hung_start_ends_with_a_cancel_the_lease_or_the_spawner() {
    let hung = HungStart::begin("/bin/sh").await;
    hung.stop.send_replace(Some(StopReason::Cancel));
    assert_eq!(hung.end_without_running().await.stopped, Some(StopReason::Cancel));

    let hung = HungStart::begin("/bin/sh").await;
    hung.node.lease(0);
    assert_eq!(hung.end_without_running().await.stopped, Some(StopReason::Fenced));

    let hung = HungStart::begin("/bin/sh").await;
    kill(Pid::from_raw(hung.node.spawner.pid() as i32), Signal::SIGKILL).unwrap();
    assert_eq!(hung.end_without_running().await.outcome, Outcome::NodeFault);
}

#[tokio::test]
#[ignore = "needs python3"]
async fn a_slow_start_ends_like_a_quick_one() {
    let ended = HungStart::begin("/bin/sh").await.release().await;
    assert_eq!(ended.outcome, Outcome::Succeeded);

    let ended = HungStart::begin("/no/such/shell").await.release().await;
    let (kind, message) = ended.error.unwrap();
    assert!(kind == ErrorKind::Spawn && message.contains("/no/such/shell"), "{message}");
}

#[tokio::test]
async fn a_job_that_was_stopped_before_its_start_gets_no_process() {
    let node = Node::start();
    let (_sender, stop) = watch::channel(Some(StopReason::Fenced));
    let ended = node.executors.run(node.shell("exit 0"), stop).await;
    assert_eq!((ended.stopped, ended.exit_code, ended.signal), (Some(StopReason::Fenced), None, None));
}

#[tokio::test]
async fn the_check_says_whether_processes_can_start() {
    let node = Node::start();
    assert_eq!(node.spawner.check().await, Ok(()));

    let spawner = rustix::process::Pid::from_raw(node.spawner.pid() as i32);
    let few = Rlimit { current: Some(4), ..getrlimit(Resource::Nofile) };
    let before = prlimit(spawner, Resource::Nofile, few).unwrap();
    assert!(node.spawner.check().await.unwrap_err().contains("open files"));

    prlimit(spawner, Resource::Nofile, before).unwrap();
    assert_eq!(node.spawner.check().await, Ok(()));
}
