//! Tests of processes whose node is cut off: the spawner leaves them alone until their leases end, and then kills all of them.

use crate::node::{LONG_LEASE, Node, SHORT_LEASE, is_alive, pids, until};
use relais_worker::executor::{Outcome, StopReason, Task};

/// Returns a job with four processes: its shell, a child, a child in another session, and a daemon without an environment.
fn scattered(node: &Node) -> Task {
    let seen = node.path("scattered").display().to_string();
    let sleeper = format!("sh -c 'echo $$ >> {seen}; exec sleep 600'");
    let script = format!("{sleeper} & setsid {sleeper} & (setsid env -i {sleeper} &); echo $$ >> {seen}; wait");
    Task { lease: Some(SHORT_LEASE), ..node.shell(&script) }
}

/// Returns a job with a long lease, which succeeds once the file `go` exists.
fn old_job(node: &Node) -> Task {
    let (seen, go) = (node.path("old"), node.path("go"));
    let script = format!("echo $$ > {}; until [ -e {} ]; do sleep 0.02; done", seen.display(), go.display());
    Task { lease: Some(LONG_LEASE), ..node.shell(&script) }
}

#[tokio::test]
async fn an_old_job_keeps_working_after_a_young_one_was_killed() {
    let node = Node::start();
    let (old, _stop_old) = node.begin(old_job(&node));
    let script = format!("echo $$ > {}; exec sleep 600", node.path("young").display());
    let (young, _stop_young) = node.begin(Task { lease: Some(SHORT_LEASE), ..node.shell(&script) });
    until("both run", || ["old", "young"].iter().all(|name| pids(&node.path(name)).len() == 1)).await;

    node.lease(0);
    assert_eq!(young.await.unwrap().stopped, Some(StopReason::Fenced));
    std::fs::write(node.path("go"), "").unwrap();
    assert_eq!(old.await.unwrap().outcome, Outcome::Succeeded);
}

#[tokio::test]
async fn no_process_survives_its_lease_even_if_an_older_job_could_own_it() {
    for has_old_job in [false, true] {
        let node = Node::start();
        let _old = has_old_job.then(|| node.begin(old_job(&node)));
        until("the old job runs", || pids(&node.path("old")).len() == usize::from(has_old_job)).await;
        let (ended, _stop) = node.begin(scattered(&node));
        until("all processes run", || pids(&node.path("scattered")).len() == 4).await;

        node.lease(100);
        assert_eq!(ended.await.unwrap().stopped, Some(StopReason::Fenced));
        until("no process is left", || !pids(&node.path("scattered")).into_iter().any(is_alive)).await;
    }
}
