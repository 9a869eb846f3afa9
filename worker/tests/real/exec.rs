//! Tests of `exec`: results, environment, folders, files, and errors for processes that can't start.

use super::node::{Node, clock, until};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use relais_protocol::fields::field;
use relais_protocol::jobs::file::FileHash;
use relais_protocol::jobs::job::ErrorKind;
use relais_worker::executor::{AttemptResult, Exec, FileStore, Outcome, clear_work_folder};
use relais_worker::output::{Position, Start, Stream, View};
use serde_json::json;
use std::sync::Arc;

fn error(ended: &AttemptResult) -> (ErrorKind, &str) {
    let (error_type, message) = ended.error.as_ref().expect("an error");
    (*error_type, message)
}

fn stdout(ended: &AttemptResult) -> String {
    String::from_utf8(ended.output.tail.clone()).unwrap()
}

#[tokio::test]
async fn exit_code_0_means_success_and_no_files_are_left() {
    let node = Node::start();
    let task = node.task("exec", json!({"command": ["true"]}));
    let job = task.job;
    let ended = node.run(task).await;
    assert_eq!(
        (ended.outcome, ended.exit_code, ended.signal, ended.error.clone()),
        (Outcome::Succeeded, Some(0), None, None)
    );
    assert!(ended.finished_at > ended.started_at);
    assert_eq!(std::fs::read_dir(node.work()).unwrap().count(), 0);
    assert_eq!(node.output.attempts(job).await.unwrap(), [0; 0]);
    assert_eq!(std::fs::read_dir(node.path("output")).unwrap().count(), 0);
}

#[tokio::test]
async fn exit_codes_and_signals_are_reported() {
    let node = Node::start();
    let ended = node.run(node.shell("exit 7")).await;
    assert_eq!((ended.outcome, ended.exit_code), (Outcome::Failed, Some(7)));
    assert_eq!(error(&ended), (ErrorKind::Exit, "exit code 7"));

    let ended = node.run(node.shell("kill -USR1 $$")).await;
    assert_eq!((ended.outcome, ended.exit_code, ended.signal), (Outcome::Failed, None, Some(10)));
    assert_eq!(error(&ended), (ErrorKind::Signal, "killed by signal 10 (SIGUSR1)"));

    let ended = node.run(node.task("exec", json!({"command": ["bash", "-c", "kill -40 $$"]}))).await;
    assert_eq!((ended.outcome, ended.signal), (Outcome::Failed, Some(40)));
}

#[tokio::test]
async fn output_can_be_read_by_stream_or_merged() {
    let node = Node::start();
    let gate = |name: &str| format!("while [ ! -e {name} ]; do sleep 0.02; done");
    let task = node.shell(&format!("echo one; {}; echo two >&2; {}; printf 'thr\\0ee'", gate("a"), gate("b")));
    let (job, folder) = (task.job, node.work().join(format!("{}-{}", task.job, task.fence)));
    let lengths = node.output.follow(job, 1).expect("a running attempt can be followed");
    let (ended, _stop) = node.begin(task);
    for (name, length) in [("a", 4), ("b", 8)] {
        until("the previous line is stored", || lengths.borrow().of(View::Merged) == length).await;
        std::fs::write(folder.join(name), "").unwrap();
    }
    let ended = ended.await.unwrap();
    assert_eq!(ended.output.tail, b"one\ntwo\nthr\0ee");
    assert_eq!((ended.output.stdout, ended.output.stderr, ended.output.truncated), (10, 4, false));
    let out = node.output.read(job, 1, View::Only(Stream::Stdout), Start::Offset(0), 1000).await.unwrap();
    assert_eq!((out.bytes().as_slice(), out.next.stdout), (&b"one\nthr\0ee"[..], 10));
    assert_eq!((out.lengths.stdout, out.lengths.stderr, out.lengths.running), (10, 4, false));
    let err = node.output.read(job, 1, View::Only(Stream::Stderr), Start::Offset(1), 1000).await.unwrap();
    assert_eq!(err.bytes(), b"wo\n");
    let both = node.output.read(job, 1, View::Merged, Start::Offset(2), 8).await.unwrap();
    // The size of a message limits the pieces, too.
    assert_eq!((both.bytes().as_slice(), both.next), (&b"e\n"[..], Position { stdout: 4, stderr: 0 }));
    let both = node.output.read(job, 1, View::Merged, Start::After(both.next), 1000).await.unwrap();
    assert_eq!((both.bytes().as_slice(), both.next), (&b"two\nthr\0ee"[..], Position { stdout: 10, stderr: 4 }));
    assert_eq!(both.pieces.iter().map(|piece| piece.stream).collect::<Vec<_>>(), [Stream::Stderr, Stream::Stdout]);
}

