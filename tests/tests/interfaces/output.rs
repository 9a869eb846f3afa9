//! The output of jobs as people and programs read it: in the order in which it was written, with a mark where some of it
//! is missing, at every node.

use relais_tests::cluster::http::Http;
use relais_tests::cluster::program::program;
use relais_tests::cluster::{Cluster, Options};
use relais_tests::tier;
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

/// The time limit for an answer on a busy machine.
const LIMIT: Duration = Duration::from_secs(60);
/// The first and the last line of the long output, 8 bytes each: 12 MB in all.
const LINES: (u64, u64) = (1_000_000, 2_500_000);

/// An event of an output stream.
#[derive(Clone, Debug, PartialEq)]
struct Event {
    id: String,
    name: String,
    data: Value,
}

/// Requests server-sent events until their end.
fn events(cluster: &Cluster, node: usize, target: &str, last: &str) -> Vec<Event> {
    let headers = [("Last-Event-ID", last)];
    let headers = if last.is_empty() { &[][..] } else { &headers[..] };
    let answer = Http::new(cluster.nodes[node].http, LIMIT).send("GET", target, headers, b"").expect("an answer");
    assert_eq!(answer.status, 200, "{}", answer.text());
    assert_eq!(answer.header("x-accel-buffering"), Some("no"));
    assert!(answer.header("cache-control").is_some_and(|value| value.contains("no-cache")), "{:?}", answer.headers);
    let text = answer.text();
    let field =
        |block: &str, name: &str| block.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default().to_owned();
    let blocks = text.split("\n\n").filter(|block| block.contains("data: "));
    let event = |block: &str| Event {
        id: field(block, "id: "),
        name: field(block, "event: "),
        data: serde_json::from_str(&field(block, "data: ")).expect("JSON"),
    };
    blocks.map(event).collect()
}

/// Returns the text of the `output` events.
fn text_of(events: &[Event]) -> String {
    let outputs = events.iter().filter(|event| event.name == "output");
    outputs.map(|event| event.data["text"].as_str().expect("text")).collect()
}

