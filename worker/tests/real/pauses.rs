//! Tests of processes whose lease expires: the spawner pauses them, and then resumes or kills them.

use crate::node::{Node, is_alive, pids, until};
use crate::stops::is_suspended;
use relais_worker::executor::{AttemptResult, Outcome, StopReason, Task};
use relais_worker::spawner::boot_ms;
use tokio::sync::watch;
use tokio::task::JoinHandle;

const HOUR_MS: u64 = 3_600_000;

/// Returns a job with four processes: its shell, a child, a child in another session, and a daemon without an environment.
fn scattered(node: &Node, name: &str) -> Task {
    let seen = node.path(name).display().to_string();
    let sleeper = format!("sh -c 'echo $$ >> {seen}; exec sleep 600'");
    // The shell starts no process while it waits: in the middle of a `vfork`, it would not show as suspended.
    let script = format!(
        "mkfifo {seen}.go; {sleeper} & setsid {sleeper} & (setsid env -i {sleeper} &); echo $$ >> {seen}; read line < {seen}.go"
    );
    Task { leased: true, ..node.shell(&script) }
}

async fn begin(node: &Node, task: Task, name: &str) -> (JoinHandle<AttemptResult>, watch::Sender<Option<StopReason>>) {
    let begun = node.begin(task);
    until("all processes run", || pids(&node.path(name)).len() == 4).await;
    begun
}

async fn pause(node: &Node, pause_limit_ms: u64, processes: &[i32]) {
    node.spawner.set_lease(boot_ms(), pause_limit_ms);
    until("all processes are paused", || processes.iter().all(|pid| is_suspended(*pid))).await;
}

#[tokio::test]
async fn all_processes_of_a_job_are_paused_and_resumed() {
    let node = Node::start();
    let (ended, _stop) = begin(&node, scattered(&node, "job"), "job").await;
    let processes = pids(&node.path("job"));
    pause(&node, HOUR_MS, &processes).await;

    node.lease(HOUR_MS);
    until("all processes resume", || !processes.iter().any(|pid| is_suspended(*pid))).await;
    assert!(processes.iter().all(|pid| is_alive(*pid)));
    std::fs::write(node.path("job.go"), "\n").unwrap();
    assert_eq!(ended.await.unwrap().outcome, Outcome::Succeeded);
}

#[tokio::test]
async fn a_job_that_stays_paused_for_too_long_is_killed() {
    let node = Node::start();
    let (ended, _stop) = begin(&node, scattered(&node, "job"), "job").await;
    node.spawner.set_lease(boot_ms(), 100);

    assert_eq!(ended.await.unwrap().stopped, Some(StopReason::Fenced));
    until("no process is left", || !pids(&node.path("job")).into_iter().any(is_alive)).await;
}

#[tokio::test]
async fn a_reassigned_job_is_killed_while_the_others_resume() {
    let node = Node::start();
    let reassigned = scattered(&node, "reassigned");
    let (job, fence) = (reassigned.job, reassigned.fence);
    let (killed, _stop) = begin(&node, reassigned, "reassigned").await;
    let (kept, _stop) = begin(&node, scattered(&node, "kept"), "kept").await;
    pause(&node, HOUR_MS, &[pids(&node.path("reassigned")), pids(&node.path("kept"))].concat()).await;

    node.spawner.fence(job, fence);
    node.lease(HOUR_MS);
    assert_eq!(killed.await.unwrap().stopped, Some(StopReason::Fenced));
    until("no process is left", || !pids(&node.path("reassigned")).into_iter().any(is_alive)).await;
    std::fs::write(node.path("kept.go"), "\n").unwrap();
    assert_eq!(kept.await.unwrap().outcome, Outcome::Succeeded);
}

#[tokio::test]
async fn a_paused_job_gets_no_grace_period() {
    let node = Node::start();
    let (ended, stop) = begin(&node, scattered(&node, "job"), "job").await;
    pause(&node, HOUR_MS, &pids(&node.path("job"))).await;

    stop.send_replace(Some(StopReason::Shutdown));
    assert_eq!(ended.await.unwrap().signal, Some(9));
}

#[tokio::test]
async fn processes_with_their_own_leases_stay_paused() {
    let node = Node::start();
    let (job_file, task_file) = (node.path("job"), node.path("task"));
    let script = format!(
        "RELAIS_SIGCONT=spare setsid sh -c 'echo $$ > {}; exec sleep 600' & echo $$ > {}; exec sleep 600",
        task_file.display(),
        job_file.display()
    );
    let (_ended, _stop) = node.begin(Task { leased: true, ..node.shell(&script) });
    until("both processes run", || pids(&job_file).len() + pids(&task_file).len() == 2).await;
    let (job, task) = (pids(&job_file)[0], pids(&task_file)[0]);
    pause(&node, HOUR_MS, &[job, task]).await;

    // The job's own process group is resumed last.
    node.lease(HOUR_MS);
    until("the job resumes", || !is_suspended(job)).await;
    assert!(is_suspended(task));
}
