//! Tests of the supervisor with shell scripts instead of nodes.

use super::*;
use crate::shared::output::Format;
use relais_test_support::wait::eventually;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(20);
const PRINTER: Printer = Printer { format: Format::Table, terminal: false, error_terminal: false, colour: false };

/// Creates a supervisor for one node that runs `script`. Each start appends the arguments to the file `args`.
fn supervisor(folder: &tempfile::TempDir, script: &str) -> Supervisor {
    let program = folder.path().join("node.sh");
    let text =
        format!("#!/bin/sh\necho \"$@ token=$RELAIS_JOIN_TOKEN\" >> {}/args\n{script}\n", folder.path().display());
    // Another process writes the program. One that this process has open for writing may be inherited by the child of another
    // test, and can't run then.
    let mut write = std::process::Command::new("sh");
    write.args(["-c", r#"printf %s "$1" >"$0" && chmod $2 "$0""#]).arg(&program).args([text.as_str(), "755"]);
    assert!(write.status().expect("a shell").success());
    let address = |port: u16| std::net::SocketAddr::from(([127, 0, 0, 1], port));
    let plan = Plan::new(Some(1), address(7700), address(7800), folder.path(), Some(4)).unwrap();
    Supervisor::new(program, plan, PRINTER)
}

fn start_count(folder: &tempfile::TempDir) -> usize {
    std::fs::read_to_string(folder.path().join("args")).map_or(0, |text| text.lines().count())
}

async fn until_started(folder: &tempfile::TempDir, times: usize) {
    eventually("the node is started", || start_count(folder) >= times).await;
}

#[tokio::test]
async fn killed_nodes_are_restarted() {
    let folder = tempfile::tempdir().unwrap();
    let mut supervisor = supervisor(&folder, "exec cat");
    supervisor.start_first().unwrap();
    until_started(&folder, 1).await;
    supervisor.nodes[0].process.as_ref().unwrap().signal(Signal::SIGKILL);
    let status = timeout(TIMEOUT, supervisor.next()).await.unwrap().unwrap();
    assert_eq!((status, supervisor.running()), (Status::Running, 0));
    timeout(TIMEOUT, supervisor.next()).await.unwrap().unwrap();
    assert_eq!(supervisor.running(), 1);
    until_started(&folder, 2).await;
    timeout(TIMEOUT, supervisor.stop(std::future::pending())).await.unwrap();
    assert_eq!(supervisor.running(), 0);
    let args = std::fs::read_to_string(folder.path().join("args")).unwrap();
    let expected = "--http 127.0.0.1:7700 --listen 127.0.0.1:7800 --advertise 127.0.0.1:7800 --slots 4 token=";
    assert!(args.starts_with("start --exit-with-stdin --name n1 --data-dir "), "{args}");
    assert!(args.lines().all(|line| line.ends_with(expected)), "{args}");
}

#[tokio::test]
async fn a_failure_during_startup_is_an_error() {
    let folder = tempfile::tempdir().unwrap();
    let mut supervisor = supervisor(&folder, "echo the disk is full >&2; exit 74");
    supervisor.start_first().unwrap();
    let error = timeout(TIMEOUT, supervisor.next()).await.unwrap().unwrap_err().to_string();
    assert_eq!(error, "n1 exited with code 74 before the cluster started: the disk is full; fix this and try again");
}

#[tokio::test]
async fn nodes_that_exit_with_0_are_not_restarted() {
    let folder = tempfile::tempdir().unwrap();
    let mut supervisor = supervisor(&folder, "exit 0");
    supervisor.startup_finished();
    supervisor.start_first().unwrap();
    assert_eq!(timeout(TIMEOUT, supervisor.next()).await.unwrap().unwrap(), Status::AllEnded);
}

#[tokio::test]
async fn a_second_ctrl_c_kills_nodes_that_ignore_sigterm() {
    let folder = tempfile::tempdir().unwrap();
    let mut supervisor = supervisor(&folder, &format!("trap '' TERM; touch {}/ready; cat", folder.path().display()));
    supervisor.start_first().unwrap();
    let ready = folder.path().join("ready");
    let started = async {
        while !ready.exists() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, started).await.expect("the node ignores SIGTERM by now");
    timeout(Duration::from_secs(9), supervisor.stop(std::future::ready(())))
        .await
        .expect("it does not take ten seconds");
    assert_eq!(supervisor.running(), 0);
}

#[tokio::test]
async fn join_tokens_are_passed_in_the_environment() {
    let folder = tempfile::tempdir().unwrap();
    let mut supervisor = supervisor(&folder, "exec cat");
    supervisor.plan.nodes[0].start = StartMode::Join;
    let token = JoinToken { address: "127.0.0.1:9".to_owned(), secret: "rl1.t".to_owned() };
    supervisor.start_joining(Some(token)).unwrap();
    until_started(&folder, 1).await;
    let args = std::fs::read_to_string(folder.path().join("args")).unwrap();
    assert!(args.ends_with("--slots 4 --join 127.0.0.1:9 token=rl1.t\n"), "{args}");
    timeout(TIMEOUT, supervisor.stop(std::future::pending())).await.unwrap();
}
