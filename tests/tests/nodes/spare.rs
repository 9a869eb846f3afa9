//! Nodes without a journal replica. Of six nodes, three vote, two are non-voters with a replica, and one only works. It
//! serves every request, and replaces a non-voter that is lost.

use relais_tests::cluster::http::{Answer, Http};
use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const NODES: usize = 6;
/// The time limit for an answer on a busy machine.
const ANSWER_LIMIT: Duration = Duration::from_secs(60);

/// Returns the state of a node's journal replica, once the node is ready.
fn journal(cluster: &Cluster, at: usize) -> Option<String> {
    let parts = cluster.nodes[at].read("/readyz?verbose")?;
    let part = parts["parts"].as_array()?.iter().find(|part| part["name"] == "journal")?.clone();
    (part["healthy"] == true).then(|| part["detail"].as_str().unwrap_or_default().to_owned())
}

/// Waits until all but one of these nodes have a replica, and returns that one.
fn spare(cluster: &Cluster, among: &[usize]) -> usize {
    cluster.until("one node without a journal", |cluster| {
        let told: Option<Vec<_>> = among.iter().map(|at| Some((*at, journal(cluster, *at)?))).collect();
        let spare: Vec<usize> =
            told?.into_iter().filter(|(_, what)| what.contains("not stored on this node")).map(|(at, _)| at).collect();
        (spare.len() == 1).then(|| spare[0])
    })
}

fn six() -> (Cluster, usize) {
    // A voter that is no longer needed is without a replica for a moment, so there are never more than three.
    let settings = json!({"voters": 3, "replace_after": "2s"});
    let cluster = Cluster::with_settings(NODES, Options::labelled(NODES, 4), &settings);
    let spare = spare(&cluster, &(0..NODES).collect::<Vec<_>>());
    (cluster, spare)
}

fn voters(cluster: &Cluster, at: usize) -> BTreeSet<usize> {
    let nodes = cluster.nodes[at].read("/v1/nodes").expect("the nodes");
    let voting = nodes["nodes"].as_array().expect("rows").iter().filter(|row| row["voter"] == true);
    let number = |row: &Value| cluster.nodes.iter().position(|node| row["name"] == node.name.as_str()).expect("known");
    voting.map(number).collect()
}

