//! Lines as people type them: files to send, pipes, names, and commands of similar programs.

use crate::fake_node::{CLOSED_ADDRESS, FakeNode, ID, Reply, Run, job, relais, run};
use serde_json::json;
use std::io::Write;
use std::process::{Command, Stdio};

fn accepting() -> FakeNode {
    FakeNode::new(|_, _| Reply::json(201, job("succeeded", json!({}))))
}

/// Runs the program with `data` on a pipe that stays open.
fn with_pipe(node: &FakeNode, words: &[&str], data: &[u8]) -> Run {
    let (input, mut pipe) = std::io::pipe().unwrap();
    // The program does not wait for data, so it must be there before the start.
    pipe.write_all(data).unwrap();
    let mut child = relais(&[node]).args(words).stdin(input).spawn().unwrap();
    // It must end although the pipe is still open.
    child.wait().unwrap();
    drop(pipe);
    child.wait_with_output().unwrap().into()
}

#[test]
fn data_that_is_piped_but_not_sent_causes_a_hint() {
    let node = accepting();
    let hint = "relais: the data piped into this command was ignored; add `--stdin -` to pass it to the job\n";
    let result = with_pipe(&node, &["submit", "--wait", "--", "cat"], b"data");
    assert_eq!((result.code, result.err.as_str()), (0, hint));
    let result = with_pipe(&node, &["submit", "--wait", "--", "cat"], b"");
    assert_eq!((result.code, result.err.as_str()), (0, ""));
    let result = with_pipe(&node, &["submit", "--", "cat"], b"data");
    assert_eq!((result.code, result.err.as_str()), (0, ""));
    let result = with_pipe(&node, &["submit", "--follow", "--", "cat"], b"data");
    assert!(result.err.starts_with(hint), "{}", result.err);

    let mut child =
        relais(&[&node]).args(["submit", "--wait", "--stdin", "-", "--", "cat"]).stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(b"data").unwrap();
    let result: Run = child.wait_with_output().unwrap().into();
    assert_eq!((result.code, result.err.as_str()), (0, ""));
    let submit = node.requests().into_iter().rfind(|request| request.method == "POST").unwrap();
    assert_eq!(submit.json()["payload"]["stdin"], "data");
}

#[test]
fn the_same_job_in_every_format_is_the_same_request() {
    let json = r#"{"kind": "exec", "labels": {"v": "1.10"}, "payload": {"command": ["echo", "é"]}}"#;
    let yaml = "kind: exec\nlabels: {v: 1.10}\npayload:\n  command: [echo, é]\n";
    let toml = "kind = 'exec'\nlabels.v = 1.10\n[payload]\ncommand = ['echo', 'é']\n";
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    let files: [(&str, Vec<u8>); 6] = [
        ("a.json", json.into()),
        ("b.json", [b"\xEF\xBB\xBF", json.as_bytes()].concat()),
        ("c.json", [b"\xFF\xFE".to_vec(), utf16(json)].concat()),
        ("e.yaml", yaml.into()),
        ("f.yml", [b"\xFF\xFE".to_vec(), utf16(&yaml.replace('\n', "\r\n"))].concat()),
        ("g.toml", toml.into()),
    ];
    let node = accepting();
    let folder = tempfile::tempdir().unwrap();
    for (name, bytes) in files {
        let path = folder.path().join(name);
        std::fs::write(&path, bytes).unwrap();
        let result = run(&[&node], &["submit", "-f", path.to_str().unwrap()]);
        assert_eq!((result.code, result.out), (0, format!("{ID}\n")), "{name}: {}", result.err);
        let sent = node.requests().pop().unwrap().json();
        assert_eq!(sent, serde_json::from_str::<serde_json::Value>(json).unwrap(), "{name}");
    }
}

