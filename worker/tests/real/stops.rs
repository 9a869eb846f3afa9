//! Tests of stopping `exec` jobs: time-outs, cancels, leases. No process of a job may survive it.

use super::node::{Node, is_alive, pids, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use relais_protocol::fields::field;
use relais_protocol::jobs::job::ErrorKind;
use relais_worker::executor::{AttemptResult, Outcome, StopReason};
use serde_json::json;
use std::time::Duration;

#[tokio::test]
async fn a_timeout_sends_sigterm() {
    let node = Node::with_grace(Duration::from_secs(60));
    let ready = node.path("ready");
    let script = format!("trap 'echo bye; exit 0' TERM; : > {}; while true; do sleep 0.02; done", ready.display());
    let ended = node.time_out(node.shell(&script), || ready.exists()).await;
    assert_eq!((ended.outcome, ended.exit_code, ended.stopped), (Outcome::TimedOut, Some(0), None));
    assert_eq!(
        ended.error,
        Some((ErrorKind::Timeout, "timed out after 200ms; if the job needs more time, increase `timeout`".to_owned()))
    );
    assert!(
        ended.output.tail.windows(4).any(|part| part == b"bye\n"),
        "{:?}",
        String::from_utf8_lossy(&ended.output.tail)
    );
}

#[tokio::test]
async fn processes_that_ignore_sigterm_are_killed_with_their_group() {
    let node = Node::start();
    let seen = node.path("pids");
    let script = format!(
        "trap '' TERM; sh -c 'trap \"\" TERM; echo $$ >> {0}; sleep 600 & sleep 601' & echo $$ >> {0}; wait",
        seen.display()
    );
    let ended = node.time_out(node.shell(&script), || pids(&seen).len() == 2).await;
    assert_eq!((ended.outcome, ended.signal), (Outcome::TimedOut, Some(9)));
    assert!(!pids(&seen).into_iter().any(is_alive), "the result is returned after all processes have ended");
}

#[tokio::test]
async fn the_grace_of_a_job_replaces_that_of_the_node() {
    for (of_node, of_job, exit) in [(0, 600_000, (Some(7), None)), (600_000, 0, (None, Some(9)))] {
        let node = Node::with_grace(Duration::from_millis(of_node));
        let ready = node.path("ready");
        let on_term = if of_job > 0 { "sleep 0.2; exit 7" } else { "" };
        let mut task =
            node.shell(&format!("trap '{on_term}' TERM; : > {}; while :; do sleep 0.02; done", ready.display()));
        task.fields.set(field::Grace(of_job));
        let ended = node.time_out(task, || ready.exists()).await;
        assert_eq!((ended.outcome, (ended.exit_code, ended.signal)), (Outcome::TimedOut, exit));
    }
}

#[tokio::test]
async fn the_processes_behind_a_script_get_the_signal_and_the_grace() {
    for start in ["sh app; :", "setsid sh app; :", "env -i setsid sh app & wait", "(setsid sh app &); sleep 600"] {
        let node = Node::with_grace(Duration::from_secs(600));
        // It saves only when the shell in front has gone.
        let app = "trap 'while kill -0 $(cat front); do sleep 0.02; done; : > saved; exit' TERM
            : > ready; while :; do sleep 0.02; done";
        std::fs::write(node.path("app"), app).unwrap();

        let script = format!("cd {}; echo $$ > front; {start}", node.folder.path().display());
        let ended = node.time_out(node.shell(&script), || node.path("ready").exists()).await;
        assert!(ended.outcome == Outcome::TimedOut && node.path("saved").exists(), "{start}: {ended:?}");
    }
}

#[tokio::test]
async fn the_lease_ends_the_grace_of_a_process_behind_a_script() {
    let node = Node::with_grace(Duration::from_secs(600));
    let seen = node.path("pids");
    let script =
        format!("setsid sh -c 'trap \"\" TERM; echo $PPID >> {0}; echo $$ >> {0}; exec sleep 600'; :", seen.display());
    let mut task = node.shell(&script);
    task.lease = Some(crate::node::SHORT_LEASE);
    let (ended, stop) = node.begin(task);
    until("both run", || pids(&seen).len() == 2).await;

    stop.send_replace(Some(StopReason::Cancel));
    until("the script has ended", || !is_alive(pids(&seen)[0])).await;
    node.lease(0);
    assert_eq!(ended.await.unwrap().stopped, Some(StopReason::Fenced));
    assert!(!is_alive(pids(&seen)[1]));
}

#[tokio::test]
async fn a_suspended_process_gets_the_sigterm() {
    let node = Node::with_grace(Duration::from_secs(60));
    let seen = node.path("pid");
    let task = node.shell(&format!("echo $$ > {}; kill -STOP $$", seen.display()));
    let ended = node.time_out(task, || pids(&seen).into_iter().any(is_suspended)).await;
    assert_eq!((ended.outcome, ended.signal), (Outcome::TimedOut, Some(15)));
}

#[tokio::test]
async fn a_cancel_sends_sigterm_and_an_expired_lease_sigkill() {
    let node = Node::with_grace(Duration::from_secs(60));
    for (reason, signal) in [(StopReason::Cancel, 15), (StopReason::Shutdown, 15), (StopReason::Fenced, 9)] {
        let seen = node.path(&format!("pid-{signal}-{reason:?}"));
        let (ended, stop) = node.begin(node.shell(&format!("echo $$ > {}; exec sleep 600", seen.display())));
        until("it runs", || pids(&seen).len() == 1).await;
        stop.send_replace(Some(reason));
        let ended = ended.await.unwrap();
        assert_eq!((ended.outcome, ended.signal, ended.stopped), (Outcome::Cancelled, Some(signal), Some(reason)));
        assert_eq!(ended.error.unwrap().0, ErrorKind::Cancelled);
    }
}

#[tokio::test]
async fn an_expired_lease_overrides_a_cancel() {
    let node = Node::with_grace(Duration::from_secs(600));
    let seen = node.path("pid");
    let script =
        format!("trap 'echo heard >> {0}.heard' TERM; echo $$ > {0}; while true; do sleep 0.02; done", seen.display());
    let (ended, stop) = node.begin(node.shell(&script));
    until("it runs", || pids(&seen).len() == 1).await;
    stop.send_replace(Some(StopReason::Cancel));
    until("it has received the cancel", || node.path("pid.heard").exists()).await;
    stop.send_replace(Some(StopReason::Fenced));
    let ended = ended.await.unwrap();
    assert_eq!((ended.signal, ended.stopped), (Some(9), Some(StopReason::Fenced)));
}

#[tokio::test]
async fn the_spawner_enforces_the_lease_itself() {
    let node = Node::start();
    let (leased, kept) = (node.path("leased"), node.path("kept"));
    let mut task = node.shell(&format!("echo $$ > {}; exec sleep 600", leased.display()));
    task.lease = Some(crate::node::SHORT_LEASE);
    let (ended, _stop) = node.begin(task);
    let (other, stop_other) = node.begin(node.shell(&format!("echo $$ > {}; exec sleep 600", kept.display())));
    until("both run", || pids(&leased).len() == 1 && pids(&kept).len() == 1).await;
    node.lease(60_000);
    node.lease(150);
    let ended = ended.await.unwrap();
    assert_eq!((ended.outcome, ended.signal, ended.stopped), (Outcome::Cancelled, Some(9), Some(StopReason::Fenced)));
    assert!(is_alive(pids(&kept)[0]), "processes without a lease continue");
    let mark = node.path("late");
    let late = || {
        let mut task = node.shell(&format!("touch {}", mark.display()));
        task.lease = Some(crate::node::SHORT_LEASE);
        task
    };
    assert_ne!(node.run(late()).await.outcome, Outcome::Succeeded);
    assert!(!mark.exists(), "no process starts after the end of the lease");
    // A node that was frozen sends what it had queued before.
    node.lease(0);
    assert_ne!(node.run(late()).await.outcome, Outcome::Succeeded);
    assert!(!mark.exists(), "a lease that ended on its way starts no process");
    node.lease(600_000);
    assert_eq!(node.run(late()).await.outcome, Outcome::Succeeded);
    stop_other.send_replace(Some(StopReason::Fenced));
    assert_eq!(other.await.unwrap().signal, Some(9));
}

/// Returns whether a process is suspended, for example by SIGSTOP.
pub(crate) fn is_suspended(pid: i32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit(')').next().is_some_and(|rest| rest.trim_start().starts_with('T'))
}

fn signal(pid: i32, signal: Signal) {
    kill(Pid::from_raw(pid), signal).unwrap();
}

#[tokio::test]
async fn a_process_that_signals_itself_has_failed() {
    let node = Node::start();
    for signal in [1, 2, 9, 15] {
        let ended = node.run(node.shell(&format!("kill -{signal} $$; sleep 600"))).await;
        assert_eq!((ended.outcome, ended.signal, ended.stopped), (Outcome::Failed, Some(signal), None));
    }
}

#[tokio::test]
async fn jobs_that_are_signalled_together_with_their_node_have_not_failed() {
    let node = Node::start();
    let spawner = node.spawner.pid() as i32;
    let mut begun = Vec::new();
    for (trap, code, number) in
        [("true", None, Some(15)), ("trap 'exit 143' TERM", Some(143), None), ("trap 'exit 3' TERM", Some(3), None)]
    {
        let seen = node.path(&format!("pid-{}", begun.len()));
        let script = format!("{trap}; echo $$ > {}; while true; do sleep 0.02; done", seen.display());
        begun.push((node.begin(node.shell(&script)), seen, code, number));
    }
    until("all run", || begun.iter().all(|(_, seen, ..)| pids(seen).len() == 1)).await;
    node.spawner.await_stop().unwrap();
    // The jobs get the signal first and the node last, as systemd may do it.
    begun.iter().for_each(|(_, seen, ..)| signal(pids(seen)[0], Signal::SIGTERM));
    signal(spawner, Signal::SIGTERM);
    signal(std::process::id() as i32, Signal::SIGTERM);
    for ((ended, _stop), _, code, number) in begun {
        let ended = ended.await.unwrap();
        assert_eq!((ended.outcome, ended.stopped), (Outcome::Cancelled, Some(StopReason::Shutdown)), "{ended:?}");
        assert_eq!((ended.exit_code, ended.signal), (code, number));
    }
    assert!(is_alive(spawner), "the spawner runs as long as its node");
    let failed = node.run(node.shell("exit 1")).await;
    assert_eq!(failed.outcome, Outcome::Cancelled, "it may have ended because of the signal");
    assert_eq!(node.run(node.shell("exit 0")).await.outcome, Outcome::Succeeded);
}

/// A typical daemon: forked twice, with its own session and closed streams.
fn daemon(pid_file: &std::path::Path, env: &str) -> String {
    format!(
        "({env} setsid sh -c 'echo $$ >> {0}; exec sleep 600' </dev/null >/dev/null 2>&1 &) ; while [ ! -s {0} ]; do sleep 0.02; done",
        pid_file.display()
    )
}

#[tokio::test]
async fn a_daemon_is_killed_when_its_job_ends() {
    let node = Node::start();
    let seen = node.path("daemon");
    let ended = node.run(node.shell(&daemon(&seen, ""))).await;
    assert_eq!(ended.outcome, Outcome::Succeeded);
    assert_eq!(pids(&seen).len(), 1);
    assert!(!is_alive(pids(&seen)[0]), "killed before the result is returned");
}

#[tokio::test]
async fn a_daemon_is_not_killed_when_another_job_ends() {
    let node = Node::start();
    let (first, second) = (node.path("first"), node.path("second"));
    let (ended, stop) = node.begin(node.shell(&format!("{}; exec sleep 600", daemon(&first, ""))));
    until("the first daemon runs", || pids(&first).len() == 1).await;
    node.run(node.shell(&daemon(&second, ""))).await;
    assert!(!is_alive(pids(&second)[0]));
    assert!(is_alive(pids(&first)[0]), "its job still runs");
    stop.send_replace(Some(StopReason::Cancel));
    ended.await.unwrap();
    assert!(!is_alive(pids(&first)[0]));
}

#[tokio::test]
async fn a_daemon_with_an_empty_environment_is_killed_too() {
    let node = Node::start();
    let seen = node.path("hidden");
    node.run(node.shell(&daemon(&seen, "env -i"))).await;
    until("the daemon is gone", || !is_alive(pids(&seen)[0])).await;
}

#[tokio::test]
async fn all_processes_of_a_fork_bomb_are_killed() {
    let node = Node::start();
    let seen = node.path("bomb");
    let script = format!(
        "i=0; while [ $i -lt 100 ]; do (sh -c 'echo $$ >> {0}; exec sleep 600' &); \
         (setsid sh -c 'echo $$ >> {0}; exec sleep 600' &); i=$((i+1)); done; exec sleep 600",
        seen.display()
    );
    let (ended, stop) = node.begin(node.shell(&script));
    until("all 200 run", || pids(&seen).len() == 200).await;
    stop.send_replace(Some(StopReason::Fenced));
    assert_eq!(ended.await.unwrap().signal, Some(9));
    let alive: Vec<i32> = pids(&seen).into_iter().filter(|pid| is_alive(*pid)).collect();
    assert_eq!(alive, [0; 0]);
}

fn output(ended: &AttemptResult) -> String {
    String::from_utf8_lossy(&ended.output.tail).into_owned()
}

#[tokio::test]
async fn the_output_names_the_processes_that_were_left_running() {
    let node = Node::start();
    let seen = node.path("pids");
    let started = "until head -c 5 /proc/$!/cmdline | grep -q sleep; do sleep 0.01; done";
    let script = format!(
        "sleep 1001 & {started}; echo $! > {0}; setsid sleep 1002 & {started}; echo $! >> {0}; exit 3",
        seen.display()
    );
    let ended = node.run(node.shell(&script)).await;
    assert_eq!((ended.outcome, ended.exit_code), (Outcome::Failed, Some(3)));
    let text = output(&ended);
    assert!(text.contains("killed 2 processes that the command left running"), "{text}");
    assert!(text.contains(&format!("sleep 1001 (pid {})", pids(&seen)[0])) && text.contains("`keep`"), "{text}");
    assert!(!pids(&seen).into_iter().any(is_alive));

    std::fs::remove_file(&seen).unwrap();
    let (ended, stop) = node.begin(node.shell(&format!("sleep 1003 & echo $! > {}; wait", seen.display())));
    until("it runs", || pids(&seen).len() == 1).await;
    stop.send_replace(Some(StopReason::Cancel));
    assert!(!output(&ended.await.unwrap()).contains("left running"), "a stopped job leaves nothing");
    assert_eq!(output(&node.run(node.shell("sleep 0 & wait")).await), "");
}

#[tokio::test]
async fn kept_processes_outlive_the_job_and_the_node() {
    let node = Node::start();
    let (seen, go, wrote) = (node.path("pids"), node.path("go"), node.path("wrote"));
    // It writes to the output of its job, which has ended by then.
    let server = format!(
        "echo $$ >> {}; while [ ! -e {} ]; do sleep 0.02; done; echo on && echo on && touch {}; exec sleep 600",
        seen.display(),
        go.display(),
        wrote.display()
    );
    let script = format!(
        "nohup sh -c '{server}' & env -i setsid sh -c '{server}' & while [ $(wc -l < {}) -lt 2 ]; do sleep 0.02; done",
        seen.display()
    );
    let payload = json!({"command": ["sh", "-c", script], "background": "keep"});
    std::fs::write(&seen, "").unwrap();
    let ended = node.run(node.task("exec", payload.clone())).await;
    assert_eq!((ended.outcome, output(&ended).contains("killed")), (Outcome::Succeeded, false), "{ended:?}");
    let kept = pids(&seen);
    assert_eq!(node.run(node.shell("sleep 600 & exit 0")).await.outcome, Outcome::Succeeded);
    std::fs::write(&go, "").unwrap();
    until("they can still write", || wrote.exists()).await;

    // A job that is cancelled loses its processes all the same.
    std::fs::write(&seen, "").unwrap();
    std::fs::remove_file(&go).unwrap();
    let endless = json!({"command": ["sh", "-c", format!("{script}; exec sleep 600")], "background": "keep"});
    let (ended, stop) = node.begin(node.task("exec", endless));
    until("both run", || pids(&seen).len() == 2).await;
    stop.send_replace(Some(StopReason::Cancel));
    assert_eq!(ended.await.unwrap().outcome, Outcome::Cancelled);
    until("both are killed", || !pids(&seen).into_iter().any(is_alive)).await;

    let spawner = node.spawner.pid() as i32;
    let Node { executors, spawner: handle, .. } = node;
    drop((executors, handle));
    until("the spawner is gone", || !is_alive(spawner)).await;
    assert!(kept.iter().all(|pid| is_alive(*pid)), "{kept:?}");
    kept.iter().for_each(|pid| signal(*pid, Signal::SIGKILL));
}
