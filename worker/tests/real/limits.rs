//! Tests of limits and users: a job can't use more than it has reserved, and has the rights of the user that it names.

use super::node::{Node, clock, is_alive, pids, until};
use relais_protocol::fields::field;
use relais_protocol::jobs::job::ErrorKind;
use relais_protocol::jobs::limits::Limits;
use relais_worker::control_groups::ControlGroups;
use relais_worker::executor::{AttemptResult, Exec, JobUsers, Outcome, Task, clear_work_folder};
use serde_json::{Value, json};
use std::path::Path;
use std::sync::{Arc, LazyLock};

/// The control groups of this process. The first test opens them for all.
static GROUPS: LazyLock<Result<ControlGroups, String>> = LazyLock::new(ControlGroups::open);

/// Returns a node that limits jobs.
fn limiting() -> Node {
    let groups = GROUPS.as_ref().unwrap_or_else(|reason| panic!("this test needs cgroup v2: {reason}"));
    let mut node = Node::start();
    let exec = Exec::new(node.spawner.clone(), clock()).with_control_groups(Some(groups.clone()));
    node.executors = node.executors.clone().with("exec", Arc::new(exec));
    node
}

/// Returns the task of a shell script with limits.
fn within(node: &Node, memory_mib: u64, cpu_millis: u32, script: &str) -> Task {
    let mut task = node.shell(script);
    task.fields.set(field::Limits(Limits { memory_bytes: memory_mib << 20, cpu_millis }));
    task
}

fn text(ended: &AttemptResult) -> String {
    String::from_utf8_lossy(&ended.output.tail).into_owned()
}

#[tokio::test]
#[ignore = "needs cgroup v2"]
async fn a_job_that_takes_more_memory_is_stopped_and_its_neighbours_go_on() {
    let node = limiting();
    let wait = format!("while [ ! -e {} ]; do sleep 0.02; done", node.path("go").display());
    let neighbours = [node.begin(within(&node, 64, 0, &wait)), node.begin(node.shell(&wait))];
    // `tail` keeps a line in memory until it ends.
    let greedy = "head -c 500M /dev/zero | tail -n 1 | wc -c";
    let ended = node.run(within(&node, 64, 0, greedy)).await;
    let (error_type, message) = ended.error.clone().expect("an error");
    assert_eq!((ended.outcome, error_type, ended.signal), (Outcome::Failed, ErrorKind::Signal, Some(9)), "{ended:?}");
    assert!(message.starts_with("out of memory: used 64 MiB of 64 MiB; "), "{message}");
    std::fs::write(node.path("go"), "").unwrap();
    for (ended, _stop) in neighbours {
        assert_eq!(ended.await.unwrap().outcome, Outcome::Succeeded);
    }
    let enough = node.run(within(&node, 64, 0, "head -c 5M /dev/zero | tail -n 1 | wc -c")).await;
    assert_eq!((enough.outcome, text(&enough).trim()), (Outcome::Succeeded, "5242880"));
}

#[tokio::test]
#[ignore = "needs cgroup v2"]
async fn a_job_gets_no_more_cpu_than_it_has_reserved() {
    let node = limiting();
    assert_eq!(GROUPS.as_ref().unwrap().limited(), "cpu,memory", "this test needs control over CPU");
    // Two processes calculate for a while. Then the shell prints the time that they have used, and the time that has passed.
    let script = "read from _ < /proc/uptime; busy() { timeout 2 sh -c 'while :; do :; done'; }; busy & busy; wait; \
        read to _ < /proc/uptime; times; echo $from $to";
    let ended = node.run(within(&node, 0, 200, script)).await;
    assert_eq!(ended.outcome, Outcome::Succeeded, "{ended:?}");
    let said = text(&ended);
    // `times` prints `0m0.200000s 0m0.010000s`, for the shell and for its children.
    let number = |text: &str| text.rsplit('m').next().unwrap().trim_end_matches('s').parse::<f64>().unwrap();
    let numbers: Vec<f64> = said.split_whitespace().map(number).collect();
    let [used @ .., from, to] = numbers.as_slice() else { panic!("{said}") };
    let cores = used.iter().sum::<f64>() / (to - from);
    assert!(cores < 0.4, "it may use 0.2 cores, and has used {cores}: {said}");
}

