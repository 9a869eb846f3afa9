//! Tests of the spawner process: neither its end nor that of its node may leave a process behind.

use super::node::{Node, PROBE, is_alive, pids, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use relais_protocol::jobs::job::ErrorKind;
use relais_worker::executor::{Outcome, StopReason};
use std::process::Command;

#[tokio::test]
async fn no_process_survives_the_death_of_its_node() {
    let folder = tempfile::tempdir().unwrap();
    let seen = folder.path().join("pids");
    let script = format!(
        "echo $$ $PPID >> {0}; trap '' TERM INT HUP; (setsid sh -c 'echo $$ >> {0}; sleep 600 & echo $! >> {0}; wait' &); \
         (env -i setsid sh -c 'echo $$ >> {0}; exec sleep 600' &); sh -c 'echo $$ >> {0}; exec sleep 600' & wait",
        seen.display()
    );
    let mut holder = Command::new(PROBE).args(["hold", "/bin/sh", "-c", &script]).spawn().unwrap();
    until("all run", || pids(&seen).len() == 6).await;
    assert!(pids(&seen).into_iter().all(is_alive));
    kill(Pid::from_raw(holder.id() as i32), Signal::SIGKILL).unwrap();
    holder.wait().unwrap();
    until("no process is left, including the spawner", || !pids(&seen).into_iter().any(is_alive)).await;
}

#[tokio::test]
async fn the_spawner_ignores_signals_from_a_terminal() {
    let node = Node::start();
    let seen = node.path("pid");
    let (ended, _stop) =
        node.begin(node.shell(&format!("echo $PPID > {}; while [ ! -e go ]; do sleep 0.02; done", seen.display())));
    until("it runs", || pids(&seen).len() == 1).await;
    let spawner = pids(&seen)[0];
    assert_eq!(spawner as u32, node.spawner.pid());
    for signal in [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP, Signal::SIGQUIT] {
        kill(Pid::from_raw(spawner), signal).unwrap();
    }
    // A second job runs in the same spawner after the signals.
    assert_eq!(node.run(node.shell("exit 0")).await.outcome, Outcome::Succeeded);
    assert!(is_alive(spawner));
    let folder = std::fs::read_dir(node.work()).unwrap().next().unwrap().unwrap().path();
    std::fs::write(folder.join("go"), "").unwrap();
    assert_eq!(ended.await.unwrap().outcome, Outcome::Succeeded);
}

#[tokio::test]
async fn if_the_spawner_dies_its_jobs_are_lost_and_it_is_restarted() {
    let node = Node::start();
    let seen = node.path("pids");
    let script =
        format!("echo $$ >> {0}; (setsid sh -c 'echo $$ >> {0}; exec sleep 600' &); exec sleep 600", seen.display());
    let (ended, _stop) = node.begin(node.shell(&script));
    until("both run", || pids(&seen).len() == 2).await;
    let before = node.spawner.pid();
    kill(Pid::from_raw(before as i32), Signal::SIGKILL).unwrap();
    let ended = ended.await.unwrap();
    let (error_type, message) = ended.error.unwrap();
    assert_eq!((ended.outcome, error_type), (Outcome::NodeFault, ErrorKind::Spawn));
    assert!(message.contains("this node's spawner process died"), "{message}");
    until("its processes are killed", || !pids(&seen).into_iter().any(is_alive)).await;
    assert_eq!(node.run(node.shell("exit 0")).await.outcome, Outcome::Succeeded);
    assert_ne!(node.spawner.pid(), before);
}

#[tokio::test]
async fn the_spawner_exits_when_its_last_handle_is_dropped() {
    let node = Node::start();
    let seen = node.path("pid");
    let (ended, _stop) = node.begin(node.shell(&format!("echo $$ $PPID > {}; exec sleep 600", seen.display())));
    until("it runs", || pids(&seen).len() == 2).await;
    ended.abort();
    let alive = |place: usize| is_alive(pids(&seen)[place]);
    until("a dropped attempt is killed", || !alive(0)).await;
    assert!(alive(1), "the spawner is still in use");
    let Node { executors, spawner, folder, .. } = node;
    drop((executors, spawner));
    let spawner = std::fs::read_to_string(folder.path().join("pid")).unwrap();
    let spawner: i32 = spawner.split_whitespace().nth(1).unwrap().parse().unwrap();
    until("the spawner is gone", || !is_alive(spawner)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_concurrent_jobs_all_complete() {
    let node = Node::start();
    let mut running = tokio::task::JoinSet::new();
    for n in 0..300 {
        let (ended, stop) = node.begin(node.shell(&format!("echo {n}; exit {}", n % 256)));
        running.spawn(async move {
            let ended = ended.await.unwrap();
            drop(stop);
            (n, ended)
        });
    }
    while let Some(done) = running.join_next().await {
        let (n, ended) = done.unwrap();
        assert_eq!(ended.exit_code, Some(n % 256));
        assert_eq!(ended.output.tail, format!("{n}\n").into_bytes());
    }
}

#[tokio::test]
async fn a_job_that_has_succeeded_before_its_cancel_stays_succeeded() {
    let node = Node::start();
    let seen = node.path("pid");
    let go = node.path("go");
    let script = format!("echo $$ > {}; while [ ! -e {} ]; do sleep 0.02; done", seen.display(), go.display());
    let (ended, stop) = node.begin(node.shell(&script));
    until("it runs", || pids(&seen).len() == 1).await;
    let spawner = Pid::from_raw(node.spawner.pid() as i32);
    kill(spawner, Signal::SIGSTOP).unwrap();
    std::fs::write(&go, "").unwrap();
    until("it has ended, but the spawner has not noticed", || !is_alive(pids(&seen)[0])).await;
    stop.send_replace(Some(StopReason::Cancel));
    // The executor sends the cancel before it can receive the end of the process.
    tokio::task::yield_now().await;
    kill(spawner, Signal::SIGCONT).unwrap();
    let ended = ended.await.unwrap();
    assert_eq!((ended.outcome, ended.exit_code, ended.stopped), (Outcome::Succeeded, Some(0), None));
}

#[tokio::test]
async fn a_lack_of_descriptors_only_affects_the_new_job() {
    use rustix::process::{Pid, Resource, Rlimit, prlimit};
    let node = Node::start();
    assert_eq!(node.run(node.shell("exit 0")).await.outcome, Outcome::Succeeded);
    let spawner = Pid::from_raw(node.spawner.pid() as i32);
    let held = std::fs::read_dir(format!("/proc/{}/fd", node.spawner.pid())).unwrap().count() as u64;
    let (running, stop) = node.begin(node.shell(": > $RELAIS_PROGRESS_FILE; exec sleep 600"));
    // Its folder is there before its process, so only its own file shows that it runs.
    until("it runs", || std::fs::read_dir(node.work()).is_ok_and(|entries| entries.count() == 2)).await;
    let maximum = rustix::process::getrlimit(Resource::Nofile).maximum;
    let limit = |current| prlimit(spawner, Resource::Nofile, Rlimit { current: Some(current), maximum }).unwrap();
    let before = limit(held + 1);
    let failed = node.run(node.shell("exit 0")).await;
    let (error_type, message) = failed.error.unwrap();
    assert_eq!(error_type, ErrorKind::Spawn);
    assert!(message.contains("ulimit -n"), "{message}");
    limit(before.current.unwrap());
    assert_eq!(node.run(node.shell("exit 0")).await.outcome, Outcome::Succeeded);
    stop.send_replace(Some(StopReason::Cancel));
    assert_eq!(running.await.unwrap().outcome, Outcome::Cancelled, "the other job is not affected");
}
