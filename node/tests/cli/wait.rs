//! Waiting for jobs and following their output: exit codes, failover to another node, and Ctrl-C.

use crate::fake_node::{FakeNode, ID, Reply, Run, job, relais, run};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::time::Duration;

/// Starts a node with an ended job that has these fields.
fn node_with_ended_job(state: &'static str, more: Value) -> FakeNode {
    FakeNode::new(move |_, request| match request.method.as_str() {
        "POST" => Reply::json(201, job("queued", json!({}))),
        _ => Reply::json(200, job(state, more.clone())),
    })
}

#[test]
fn the_exit_code_is_that_of_the_job() {
    let error = |kind: &str| json!({"type": kind, "message": "m"});
    let table = [
        (0, "succeeded", json!({"exit_code": 0})),
        (0, "succeeded", json!({"exit_code": null})),
        (7, "failed", json!({"exit_code": 7, "error": error("exit")})),
        (137, "failed", json!({"error": error("signal"), "attempts": [{"number": 1, "signal": 9}]})),
        (143, "failed", json!({"error": error("signal"), "attempts": [{"number": 1, "signal": 15}]})),
        (3, "failed", json!({"error": error("spawn")})),
        (3, "failed", json!({"error": error("lost_too_often")})),
        (4, "cancelled", json!({"exit_code": 143})),
        (5, "failed", json!({"error": error("timeout"), "attempts": [{"number": 1, "signal": 15}]})),
        (5, "expired", json!({})),
    ];
    for (code, state, more) in table {
        let node = node_with_ended_job(state, more.clone());
        let result = run(&[&node], &["submit", "--wait", "--", "x"]);
        assert_eq!(
            (result.code, result.out.as_str()),
            (code, format!("{ID}\n").as_str()),
            "{state} {more}: {}",
            result.err
        );
        assert_eq!(result.err.is_empty(), state == "succeeded", "{}", result.err);
        assert_eq!(node.requests()[1].path, format!("/v1/jobs/{ID}?wait=30s"));
        assert_eq!(run(&[&node], &["wait", ID]).code, code);
    }
}

#[test]
fn waiting_survives_errors_of_nodes() {
    let node = FakeNode::new(|number, _| match number {
        0 => Reply::json(201, job("queued", json!({}))),
        1 => Reply::json(202, job("running", json!({}))),
        2 => Reply::broken(),
        3 => Reply::problem(503, "no dispatcher").with("Retry-After: 1"),
        _ => Reply::json(200, job("succeeded", json!({"exit_code": 0}))),
    });
    let result = run(&[&node], &["submit", "--wait", "-o", "json", "--", "x"]);
    assert_eq!(result.code, 0, "{}", result.err);
    let shown: Value = serde_json::from_str(&result.out).unwrap();
    assert_eq!(shown["state"], "succeeded");
}

#[test]
fn the_first_failed_job_determines_the_exit_code() {
    let node = FakeNode::new(|_, request| {
        let code = if request.path.contains("/0a?") { 0 } else { 9 };
        let state = if code == 0 { "succeeded" } else { "failed" };
        Reply::json(200, job(state, json!({"exit_code": code, "finished_at": "2026-11-22T09:59:52.500Z"})))
    });
    let result = run(&[&node], &["wait", "0a", "0b"]);
    assert_eq!(result.code, 9);
    assert_eq!(result.out, format!("{ID} succeeded after 2.5s on n2\n{ID} failed after 2.5s on n2\n"));
}

#[test]
fn following_resumes_at_another_node() {
    let first = FakeNode::new(|_, request| match request.method.as_str() {
        "POST" => Reply::json(201, job("queued", json!({}))),
        _ => Reply::events(
            ": hello\n\nid: 1:2:0\nevent: output\ndata: {\"stream\":\"stdout\",\"attempt\":1,\"offset\":0,\"text\":\"a\\n\"}\n\n\
             id: 1:4:0\nevent: output\ndata: {\"stream\":\"stdo",
        ),
    });
    let second = FakeNode::new(|_, request| {
        if !request.path.contains("follow") {
            return Reply::json(
                200,
                job("failed", json!({"exit_code": 7, "error": {"type": "exit", "message": "exit code 7"}})),
            );
        }
        Reply::events(
            "id: 1:4:0\nevent: output\ndata: {\"stream\":\"stdout\",\"attempt\":1,\"offset\":2,\"text\":\"b\\n\"}\n\n\
             id: 1:4:1\nevent: output\ndata: {\"stream\":\"stderr\",\"attempt\":1,\"offset\":0,\"base64\":\"IQ==\"}\n\n\
             event: end\ndata: {\"state\":\"failed\"}\n\n",
        )
    });
    let result = run(&[&first, &second], &["submit", "--follow", "--", "x"]);
    assert_eq!((result.code, result.out.as_str()), (7, "a\nb\n"), "{}", result.err);
    assert!(result.err.starts_with("!relais: job"), "{}", result.err);
    let requests = second.requests();
    assert_eq!(requests[0].path, format!("/v1/jobs/{ID}/logs?follow=true"));
    assert_eq!(requests[0].header("last-event-id"), Some("1:2:0"));
    assert_eq!(requests[0].header("accept"), Some("text/event-stream"));
    assert_eq!(first.requests()[1].header("last-event-id"), None);
}