#[tokio::test]
async fn the_error_for_a_missing_command_names_it() {
    let node = Node::start();
    for (command, part) in [
        ("no-such-command", "was not found"),
        ("/no/such/command", "does not exist"),
        ("/etc/passwd", "not executable"),
    ] {
        let ended = node.run(node.task("exec", json!({"command": [command]}))).await;
        let (error_type, message) = error(&ended);
        assert_eq!((ended.outcome, error_type), (Outcome::Failed, ErrorKind::Spawn));
        assert!(message.contains(command) && message.contains(part) && message.contains("n1"), "{message}");
    }
    assert_eq!(std::fs::read_dir(node.work()).unwrap().count(), 0);
}

#[tokio::test]
async fn errors_of_the_operating_system_are_explained() {
    let node = Node::start();
    let script = node.path("script");
    // Another process writes the program. One that this process has open for writing may be inherited by the child of another
    // test, and can't run then.
    let mut write = std::process::Command::new("sh");
    write.args(["-c", r#"printf %s "$1" >"$0" && chmod $2 "$0""#]).arg(&script).args(["echo no first line", "755"]);
    assert!(write.status().expect("a shell").success());
    let ended = node.run(node.task("exec", json!({"command": [script]}))).await;
    let (error_type, message) = error(&ended);
    assert_eq!(error_type, ErrorKind::Spawn);
    assert!(message.contains("#!/bin/sh"), "{message}");
    let ended = node.run(node.task("exec", json!({"command": ["true", "x".repeat(300_000)]}))).await;
    assert!(error(&ended).1.contains("too long"), "{ended:?}");
    // The spawner still works.
    assert_eq!(node.run(node.shell("exit 0")).await.outcome, Outcome::Succeeded);
}

#[tokio::test]
async fn the_error_for_a_missing_working_folder_names_it() {
    let node = Node::start();
    let ended = node.run(node.task("exec", json!({"command": ["true"], "cwd": "/no/such/folder"}))).await;
    let (error_type, message) = error(&ended);
    assert_eq!(error_type, ErrorKind::Spawn);
    assert!(message.contains("`/no/such/folder` does not exist on node `n1`"), "{message}");
    let ended = node.run(node.task("exec", json!({"command": ["true"], "cwd": "/etc/passwd"}))).await;
    assert!(error(&ended).1.contains("is not a directory"), "{ended:?}");
}

#[tokio::test]
async fn an_unwritable_working_folder_fails_the_job_but_not_its_start() {
    let node = Node::start();
    let task = node.task("exec", json!({"command": ["sh", "-c", "pwd; echo x > file"], "cwd": "/proc"}));
    let ended = node.run(task).await;
    assert_eq!((ended.outcome, error(&ended).0), (Outcome::Failed, ErrorKind::Exit));
    assert!(stdout(&ended).contains("/proc\n"), "{}", stdout(&ended));

    let mut task = node.shell("exit 0");
    std::fs::write(node.path("file"), "").unwrap();
    task.work_dir = node.path("file");
    let ended = node.run(task).await;
    let (error_type, message) = error(&ended);
    assert_eq!(error_type, ErrorKind::Spawn);
    assert!(message.contains("can't create files for the job"), "{message}");
}

#[tokio::test]
async fn the_environment_contains_only_the_documented_variables() {
    let node = Node::start();
    let payload = json!({"command": ["env"], "env": {"MINE": "1", "LANG": "xx"}});
    let mut task = node.task("exec", payload);
    task.extra_env = vec![("RELAIS_ARRAY_INDEX".to_owned(), "4".to_owned())];
    let job = task.job.to_string();
    let ended = node.run(task).await;
    let text = stdout(&ended);
    let mut keys: Vec<&str> = text.lines().filter_map(|line| Some(line.split_once('=')?.0)).collect();
    keys.retain(|key| !matches!(*key, "HOME" | "TZ"));
    assert_eq!(
        keys,
        [
            "LANG",
            "LOGNAME",
            "MINE",
            "PATH",
            "PYTHONUNBUFFERED",
            "RELAIS_ARRAY_INDEX",
            "RELAIS_ATTEMPT",
            "RELAIS_CHECKPOINT_FILE",
            "RELAIS_FENCE",
            "RELAIS_JOB_ID",
            "RELAIS_NODE",
            "RELAIS_PROGRESS_FILE",
            "RELAIS_RESULT_FILE",
            "USER"
        ]
    );
    for line in [
        "MINE=1",
        "LANG=xx",
        "RELAIS_ATTEMPT=1",
        "RELAIS_FENCE=65537",
        "RELAIS_NODE=n1",
        &format!("RELAIS_JOB_ID={job}"),
    ] {
        assert!(text.lines().any(|l| l == line), "{line} in {text}");
    }
}

#[tokio::test]
async fn processes_start_with_default_signals_and_no_extra_descriptors() {
    let node = Node::start();
    // The shell has no open pipe while its descriptors are listed.
    let script = "umask; grep -E '^Sig(Blk|Ign)' /proc/$$/status | cut -f2; ps -o pid=,pgid= -p $$; ls /proc/$$/fd";
    let ended = node.run(node.shell(script)).await;
    let text = stdout(&ended);
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(lines[0], "0077");
    for mask in &lines[1..3] {
        // Signals above 31 are internal to the C library, and may be inherited from the process that runs the tests.
        assert_eq!(u64::from_str_radix(mask, 16).unwrap() & 0x7fff_ffff, 0, "blocked and ignored signals");
    }
    let ids: Vec<&str> = lines[3].split_whitespace().collect();
    assert_eq!(ids[0], ids[1], "it leads its process group");
    assert_eq!(lines[4..], ["0", "1", "2"], "it has only the three standard descriptors");
}

#[tokio::test]
async fn stdin_is_passed_to_the_process_or_empty() {
    let node = Node::start();
    let text = "line\n".repeat(100_000);
    let ended = node.run(node.task("exec", json!({"command": ["wc", "-c"], "stdin": text}))).await;
    assert_eq!(stdout(&ended).trim(), "500000");
    let ended = node.run(node.task("exec", json!({"command": ["wc", "-c"]}))).await;
    assert_eq!(stdout(&ended).trim(), "0");
}

#[tokio::test]
async fn the_private_folder_has_mode_0700_and_is_removed() {
    let node = Node::start();
    let outside = node.path("outside");
    std::fs::create_dir(&outside).unwrap();
    std::fs::write(outside.join("kept"), "").unwrap();
    let script = format!(
        "pwd; stat -c %a .; mkdir -p a/b; touch a/b/c; ln -s {} link; chmod 500 a/b; chmod 000 a; exit 3",
        outside.display()
    );
    let ended = node.run(node.shell(&script)).await;
    let text = stdout(&ended);
    let (folder, mode) = text.trim().split_once('\n').unwrap();
    assert!(folder.starts_with(node.work().to_str().unwrap()), "{folder}");
    assert_eq!(mode, "700");
    assert_eq!(ended.exit_code, Some(3));
    assert_eq!(std::fs::read_dir(node.work()).unwrap().count(), 0);
    assert!(outside.join("kept").exists());
}

#[tokio::test]
async fn the_result_file_and_the_progress_file_are_read() {
    let node = Node::start();
    let expected = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let mut task = node.shell(
        "echo 10 > $RELAIS_PROGRESS_FILE; while [ ! -e go ]; do sleep 0.02; done; echo 90 > $RELAIS_PROGRESS_FILE; \
         echo '{\"rows\": 3}' > $RELAIS_RESULT_FILE",
    );
    let folder = node.work().join(format!("{}-{}", task.job, task.fence));
    let sink = Arc::clone(&expected);
    task.progress = Some(Arc::new(move |text| sink.lock().push(text)));
    let (ended, _stop) = node.begin(task);
    until("the progress is reported", || *expected.lock() == ["10"]).await;
    std::fs::write(folder.join("go"), "").unwrap();
    let ended = ended.await.unwrap();
    assert_eq!((ended.result.as_deref(), ended.progress.as_deref()), (Some("{\"rows\": 3}"), Some("90")));
    assert_eq!(std::fs::read_dir(node.work()).unwrap().count(), 0);
}

#[tokio::test]
async fn an_invalid_result_file_is_ignored_with_a_message() {
    let node = Node::start();
    let ended = node.run(node.shell("echo rows > $RELAIS_RESULT_FILE")).await;
    assert_eq!((ended.outcome, ended.result.clone()), (Outcome::Succeeded, None));
    assert!(stdout(&ended).starts_with("relais: ignored the result file: it is not valid JSON"), "{}", stdout(&ended));
}

#[tokio::test]
async fn files_of_an_earlier_run_are_removed() {
    let node = Node::start();
    assert_eq!(clear_work_folder(&node.work()).unwrap(), 0);
    std::fs::create_dir_all(node.work().join("job-1/a")).unwrap();
    std::fs::write(node.work().join("job-1.result"), "1").unwrap();
    assert_eq!(clear_work_folder(&node.work()).unwrap(), 2);
    assert_eq!(std::fs::read_dir(node.work()).unwrap().count(), 0);
}

#[tokio::test]
async fn the_error_for_an_unknown_kind_lists_the_known_ones() {
    let node = Node::start();
    let ended = node.run(node.task("brew", json!({}))).await;
    let (error_type, message) = error(&ended);
    assert_eq!(error_type, ErrorKind::Spawn);
    assert!(message.contains("`brew`") && message.contains("exec, http, noop"), "{message}");
}

/// Has one file, whose content is `abc`.
struct OneFile(FileHash);

impl FileStore for OneFile {
    fn keep(
        &self,
        _: relais_protocol::ids::JobId,
        _: relais_protocol::ids::Fence,
        _: relais_worker::executor::Artifacts,
    ) -> futures::future::BoxFuture<'static, Result<(), String>> {
        Box::pin(async { Err("it has only one file".to_owned()) })
    }

    fn piece(&self, file: FileHash, _: u32) -> BoxFuture<'static, Result<Bytes, String>> {
        let known = file == self.0;
        async move { if known { Ok(Bytes::from_static(b"abc")) } else { Err("nobody has it".to_owned()) } }.boxed()
    }
}

#[tokio::test]
async fn files_of_a_job_are_in_its_folder() {
    let mut node = Node::start();
    let known = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    let exec = Exec::new(node.spawner.clone(), clock()).with_files(Arc::new(OneFile(known.parse().unwrap())));
    node.executors = node.executors.clone().with("exec", Arc::new(exec));
    let task = |sha256: &str| {
        let files = json!([{"path": "a/b", "mode": "0640", "size": 3, "sha256": sha256},
            {"path": "empty", "mode": "0644", "size": 0, "sha256": "0".repeat(64)}]);
        let mut task = node.shell("cat a/b empty; stat -c %a a/b");
        task.fields.set(field::Files(serde_json::from_value(files).unwrap()));
        task
    };
    let ended = node.run(task(known)).await;
    assert_eq!((ended.outcome, stdout(&ended).as_str()), (Outcome::Succeeded, "abc640\n"));
    let ended = node.run(task(&"1".repeat(64))).await;
    assert_eq!(ended.outcome, Outcome::NodeFault, "the job is not at fault");
    assert!(error(&ended).1.contains("`a/b`: nobody has it"), "{}", error(&ended).1);
    assert_eq!(std::fs::read_dir(node.work()).unwrap().count(), 0);
}