/// Opens a streaming request.
fn follow(cluster: &Cluster, at: usize, target: &str) -> TcpStream {
    let mut stream = TcpStream::connect(cluster.nodes[at].http).expect("a connection");
    stream.set_read_timeout(Some(Duration::from_secs(30))).expect("a limit");
    let head = format!("GET {target} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).expect("a request");
    stream
}

fn post(cluster: &Cluster, at: usize, target: &str, body: &Value) -> Answer {
    cluster.nodes[at].ask("POST", target, &body.to_string()).expect("an answer")
}

/// The parts share one cluster, since six nodes are costly.
#[test]
fn a_node_without_a_replica_serves_every_request_and_replaces_a_lost_non_voter() {
    let (mut cluster, spare) = six();
    serves_jobs_and_groups(&cluster, spare);
    serves_streams_and_cancels(&cluster, spare);
    replaces_a_lost_non_voter(&mut cluster, spare);
}

fn serves_jobs_and_groups(cluster: &Cluster, spare: usize) {
    assert_eq!(cluster.nodes[spare].read("/v1/nodes").expect("nodes")["nodes"].as_array().map(Vec::len), Some(NODES));

    let noop = json!({"kind": "noop", "payload": {}, "idempotency_key": "one"});
    let made = post(cluster, spare, "/v1/jobs", &noop);
    assert_eq!((made.status, &made.json()["kind"], &made.json()["deduplicated"]), (201, &json!("noop"), &json!(false)));
    assert_eq!(made.json()["durability"], "majority");
    assert_eq!(made.header("location"), Some(format!("/v1/jobs/{}", made.json()["id"].as_str().unwrap()).as_str()));
    let again = post(cluster, spare, "/v1/jobs?wait=10s", &noop);
    assert_eq!(
        (again.status, &again.json()["id"], &again.json()["state"]),
        (200, &made.json()["id"], &json!("succeeded"))
    );

    let batch = post(cluster, spare, "/v1/jobs:batch", &json!([{"kind": "noop", "payload": {}}, {"kind": 5}]));
    let results = batch.json()["results"].clone();
    assert_eq!(
        (batch.status, &results[0]["status"], &results[1]["status"]),
        (200, &json!(201), &json!(400)),
        "{results}"
    );

    let wrong = post(cluster, spare, "/v1/jobs", &json!({"kind": "noop", "payload": {}, "queue": 7}));
    assert_eq!((wrong.status, &wrong.json()["errors"][0]["pointer"]), (400, &json!("/queue")));
    let group = post(cluster, spare, "/v1/jobs", &json!({"kind": "noop", "payload": {}, "array": {"count": 5}}));
    let group = group.json()["group"].as_str().expect("a group").to_owned();
    cluster.until("the end of the group", |cluster| {
        (cluster.nodes[spare].read(&format!("/v1/groups/{group}"))?["ended"] == 5).then_some(())
    });
    let missing = cluster.nodes[spare].ask("GET", "/v1/jobs/0190aaaaaaaa", "").expect("an answer");
    assert_eq!(missing.status, 404);
    let listed = cluster.nodes[spare].ask("GET", "/v1/jobs?limit=1", "").expect("an answer");
    assert_eq!(listed.json()["jobs"].as_array().map(Vec::len), Some(1));
    assert!(listed.header("etag").is_some() && listed.header("relais-node") == Some(&cluster.nodes[spare].name));
}

fn serves_streams_and_cancels(cluster: &Cluster, spare: usize) {
    let gate = cluster.gate("followed");
    let mut events = follow(cluster, spare, "/v1/events");
    let spec = json!({"kind": "exec", "payload": gate.payload("echo done"), "requires": cluster.requires_node(spare)});
    let id = cluster.nodes[spare].submit(&spec);
    cluster.await_state(&id, "running");
    let mut output = follow(cluster, spare, &format!("/v1/jobs/{id}/logs?follow=true&stream=stdout"));
    gate.open();
    let mut text = String::new();
    output.read_to_string(&mut text).expect("the output to its end");
    assert!(
        text.starts_with("HTTP/1.1 200") && text.contains(r#""text":"done\n""#) && text.contains("event: end"),
        "{text}"
    );
    cluster.await_state(&id, "succeeded");
    text.clear();
    cluster.until("the event of its end", |_| {
        let mut buffer = [0; 4096];
        let read = events.read(&mut buffer).ok()?;
        text.push_str(&String::from_utf8_lossy(&buffer[..read]));
        (text.contains(&id) && text.contains("succeeded")).then_some(())
    });

    let sleeper = json!({"kind": "noop", "payload": {"sleep": "10m"}, "requires": cluster.requires_node(spare)});
    let id = cluster.nodes[spare].submit(&sleeper);
    cluster.await_state(&id, "running");
    let cancelled = post(cluster, spare, &format!("/v1/jobs/{id}:cancel"), &json!({"reason": "enough"}));
    assert!([200, 202].contains(&cancelled.status), "{}", cancelled.text());
    cluster.await_state(&id, "cancelled");
}

#[test]
fn a_node_without_a_replica_survives_a_failover_and_checks_tokens() {
    let (mut cluster, spare) = six();
    let (old, epoch) = cluster.dispatcher();
    let before: Vec<String> =
        (0..20).map(|_| cluster.nodes[spare].submit(&json!({"kind": "noop", "payload": {}}))).collect();
    cluster.nodes[old].kill();
    let during: Vec<String> =
        (0..20).map(|_| cluster.nodes[spare].submit(&json!({"kind": "noop", "payload": {}}))).collect();
    let (next, _) = cluster.successor(old, epoch);
    for id in before.iter().chain(&during) {
        cluster.await_state(id, "succeeded");
    }
    let all: BTreeSet<&String> = before.iter().chain(&during).collect();
    let listed = cluster.nodes[spare].read("/v1/jobs?limit=500").expect("jobs");
    let listed: BTreeSet<String> =
        listed["jobs"].as_array().expect("rows").iter().map(|row| row["id"].as_str().unwrap().to_owned()).collect();
    assert!(all.iter().all(|id| listed.contains(*id)) && listed.len() == all.len(), "each once: {listed:?}");

    // Creates two tokens, since deleting the last one opens the API again.
    let made = ["boss", "other"].map(|name| json!({"role": "admin", "name": name}).to_string());
    let token = cluster.nodes[next].ask("POST", "/v1/tokens", &made[0]).expect("an answer").json();
    let bearer = format!("Bearer {}", token["token"].as_str().expect("a token"));
    let headers = [("authorization", bearer.as_str()), ("content-type", "application/json")];
    let other =
        Http::new(cluster.nodes[next].http, ANSWER_LIMIT).send("POST", "/v1/tokens", &headers, made[1].as_bytes());
    assert_eq!(other.expect("an answer").status, 201);
    let (text, id) = (token["token"].as_str().expect("a token").to_owned(), token["id"].clone());
    let ask = |token: &str| {
        let bearer = format!("Bearer {token}");
        let headers = [("authorization", bearer.as_str())];
        Http::new(cluster.nodes[spare].http, ANSWER_LIMIT)
            .send("GET", "/v1/jobs?limit=1", &headers, b"")
            .expect("an answer")
            .status
    };
    assert_eq!((ask(&text), ask("wrong")), (200, 401));
    assert_eq!(cluster.nodes[spare].ask("GET", "/v1/jobs?limit=1", "").expect("an answer").status, 401);
    let bearer = format!("Bearer {text}");
    let gone = Http::new(cluster.nodes[spare].http, ANSWER_LIMIT).send(
        "DELETE",
        &format!("/v1/tokens/{}", id.as_str().map_or_else(|| id.to_string(), str::to_owned)),
        &[("authorization", bearer.as_str())],
        b"",
    );
    assert_eq!(gone.expect("an answer").status, 204);
    assert_eq!(ask(&text), 401, "a token that was revoked through it is of no more use there");
}

fn replaces_a_lost_non_voter(cluster: &mut Cluster, spare_before: usize) {
    let id = cluster.nodes[spare_before].submit(&json!({"kind": "noop", "payload": {}}));
    cluster.await_state(&id, "succeeded");
    let voting = voters(cluster, spare_before);
    let standby = (0..NODES).find(|at| !voting.contains(at) && *at != spare_before).expect("one that follows");
    cluster.nodes[standby].kill();
    cluster.until("the spare node to follow", |cluster| {
        (journal(cluster, spare_before)? == "is applying entries").then_some(())
    });
    let local = cluster.nodes[spare_before].read(&format!("/v1/jobs/{id}?consistency=local")).expect("a job");
    assert_eq!(local["state"], "succeeded");
    cluster.nodes[standby].start();
    let spare_after = spare(cluster, &(0..NODES).collect::<Vec<_>>());
    assert!(!voting.contains(&spare_after), "who votes keeps its journal");
    let later = cluster.nodes[spare_after].submit(&json!({"kind": "noop", "payload": {}}));
    assert_eq!(cluster.await_state(&later, "succeeded")["id"], later.as_str());

    // The restarted node is without a replica for a moment too. Once it has one again, its local reads may lag behind.
    let row = cluster.until("a read from a node that stays without a replica", |cluster| {
        let at = spare(cluster, &(0..NODES).collect::<Vec<_>>());
        let row = cluster.nodes[at].read(&format!("/v1/jobs/{id}?consistency=local"))?;
        journal(cluster, at)?.contains("not stored on this node").then_some(row)
    });
    assert_eq!(row["state"], "succeeded", "it has a voter answer, and not what it once knew");
}

/// Sends a request with a token.
fn with(cluster: &Cluster, at: usize, token: &str, method: &str, target: &str, body: &Value) -> Answer {
    let headers = [("Authorization", format!("Bearer {token}")), ("Content-Type", "application/json".to_owned())];
    let headers = headers.each_ref().map(|(name, value)| (*name, value.as_str()));
    let body = if body.is_null() { String::new() } else { body.to_string() };
    Http::new(cluster.nodes[at].http, ANSWER_LIMIT).send(method, target, &headers, body.as_bytes()).expect("an answer")
}

#[test]
fn a_node_without_a_replica_keeps_the_limits_of_tokens_and_the_audit_trail() {
    let (mut cluster, spare) = six();
    let held = |queue: &str| json!({"kind": "noop", "payload": {}, "queue": queue, "delay": "1h"});
    let foreign = cluster.nodes[spare].submit(&held("payroll"));
    let token = |answer: Answer| answer.json()["token"].as_str().expect("a token").to_owned();
    let admin = token(post(&cluster, spare, "/v1/tokens", &json!({"role": "admin", "name": "ops"})));
    let wanted = json!({"role": "submit", "name": "etl", "queues": ["etl-*"]});
    let limited = token(with(&cluster, spare, &admin, "POST", "/v1/tokens", &wanted));
    let ask = |method: &str, target: &str, body: &Value| with(&cluster, spare, &limited, method, target, body);

    let batch = ask("POST", "/v1/jobs:batch", &json!([held("etl-a"), held("payroll")]));
    let results = batch.json()["results"].clone();
    assert_eq!((&results[0]["status"], &results[1]["status"]), (&json!(201), &json!(403)), "{}", batch.text());
    assert_eq!(ask("POST", "/v1/jobs", &held("etl")).status, 403);
    let own = results[0]["id"].as_str().expect("a job").to_owned();
    let listed = ask("GET", "/v1/jobs", &Value::Null).json();
    assert_eq!((listed["jobs"].as_array().map(Vec::len), &listed["jobs"][0]["id"]), (Some(1), &json!(own)));
    assert_eq!(ask("GET", &format!("/v1/jobs/{foreign}"), &Value::Null).status, 403);
    assert_eq!(ask("POST", &format!("/v1/jobs/{foreign}:cancel"), &Value::Null).status, 403);
    assert_eq!(ask("POST", "/v1/jobs:cancel?all=true", &Value::Null).json()["changed"], 1);
    assert_eq!(ask("GET", "/v1/tokens", &Value::Null).status, 403);

    // The trail is in the journal, so the next dispatcher has it.
    let dispatcher = ask("GET", "/v1/jobs", &Value::Null).header("relais-dispatcher").expect("a dispatcher").to_owned();
    let old = cluster.nodes.iter().position(|node| node.name == dispatcher).expect("a node");
    cluster.nodes[old].kill();
    for at in cluster.others(old) {
        let trail = cluster.until("the audit trail", |cluster| {
            let answer = with(cluster, at, &admin, "GET", "/v1/audit", &Value::Null);
            let has_next = answer.header("relais-dispatcher").is_some_and(|name| name != dispatcher && name != "none");
            (answer.status == 200 && has_next).then(|| answer.json())
        });
        let entries = trail["entries"].as_array().expect("entries").iter();
        let seen: Vec<_> =
            entries.map(|one| [&one["token"], &one["action"], &one["result"], &one["address"]]).collect();
        let local = json!("127.0.0.1");
        let expected = [
            [&json!("etl"), &json!("listTokens"), &json!("refused"), &local],
            [&json!("etl"), &json!("cancelJobs"), &json!("done"), &local],
            [&json!("etl"), &json!("cancelJob"), &json!("refused"), &local],
            [&json!("etl"), &json!("showJob"), &json!("refused"), &local],
            [&json!("etl"), &json!("submitJob"), &json!("refused"), &local],
            [&json!("ops"), &json!("makeToken"), &json!("done"), &local],
            [&Value::Null, &json!("makeToken"), &json!("done"), &local],
            [&Value::Null, &json!("changeSettings"), &json!("done"), &local],
        ];
        assert_eq!(seen, expected, "{trail}");
    }
}