#[test]
fn stdout_and_stderr_are_printed_separately() {
    let new = FakeNode::new(|_, _| {
        Reply::events(
            "event: output\ndata: {\"stream\":\"stderr\",\"attempt\":2,\"offset\":0,\"text\":\"err\\n\"}\n\n\
             event: output\ndata: {\"stream\":\"stdout\",\"attempt\":2,\"offset\":0,\"text\":\"out\\n\"}\n\n\
             event: end\ndata: {\"state\":\"failed\"}\n\n",
        )
    });
    let result = run(&[&new], &["logs", "0196", "--attempt", "2", "--tail", "100"]);
    assert_eq!(result, Run { code: 0, out: "out\n".to_owned(), err: "err\n".to_owned() });
    assert_eq!(new.requests()[0].path, "/v1/jobs/0196/logs?attempt=2&tail=100&format=events");
}

#[test]
fn a_server_that_sends_no_events_is_an_error() {
    let node = FakeNode::new(|_, _| Reply::text("<html>welcome</html>"));
    for follow in [&[][..], &["--follow"]] {
        let result = run(&[&node], &[&["logs", "0196"], follow].concat());
        assert_eq!(result.code, 1);
        assert!(result.err.contains("didn't return an event stream"), "{}", result.err);
    }
}

#[test]
fn ctrl_c_does_not_cancel_the_job() {
    let node = FakeNode::new(|number, _| {
        if number > 0 {
            // Longer than the test needs to interrupt the client, which closes the connection.
            std::thread::sleep(Duration::from_secs(20));
        }
        Reply::json(201, job("running", json!({})))
    });
    let mut child = relais(&[&node]).args(["submit", "--wait", "--", "x"]).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    assert_eq!(line.trim(), ID);
    while node.requests().len() < 2 {
        std::thread::yield_now();
    }
    kill(Pid::from_raw(i32::try_from(child.id()).unwrap()), Signal::SIGINT).unwrap();
    let result: Run = child.wait_with_output().unwrap().into();
    assert_eq!(result.code, 130);
    assert!(
        result.err.contains(&format!("job {ID} continues in the background; wait for it with `relais wait {ID}`")),
        "{}",
        result.err
    );
    assert!(node.requests().iter().all(|request| !request.path.contains("cancel")));
}

#[test]
fn output_that_is_gone_is_taken_from_the_job() {
    let node = |tail: String| {
        FakeNode::new(move |_, request| match request.path.contains("/logs") {
            true => Reply::problem(404, "not found"),
            false => Reply::json(200, job("succeeded", json!({"attempts": [{"number": 1, "output_tail": tail}]}))),
        })
    };
    let whole = run(&[&node("one\ntwo\n".to_owned())], &["logs", "0196"]);
    assert_eq!((whole.code, whole.out.as_str()), (0, "one\ntwo\n"), "{}", whole.err);
    assert!(whole.err.contains("showing the output stored with the job (stdout and stderr combined)"), "{}", whole.err);
    let long = format!("of a line\n{}", "x".repeat(4_086));
    let cut = run(&[&node(long.clone())], &["logs", "0196"]);
    assert_eq!((cut.code, cut.out.as_str()), (1, &long[10..]), "only whole lines, and it is not a success");
    assert!(cut.err.contains("the last 4 KiB") && cut.err.contains("relais: not found;"), "{}", cut.err);
    let other = run(&[&node("one\n".to_owned())], &["logs", "0196", "--stream", "stderr"]);
    assert_eq!((other.code, other.out.as_str()), (1, ""), "the streams can't be told apart");
}