/// Runs `relais` with both of its streams in one pipe.
fn relais_in_one_pipe(cluster: &Cluster, node: usize, args: &[&str]) -> String {
    let mut command = Command::new("sh");
    command.args(["-c", r#""$0" "$@" 2>&1"#]).arg(program()).args(args);
    command.env("RELAIS_ADDR", format!("http://{}", cluster.nodes[node].http));
    String::from_utf8(command.output().expect("relais can be run").stdout).expect("text")
}

/// Runs a job on a node that writes to both streams in turn. Each line is written when the one before is stored.
fn run_interleaved(cluster: &Cluster, node: usize, reader: usize) -> (String, String) {
    let lines: Vec<String> = (0..6).map(|number| format!("line {number}\n")).collect();
    let gates: Vec<_> = (0..6).map(|number| cluster.gate(&format!("{node}-line-{number}"))).collect();
    let step = |number: usize| {
        let to = if number % 2 == 0 { "" } else { " >&2" };
        format!("echo line {number}{to}; {}", gates[number].wait())
    };
    let script = (0..6).map(step).collect::<Vec<_>>().join("; ");
    let payload = json!({"command": ["sh", "-c", script]});
    let spec = json!({"kind": "exec", "payload": payload, "requires": cluster.requires_node(node)});
    let id = cluster.nodes[reader].submit(&spec);
    for (line, gate) in lines.iter().zip(&gates) {
        cluster.until("the line to be stored", |cluster| {
            let answer = cluster.nodes[reader].ask("GET", &format!("/v1/jobs/{id}/logs"), "")?;
            answer.text().contains(line.as_str()).then_some(())
        });
        gate.open();
    }
    cluster.await_state(&id, "succeeded");
    (id, lines.concat())
}

#[test]
fn output_is_in_order_and_silence_is_explained() {
    let cluster = Cluster::start(3, Options::labelled(3, 8));
    cluster.await_whole();
    both_streams_are_in_order_at_every_node(&cluster);
    silence_is_explained(&cluster);
}

#[test]
fn a_gap_in_long_output_is_marked() {
    // Between nodes, these megabytes cost most of the time. So in the quick run one node plays all parts.
    let nodes = tier::size(1, 3);
    a_gap_is_marked(&Cluster::start(nodes, Options::labelled(nodes, 8)));
}

fn both_streams_are_in_order_at_every_node(cluster: &Cluster) {
    let (id, expected) = run_interleaved(cluster, 1, 0);
    let logs = format!("/v1/jobs/{id}/logs");
    for node in 0..3 {
        let answer = cluster.nodes[node].ask("GET", &logs, "").expect("an answer");
        assert_eq!((answer.text(), answer.header("relais-output-dropped")), (expected.clone(), Some("0")));
        assert_eq!(relais_in_one_pipe(cluster, node, &["logs", &id]), expected);
        assert_eq!(relais_in_one_pipe(cluster, node, &["logs", "-f", &id]), expected);
        let all = events(cluster, node, &format!("{logs}?follow=true"), "");
        assert_eq!(text_of(&all), expected);
        // A client that has read a part goes on at another node.
        for (at, event) in all.iter().enumerate().filter(|(_, event)| !event.id.is_empty()) {
            let rest = events(cluster, (node + 1) % 3, &format!("{logs}?follow=true"), &event.id);
            assert_eq!(text_of(&rest), text_of(&all[at + 1..]), "after {}", event.id);
        }
        // A node of version 0.1.0 sends the standard output first.
        let rest = events(cluster, node, &format!("{logs}?follow=true"), "1:14:0");
        assert_eq!(text_of(&rest), "line 1\nline 3\nline 4\nline 5\n");
        for (query, part) in [("offset=9", &expected[9..]), ("tail=9", &expected[expected.len() - 9..])] {
            assert_eq!(cluster.nodes[node].ask("GET", &format!("{logs}?{query}"), "").expect("a part").text(), part);
        }
        let head =
            format!("GET {logs} HTTP/1.0\r\nHost: {0}\r\nConnection: keep-alive\r\n\r\n", cluster.nodes[node].http);
        let (head, body) = old_http(cluster, node, &head);
        assert!(head.starts_with("HTTP/1.0 200") && !head.to_lowercase().contains("transfer-encoding"), "{head}");
        assert_eq!(body, expected);
    }
    for target in ["/v1/events?follow=false", &format!("{logs}?follow=true")] {
        let (head, body) = old_http(cluster, 0, &format!("GET {target} HTTP/1.0\r\nHost: localhost\r\n\r\n"));
        assert!(!head.to_lowercase().contains("transfer-encoding"), "{head}");
        assert!(body.ends_with("\n\n") && body.lines().all(|line| line.is_empty() || line.contains(": ")), "{body}");
    }
}

/// Sends a request and reads until the node closes the connection. Returns the head and the body.
fn old_http(cluster: &Cluster, node: usize, request: &str) -> (String, String) {
    let mut stream = TcpStream::connect(cluster.nodes[node].http).expect("a connection");
    stream.set_read_timeout(Some(LIMIT)).expect("a limit");
    stream.write_all(request.as_bytes()).expect("it is sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer and its end");
    let (head, body) = answer.split_once("\r\n\r\n").expect("a head");
    (head.to_owned(), body.to_owned())
}

/// Checks that each line is one that the job wrote, in order. Returns the number of bytes.
fn check_lines(text: &str) -> usize {
    let mut last = LINES.0 - 1;
    let mut jumps = 0;
    for line in text.lines() {
        let number = line.parse().ok().filter(|number| line.len() == 7 && (last + 1..=LINES.1).contains(number));
        let number: u64 = number.unwrap_or_else(|| panic!("`{line}` after {last}"));
        jumps += usize::from(number != last + 1);
        last = number;
    }
    assert_eq!((jumps, last), (1, LINES.1), "one gap, and then the end");
    text.len()
}

fn a_gap_is_marked(cluster: &Cluster) {
    let payload = json!({"command": ["seq", LINES.0.to_string(), LINES.1.to_string()]});
    let spec = json!({"kind": "exec", "payload": payload, "requires": cluster.requires_node(tier::size(0, 1))});
    let id = cluster.nodes[0].submit(&spec);
    cluster.await_state(&id, "succeeded");
    let written = (LINES.1 - LINES.0 + 1) * 8;
    for (node, stream) in [(0, "merged"), (1, "stdout")].into_iter().take(tier::size(1, 2)) {
        let answer =
            cluster.nodes[node].ask("GET", &format!("/v1/jobs/{id}/logs?stream={stream}"), "").expect("output");
        let dropped = written - check_lines(&answer.text()) as u64;
        assert!(dropped > 500_000, "{dropped}");
        assert_eq!(answer.header("relais-output-dropped"), Some(dropped.to_string().as_str()));
        assert_eq!(answer.header("relais-output-truncated"), Some("true"));

        let all = events(cluster, node, &format!("/v1/jobs/{id}/logs?follow=true&stream={stream}"), "");
        check_lines(&text_of(&all));
        let gap = all.iter().position(|event| event.name == "gap").expect("a gap");
        assert_eq!((&all[gap].data["stream"], &all[gap].data["bytes"]), (&json!("stdout"), &json!(dropped)));
        let rest =
            events(cluster, tier::size(0, 2), &format!("/v1/jobs/{id}/logs?follow=true&stream={stream}"), &all[gap].id);
        assert_eq!(text_of(&rest), text_of(&all[gap + 1..]), "the next node goes on after the gap");

        let mark = format!("relais: {dropped} bytes of stdout are missing here");
        for args in [&["logs", &id][..], &["logs", "-f", &id]].into_iter().take(tier::size(1, 2)) {
            let printed = cluster.nodes[node].relais(args);
            check_lines(std::str::from_utf8(&printed.stdout).expect("text"));
            let said = String::from_utf8(printed.stderr).expect("text");
            assert!(said.starts_with(&mark) && said.lines().count() == 1, "{said}");
            let marks = relais_in_one_pipe(cluster, node, args).lines().filter(|line| line.starts_with(&mark)).count();
            assert_eq!(marks, 1, "the mark has a line of its own");
        }
    }
}

fn silence_is_explained(cluster: &Cluster) {
    let later = cluster.nodes[0].submit(&json!({"kind": "noop", "payload": {}, "delay": "1h"}));
    let silent = cluster.nodes[0].submit(&json!({"kind": "exec", "payload": {"command": ["true"]}}));
    cluster.await_state(&silent, "succeeded");
    for (id, parts) in [
        (&later, ["is scheduled: it will start no earlier than", "`relais logs -f"]),
        (&silent, ["there is no output;", " succeeded: attempt 1"]),
    ] {
        let printed = cluster.nodes[2].relais(&["logs", id]);
        let said = String::from_utf8(printed.stderr).expect("text");
        assert!(printed.status.success() && printed.stdout.is_empty(), "{said}");
        assert!(parts.iter().all(|part| said.contains(part)) && said.lines().count() == 1, "{said}");
    }
}

#[test]
#[ignore = "needs the released programs"]
fn nodes_of_the_released_version_still_answer() {
    let cluster = Cluster::in_upgrade(Options::labelled(3, 8));
    cluster.await_whole();
    // The released node reads from a new one, and a new one from the released one.
    for (node, reader) in [(1, 2), (2, 0)] {
        let (id, _) = run_interleaved(&cluster, node, reader);
        let in_order = "line 0\nline 1\nline 2\nline 3\nline 4\nline 5\n";
        let answer = cluster.nodes[reader].ask("GET", &format!("/v1/jobs/{id}/logs"), "").expect("an answer");
        assert_eq!(answer.text(), in_order);
        assert_eq!(relais_in_one_pipe(&cluster, reader, &["logs", &id]), in_order);
        assert_eq!(relais_in_one_pipe(&cluster, reader, &["logs", "-f", &id]), in_order);
    }
}