#[test]
fn files_and_scripts_go_with_the_job() {
    let node = accepting();
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("report.py"), "print(1)\n").unwrap();
    std::fs::write(folder.path().join("run.sh"), "#!/bin/sh\n").unwrap();
    let sent = |words: &[&str]| {
        let result: Run = relais(&[&node]).args(words).current_dir(folder.path()).output().unwrap().into();
        assert_eq!(result.code, 0, "{words:?}: {}", result.err);
        let job = node.requests().into_iter().rfind(|request| request.method == "POST").unwrap().json();
        (job["payload"]["command"].clone(), job["files"][0]["path"].clone(), job["files"][0]["content"].clone())
    };
    assert_eq!(
        sent(&["submit", "--file", "report.py", "--", "python3", "report.py"]),
        (json!(["python3", "report.py"]), json!("report.py"), json!("print(1)\n"))
    );
    assert_eq!(
        sent(&["submit", "--wait", "run.sh", "--wait"]),
        (json!(["./run.sh", "--wait"]), json!("run.sh"), json!("#!/bin/sh\n"))
    );
    let words = ["submit", "--queue", "q", "echo", "a b"];
    let result: Run = relais(&[&node]).args(words).current_dir(folder.path()).output().unwrap().into();
    assert_eq!(result.code, 2);
    assert!(result.err.ends_with("put `--` before it: relais submit --queue q -- echo 'a b'\n"), "{}", result.err);
    let result = run(&[&node], &["submit", "--", "ls | wc -l"]);
    assert!(result.code == 0 && result.err.ends_with("relais submit -- sh -c 'ls | wc -l'\n"), "{}", result.err);
}

#[test]
fn schedules_take_the_same_jobs() {
    let node = FakeNode::new(|_, _| Reply::json(200, json!({"name": "x", "next": ["2099-01-01T00:00:00Z"]})));
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("run.sh"), "#!/bin/sh\n").unwrap();
    std::fs::write(folder.path().join("job.yaml"), "kind: exec\npayload: {command: [./run.sh, a]}\n").unwrap();
    let table: [(&[&str], bool); 3] =
        [(&["--file", "run.sh", "--", "./run.sh", "a"], true), (&["run.sh", "a"], true), (&["-f", "job.yaml"], false)];
    for (words, has_file) in table {
        let line = [&["schedules", "set", "x", "--cron", "0 2 * * *"], words].concat();
        let result: Run = relais(&[&node]).args(line).current_dir(folder.path()).output().unwrap().into();
        assert_eq!(result.code, 0, "{words:?}: {}", result.err);
        let job = node.requests().into_iter().rfind(|request| request.method == "PUT").unwrap().json()["job"].clone();
        assert_eq!(job["payload"]["command"], json!(["./run.sh", "a"]), "{words:?}");
        assert_eq!(job["files"].is_array(), has_file, "{words:?}");
    }
}

#[test]
fn local_times_are_repeated() {
    let node = accepting();
    let result: Run = relais(&[&node])
        .args(["submit", "--at", "2099-12-19 10:00", "--", "true"])
        .env("TZ", "Europe/Paris")
        .output()
        .unwrap()
        .into();
    assert_eq!((result.code, result.err.as_str()), (0, "relais: runs at 2099-12-19 10:00 CET\n"));
    assert_eq!(node.requests()[0].json()["run_at"], "2099-12-19T09:00:00.000Z");
}

#[test]
fn warnings_are_printed_for_people_only() {
    let warnings = json!([{"pointer": "/timeout", "detail": "60 means\u{1b} 60 seconds"}]);
    let node = FakeNode::new(move |_, request| match request.path.as_str() {
        "/v1/jobs" => Reply::json(201, job("queued", json!({"warnings": warnings}))),
        _ => Reply::json(
            200,
            json!({"results": [{"status": 201, "id": "a"}, {"status": 201, "id": "b", "warnings": warnings}]}),
        ),
    });
    let warning = "/timeout: 60 means 60 seconds\n";
    assert_eq!(run(&[&node], &["submit", "--", "true"]).err, format!("relais: warning: {warning}"));
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("jobs.json");
    std::fs::write(&file, "{}\n{}\n").unwrap();
    let batch = ["submit", "-f", file.to_str().unwrap()];
    assert_eq!(run(&[&node], &batch).err, format!("relais: warning: job 1 (counting from 0): {warning}"));
    for format in ["json", "jsonl", "quiet"] {
        assert_eq!(run(&[&node], &["submit", "-o", format, "--", "true"]).err, "");
        assert_eq!(run(&[&node], &[&batch[..], &["-o", format]].concat()).err, "");
    }
}

