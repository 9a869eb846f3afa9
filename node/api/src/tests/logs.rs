//! The output of jobs: complete, in part, and streamed.

use super::NOOP;
use super::harness::TestServer;
use relais_protocol::jobs::job::AttemptOutcome;
use relais_protocol::time::UnixMs;
use relais_worker::output::Stream;
use serde_json::{Value, json};
use std::sync::Arc;

fn write(server: &TestServer, attempt: u16, stream: Stream, bytes: &[u8]) {
    let mut outputs = server.node.outputs.lock();
    outputs.entry(attempt).or_default().extend(bytes.iter().map(|byte| (stream, *byte)));
}

/// The events of a stream: id, name and data.
fn events(text: &str) -> Vec<(String, String, Value)> {
    let field = |block: &str, name: &str| {
        let line = block.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        line.unwrap_or_default().to_owned()
    };
    let blocks = text.split("\n\n").filter(|block| block.contains("event: "));
    blocks
        .map(|block| {
            let data = serde_json::from_str(&field(block, "data")).unwrap();
            (field(block, "id"), field(block, "event"), data)
        })
        .collect()
}

fn joined(events: &[(String, String, Value)], stream: &str) -> String {
    let of_stream = events.iter().filter(|(_, name, data)| name == "output" && data["stream"] == stream);
    of_stream.map(|(_, _, data)| data["text"].as_str().unwrap()).collect()
}

#[actix_web::test]
async fn output_can_be_read_completely_or_in_part() {
    let server = TestServer::with_slots(1);
    let id = server.job(NOOP).await;
    write(&server, 1, Stream::Stdout, b"hello, ");
    write(&server, 1, Stream::Stderr, b"oh\n");
    write(&server, 1, Stream::Stdout, b"world\n");
    for (query, expected) in [
        ("", "hello, oh\nworld\n"),
        ("?stream=merged", "hello, oh\nworld\n"),
        ("?offset=8", "h\nworld\n"),
        ("?tail=7", "\nworld\n"),
        ("?stream=stdout", "hello, world\n"),
        ("?stream=stderr", "oh\n"),
        ("?stream=stdout&offset=7", "world\n"),
        ("?stream=stdout&tail=6", "world\n"),
        ("?stream=stdout&tail=0", ""),
        ("?stream=stdout&offset=99", ""),
        ("?attempt=1&stream=stdout", "hello, world\n"),
    ] {
        let response = server.get(&format!("/v1/jobs/{id}/logs{query}")).await;
        assert_eq!((response.status, response.text.as_str()), (200, expected), "{query}");
        assert_eq!(response.header("content-type"), "text/plain; charset=utf-8");
        assert_eq!((response.header("relais-attempt"), response.header("x-content-type-options")), ("1", "nosniff"));
    }
    for query in [
        "stream=both",
        "offset=1&tail=1",
        "offset=-1",
        "attempt=0",
        "follow=perhaps",
        "format=json",
        "follow=true&format=text",
    ] {
        server.get(&format!("/v1/jobs/{id}/logs?{query}")).await.problem(400);
    }
    server.get(&format!("/v1/jobs/{id}/logs?attempt=2")).await.problem(404);
    server.get("/v1/jobs/ffff/logs").await.problem(404);
    let waiting = server.job(NOOP).await;
    let none = server.get(&format!("/v1/jobs/{waiting}/logs")).await;
    assert_eq!((none.status, none.text.as_str()), (200, ""));
}

#[actix_web::test]
async fn output_on_an_unreachable_node_gives_503() {
    let server = TestServer::with_slots(1);
    let id = server.job(NOOP).await;
    let response = server.get(&format!("/v1/jobs/{id}/logs")).await.problem(503);
    assert!(response["detail"].as_str().unwrap().contains("`n1`"), "{response}");
}

#[actix_web::test]
async fn deleted_output_is_reported() {
    let server = TestServer::with_slots(1);
    let id = server.job(NOOP).await;
    write(&server, 1, Stream::Stdout, b"");
    write(&server, 1, Stream::Stderr, b"");
    let logs = format!("/v1/jobs/{id}/logs");
    assert_eq!(server.get(&logs).await.status, 200, "a running job may have no output yet");
    server.node.finish(&id, AttemptOutcome::Succeeded);
    for query in ["", "?stream=stderr", "?tail=9"] {
        let response = server.get(&format!("{logs}{query}")).await.problem(404);
        let detail = response["detail"].as_str().unwrap();
        assert!(detail.contains("deleted the output to free disk space") && detail.contains("output_tail"), "{detail}");
    }
    let all = events(&server.get(&format!("{logs}?follow=true")).await.text);
    assert!(
        all[0].1 == "missing" && all[0].2["reason"].as_str().unwrap().contains("node deleted the output"),
        "{all:?}"
    );
    server.get(&format!("{logs}?format=events")).await.problem(404);
    write(&server, 1, Stream::Stderr, b"oh");
    assert_eq!(server.get(&format!("{logs}?stream=stdout")).await.text, "", "it wrote only to the other stream");
}