#[tokio::test]
#[ignore = "needs cgroup v2"]
async fn nothing_is_left_of_a_limited_job_unless_it_says_so() {
    let node = limiting();
    let seen = node.path("pids");
    // Without its variables, only the control group tells whose process it is. Another job runs all the time.
    let (other, stop) = node.begin(node.shell("exec sleep 600"));
    let leave = format!(
        "env -i setsid sh -c 'echo $$ >> {0}; exec sleep 600' & until [ -s {0} ]; do sleep 0.02; done",
        seen.display()
    );
    let ended = node.run(within(&node, 64, 500, &leave)).await;
    assert_eq!(ended.outcome, Outcome::Succeeded, "{ended:?}");
    until("the process is killed", || !is_alive(pids(&seen)[0])).await;
    std::fs::remove_file(&seen).unwrap();
    let payload = json!({"command": ["sh", "-c", leave.replace("env -i ", "")], "background": "keep"});
    let ended = node.run(Task { payload: payload.to_string(), ..within(&node, 64, 500, "") }).await;
    assert_eq!(ended.outcome, Outcome::Succeeded, "{ended:?}");
    let kept = pids(&seen)[0];
    assert!(is_alive(kept));
    let group = std::fs::read_to_string(format!("/proc/{kept}/cgroup")).unwrap();
    assert!(
        group.lines().any(|line| line.starts_with("0::") && line.ends_with("-65537")),
        "it is still limited: {group}"
    );
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(kept), nix::sys::signal::Signal::SIGKILL).unwrap();
    drop(stop);
    other.abort();
}