/// Leaves out the requests that only check the names in a filter.
fn posts(node: &FakeNode) -> usize {
    node.requests().iter().filter(|request| request.method == "POST").count()
}

#[test]
fn names_are_exact_for_changes() {
    let node = FakeNode::new(|_, _| Reply::json(200, json!({"matched": 2, "changed": 2, "refused": 0})));
    let result = run(&[&node], &["cancel", "--name", "etl", "--state", "queued,running"]);
    assert_eq!(node.requests()[0].path, "/v1/jobs:cancel?state=queued%2Crunning&name_is=etl");
    assert_eq!((result.code, node.requests().len()), (0, 1));
    // Without a terminal there is no question.
    assert_eq!(run(&[&node], &["cancel", "--queue", "q"]).out, "2 jobs cancelled or being stopped\n");
    assert_eq!(posts(&node), 2);
}

#[test]
#[ignore = "needs the program `script` of util-linux"]
fn a_person_is_asked_before_many_jobs_are_changed() {
    let node = FakeNode::new(|_, _| Reply::json(200, json!({"matched": 2, "changed": 2, "refused": 0})));
    // `script` is a part of util-linux and runs a command in a terminal of its own.
    let in_terminal = |words: &str, answer: &str| {
        let line = format!("{} {words}", env!("CARGO_BIN_EXE_relais"));
        let mut command = Command::new("script");
        command.args(["-qec", &line, "/dev/null"]).env("RELAIS_ADDR", node.address.to_string());
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the program `script`");
        child.stdin.take().unwrap().write_all(answer.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned(), posts(&node))
    };
    let (code, output, requests) = in_terminal("cancel --queue q", "n\n");
    assert_eq!((code, requests), (Some(1), 1), "{output}");
    assert!(output.contains("cancel 2 jobs? [y/N]") && output.contains("nothing was changed"), "{output}");
    assert!(node.requests().last().unwrap().path.ends_with("dry_run=true"));
    let (code, output, requests) = in_terminal("cancel --queue q", "y\n");
    assert_eq!((code, requests), (Some(0), 3), "{output}");
    let (code, output, requests) = in_terminal("cancel --queue q --yes", "");
    assert_eq!((code, requests), (Some(0), 4), "{output}");
}

#[test]
fn commands_of_similar_programs_are_known() {
    let node = FakeNode::new(|_, request| match request.path.as_str() {
        "/v1/cluster" => Reply::json(200, json!({"status": "running"})),
        _ => Reply::json(200, json!({"jobs": [{"id": "0a"}], "nodes": [{"name": "n1"}]})),
    });
    assert_eq!(run(&[&node], &["status", "-o", "quiet"]).out, "running\n");
    assert_eq!(run(&[&node], &["ps", "-o", "quiet"]).out, "0a\n");
    assert_eq!(run(&[&node], &["node", "list", "-o", "quiet"]).out, "n1\n");
    assert!(run(&[], &["version"]).out.starts_with("relais "));
    let result = run(&[], &["run", "--addr", CLOSED_ADDRESS, "--", "true"]);
    assert_eq!(result.code, 2);
    assert!(result.err.starts_with("relais: `run` starts a workflow; `relais submit --follow"), "{}", result.err);
}

#[test]
fn a_missing_command_is_an_error_that_names_the_choices() {
    let result = run(&[], &["submit"]);
    assert_eq!((result.code, result.err.lines().count()), (2, 1));
    assert!(result.err.contains("a job file with --file"), "{}", result.err);
}