#[actix_web::test]
async fn a_stream_has_the_output_of_all_attempts() {
    let server = Arc::new(TestServer::with_slots(1));
    let id = server.job(r#"{"kind":"noop","payload":{},"retry":{"max_attempts":2,"initial_interval":"0s"}}"#).await;
    write(&server, 1, Stream::Stdout, "première tentative\n".as_bytes());
    write(&server, 1, Stream::Stderr, b"");
    let mut response = server.request("GET", &format!("/v1/jobs/{id}/logs?follow=true")).send().await.unwrap();
    assert_eq!(response.headers()["content-type"], "text/event-stream");
    let mut text = String::new();
    let mut raw = Vec::new();
    let mut step = 0;
    while let Some(bytes) = response.chunk().await.unwrap() {
        raw.extend_from_slice(&bytes);
        text = String::from_utf8(raw.clone()).unwrap();
        let seen = joined(&events(&text), "stdout");
        // Each part is written when the client has seen the one before.
        if step == 0 && seen.ends_with("tentative\n") {
            step = 1;
            write(&server, 2, Stream::Stdout, b"second");
            write(&server, 2, Stream::Stderr, b"oh");
            server.node.finish(&id, AttemptOutcome::Failed);
            server.node.pass(1);
        } else if step == 1 && seen.ends_with("second") {
            step = 2;
            write(&server, 2, Stream::Stdout, b" and last");
            server.node.finish(&id, AttemptOutcome::Succeeded);
        }
    }
    let all = events(&text);
    assert_eq!(joined(&all, "stdout"), "première tentative\nsecond and last");
    assert_eq!(joined(&all, "stderr"), "oh");
    let (_, name, data) = all.last().unwrap();
    assert_eq!((name.as_str(), data), ("end", &json!({"state": "succeeded"})));
    // A client can continue after any event.
    for (at, (last_id, _, _)) in all.iter().enumerate().filter(|(_, (id, _, _))| !id.is_empty()) {
        let path = format!("/v1/jobs/{id}/logs?follow=true");
        let again = server.send(server.request("GET", &path).header("last-event-id", last_id)).await;
        let rest = joined(&events(&again.text), "stdout");
        assert_eq!(rest, joined(&all[at + 1..], "stdout"), "after {last_id}");
    }
    let bad = server.request("GET", &format!("/v1/jobs/{id}/logs?follow=true")).header("last-event-id", "x");
    server.send(bad).await.problem(400);
}

#[actix_web::test]
async fn missing_output_is_reported_and_skipped() {
    let server = TestServer::with_slots(1);
    let id = server.job(NOOP).await;
    server.node.finish(&id, AttemptOutcome::Failed);
    let logs = format!("/v1/jobs/{id}/logs?follow=true");
    let all = events(&server.get(&logs).await.text);
    let names: Vec<&str> = all.iter().map(|(_, name, _)| name.as_str()).collect();
    assert_eq!(names, ["missing", "missing", "end"]);
    assert_eq!((&all[0].2["stream"], &all[1].2["stream"]), (&json!("stdout"), &json!("stderr")));
    // A node of version 0.1.0 may have told a client that only one stream is missing.
    write(&server, 1, Stream::Stdout, b"not again");
    write(&server, 1, Stream::Stderr, b"\xff\xfe");
    let resumed = server.request("GET", &logs).header("last-event-id", format!("1:{}:0", u64::MAX));
    let all = events(&server.send(resumed).await.text);
    assert_eq!((all.len(), &all[0].2["base64"], all[1].1.as_str()), (2, &json!("//4="), "end"), "{all:?}");
}

#[actix_web::test]
async fn events_tell_the_streams_of_the_present_output_apart() {
    let server = TestServer::with_slots(1);
    let id = server.job(NOOP).await;
    for (stream, text) in [(Stream::Stdout, "one "), (Stream::Stderr, "oh\n"), (Stream::Stdout, "two\n")] {
        write(&server, 1, stream, text.as_bytes());
    }
    let response = server.get(&format!("/v1/jobs/{id}/logs?format=events")).await;
    assert_eq!((response.header("x-accel-buffering"), response.header("cache-control")), ("no", "no-cache, no-store"));
    let all = events(&response.text);
    let of = |data: &Value| data["text"].as_str().map(|text| (data["stream"] == "stderr", text.to_owned()));
    let mut joined: Vec<(bool, String)> = Vec::new();
    for (is_error, text) in all.iter().filter_map(|(_, _, data)| of(data)) {
        match joined.last_mut() {
            Some(last) if last.0 == is_error => last.1.push_str(&text),
            _ => joined.push((is_error, text)),
        }
    }
    assert_eq!(joined, [(false, "one ".to_owned()), (true, "oh\n".to_owned()), (false, "two\n".to_owned())]);
    assert_eq!(all.last().unwrap().2, json!({"state": "running"}), "it does not wait for the end");
    // Each position is the same as in the separate streams, so an id is valid at nodes that know only those.
    assert_eq!(all[all.len() - 2].0, "1:8:3");
    let waiting = server.job(NOOP).await;
    let none = events(&server.get(&format!("/v1/jobs/{waiting}/logs?format=events")).await.text);
    assert_eq!(none.iter().map(|(_, _, data)| data.clone()).collect::<Vec<_>>(), [json!({"state": "queued"})]);
}

#[actix_web::test]
async fn a_copy_stands_in_for_a_lost_node() {
    let server = TestServer::with_slots(1);
    let id = server.job(NOOP).await;
    server.node.finish(&id, AttemptOutcome::Succeeded);
    let written: Vec<(Stream, u8)> = b"hello, world\n".iter().map(|byte| (Stream::Stdout, *byte)).collect();
    server.node.copies.lock().insert(1, (written, None));
    for (query, expected) in [("", "hello, world\n"), ("?stream=stderr", ""), ("?tail=6", "world\n")] {
        let response = server.get(&format!("/v1/jobs/{id}/logs{query}")).await;
        assert_eq!((response.status, response.text.as_str()), (200, expected), "{query}");
        assert_eq!(response.header("relais-output-copy"), "n2");
    }
    for query in ["format=events", "follow=true"] {
        let response = server.get(&format!("/v1/jobs/{id}/logs?{query}")).await;
        let all = events(&response.text);
        assert_eq!((response.header("relais-output-copy"), joined(&all, "stdout").as_str()), ("n2", "hello, world\n"));
        assert!(all.iter().all(|(_, name, _)| ["output", "end"].contains(&name.as_str())), "{all:?}");
    }
}

#[actix_web::test]
async fn the_end_of_running_output_is_marked_as_a_part() {
    let server = TestServer::with_slots(1);
    let id = server.job(NOOP).await;
    let made_at = UnixMs(1_790_000_000_000);
    let written: Vec<(Stream, u8)> = b"so far\n".iter().map(|byte| (Stream::Stdout, *byte)).collect();
    server.node.copies.lock().insert(1, (written, Some(made_at)));
    let logs = format!("/v1/jobs/{id}/logs");
    server.get(&logs).await.problem(503);
    let missing = |all: &[(String, String, Value)]| {
        let found = all.iter().filter(|(_, name, _)| name == "missing");
        found.map(|(id, _, data)| (id.clone(), data["reason"].as_str().unwrap().to_owned())).collect::<Vec<_>>()
    };
    let all = events(&server.get(&format!("{logs}?format=events")).await.text);
    assert_eq!(
        (joined(&all, "stdout").as_str(), all.last().unwrap().2["state"].as_str()),
        ("so far\n", Some("running"))
    );
    let told = missing(&all);
    assert!(
        told.len() == 2 && told[0].1.contains(&made_at.local_text("UTC")) && told[0].1.contains("`n1`"),
        "{told:?}"
    );
    assert_eq!(told[0].0, "1:7:0", "a client can go on from here when the node is back");
    // Once the attempt is lost, nothing more will come.
    server.node.finish(&id, AttemptOutcome::Lost);
    let all = events(&server.get(&format!("{logs}?follow=true&attempt=1")).await.text);
    assert_eq!(
        (joined(&all, "stdout").as_str(), missing(&all).len(), all.last().unwrap().1.as_str()),
        ("so far\n", 2, "end")
    );
}