#[tokio::test]
#[ignore = "needs cgroup v2"]
async fn a_limited_command_that_cannot_run_is_explained() {
    let node = limiting();
    let script = node.path("script");
    std::fs::write(&script, "echo no first line").unwrap();
    std::fs::set_permissions(&script, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    let task = Task { payload: json!({"command": [script]}).to_string(), ..within(&node, 64, 0, "") };
    let (error_type, message) = node.run(task).await.error.expect("an error");
    assert!(error_type == ErrorKind::Spawn && message.contains("#!/bin/sh"), "{message}");
    let ended =
        node.run(within(&node, 64, 0, "grep -E '^Sig(Blk|Ign)' /proc/$$/status | cut -f2; ls /proc/$$/fd")).await;
    let said = text(&ended);
    let (masks, files) = said.split_at(said.match_indices('\n').nth(1).unwrap().0 + 1);
    let is_default = |mask: &str| u64::from_str_radix(mask, 16).unwrap() & 0x7fff_ffff == 0;
    assert!(masks.lines().all(is_default), "blocked and ignored signals: {said}");
    assert_eq!(files, "0\n1\n2\n");
}

#[tokio::test]
async fn the_kernel_prefers_a_job_to_the_spawner_when_memory_runs_out() {
    let node = Node::start();
    let score = |pid: u32| {
        std::fs::read_to_string(format!("/proc/{pid}/oom_score_adj")).unwrap().trim().parse::<i32>().unwrap()
    };
    let own = score(std::process::id());

    let ended = node.run(node.shell("cat /proc/self/oom_score_adj; :")).await;
    assert_eq!(text(&ended).trim().parse(), Ok((own + 500).min(1_000)));
    assert_eq!(score(node.spawner.pid()), own);
}

/// Returns a node that can run jobs as another user.
fn as_root(users: &[&str]) -> Node {
    assert!(nix::unistd::geteuid().is_root(), "this test needs root");
    let mut node = Node::start();
    let users = JobUsers::only(users.iter().map(|name| (*name).to_owned()).collect()).unwrap();
    let exec = Exec::new(node.spawner.clone(), clock()).with_users(users);
    node.executors = node.executors.clone().with("exec", Arc::new(exec));
    node
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_job_has_the_rights_of_its_user_and_no_others() {
    let node = as_root(&[]);
    let script = "id -un; id -Gn; echo $HOME $USER $LOGNAME; pwd; touch \"$PWD/file\" && stat -c '%U %a' . file; \
        echo 50 > $RELAIS_PROGRESS_FILE; echo '{\"a\": 1}' > $RELAIS_RESULT_FILE; echo out > /dev/stdout; \
        cat < /dev/stdin; ls \"$0\" 2>&1";
    let work = node.folder.path().to_owned();
    std::fs::set_permissions(&work, std::os::unix::fs::PermissionsExt::from_mode(0o700)).unwrap();
    let payload = json!({"command": ["sh", "-c", script, work], "user": "daemon", "stdin": "in\n"});
    let ended = node.run(node.task("exec", payload)).await;
    let said = text(&ended);
    let lines: Vec<&str> = said.lines().collect();
    assert_eq!(lines[..2], ["daemon", "daemon"], "{said}");
    assert!(lines[2].ends_with(" daemon daemon"), "{said}");
    assert_eq!(lines[4..8], ["daemon 700", "daemon 600", "out", "in"], "{said}");
    assert!(lines[8].contains("Permission denied"), "the folder of the node is closed: {said}");
    assert_eq!((ended.result.as_deref(), ended.progress.as_deref()), (Some("{\"a\": 1}"), Some("50")));
    assert!(!Path::new(lines[3]).parent().unwrap().exists(), "its folder is removed");
    assert_eq!(std::fs::read_dir(node.work()).unwrap().count(), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_job_of_another_user_can_rename_files_onto_its_own_but_not_replace_their_folder() {
    let node = as_root(&["daemon"]);
    let script = "set -e; echo 7 > new; mv new $RELAIS_CHECKPOINT_FILE; echo 5 > new; mv new $RELAIS_PROGRESS_FILE; \
        echo 3 > $RELAIS_RESULT_FILE.new; mv $RELAIS_RESULT_FILE.new $RELAIS_RESULT_FILE; \
        test ! -w $(dirname $RELAIS_RESULT_FILE)/..";
    let ended = node.run(node.shell(script)).await;
    assert_eq!(ended.outcome, Outcome::Succeeded, "{}", text(&ended));
    assert_eq!((ended.result.as_deref(), ended.progress.as_deref()), (Some("3"), Some("5")));
}

#[tokio::test]
#[ignore = "needs root"]
async fn only_allowed_users_can_be_named() {
    let node = as_root(&["daemon", "nobody"]);
    let run = async |user: Value| {
        let ended = node.run(node.task("exec", json!({"command": ["id", "-un"], "user": user}))).await;
        let message = ended.error.as_ref().map(|(_, message)| message.clone()).unwrap_or_default();
        (text(&ended).trim().to_owned(), message)
    };
    assert_eq!(run(Value::Null).await, ("daemon".to_owned(), String::new()));
    assert_eq!(run(json!("nobody")).await, ("nobody".to_owned(), String::new()));
    let refused = run(json!("root")).await.1;
    assert!(refused.starts_with("node `n1`: this node runs jobs only as daemon, nobody, not as `root`"), "{refused}");
    std::fs::set_permissions(node.folder.path(), std::os::unix::fs::PermissionsExt::from_mode(0o700)).unwrap();
    let closed = json!({"command": ["true"], "cwd": node.folder.path()});
    let (_, message) = node.run(node.task("exec", closed)).await.error.expect("an error");
    assert!(
        message.contains("can't change directory") && message.ends_with("Permission denied (os error 13)"),
        "{message}"
    );
}

#[tokio::test]
#[ignore = "needs root"]
async fn the_files_of_other_users_are_removed_after_a_crash() {
    let node = as_root(&["daemon"]);
    let (ended, _stop) = node.begin(node.shell("exec sleep 600"));
    until("it runs", || std::fs::read_dir(node.work()).is_ok_and(|entries| entries.count() == 1)).await;
    let link = std::fs::read_dir(node.work()).unwrap().next().unwrap().unwrap().path();
    let outside = std::fs::read_link(&link).unwrap();
    let other = node.path("other");
    std::fs::create_dir(&other).unwrap();
    std::os::unix::fs::symlink(&other, node.work().join("a-job-made-this")).unwrap();
    assert_eq!(clear_work_folder(&node.work()).unwrap(), 2);
    assert!(!outside.exists() && other.exists());
    ended.abort();
}
