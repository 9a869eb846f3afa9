//! `relais submit`: its requests, their repetition, and the output.

use crate::fake_node::{CLOSED_ADDRESS, FakeNode, ID, Reply, job, relais, run};
use serde_json::json;
use std::io::Write;
use std::process::Stdio;

fn accepting() -> FakeNode {
    FakeNode::new(|_, _| Reply::json(201, job("queued", json!({}))))
}

#[test]
fn without_a_terminal_only_the_id_is_printed() {
    let node = accepting();
    let result = run(&[&node], &["submit", "--", "echo", "a b"]);
    assert_eq!((result.code, result.out.as_str(), result.err.as_str()), (0, format!("{ID}\n").as_str(), ""));
    let requests = node.requests();
    assert_eq!((requests.len(), requests[0].method.as_str(), requests[0].path.as_str()), (1, "POST", "/v1/jobs"));
    assert_eq!(requests[0].json(), json!({"kind": "exec", "payload": {"command": ["echo", "a b"]}}));
    assert_eq!(requests[0].header("content-type"), Some("application/json"));
    assert!(requests[0].header("idempotency-key").is_some_and(|key| key.len() > 20));
    assert_eq!(requests[0].header("authorization"), None);
}

#[test]
fn submitted_jobs_are_part_of_the_current_trace() {
    let node = accepting();
    let parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let traced = relais(&[&node]).args(["submit", "--", "true"]).env("TRACEPARENT", parent).output().unwrap();
    let plain = relais(&[&node]).args(["submit", "--", "true"]).env_remove("TRACEPARENT").output().unwrap();
    assert!(traced.status.success() && plain.status.success());
    let requests = node.requests();
    assert_eq!((requests[0].header("traceparent"), requests[1].header("traceparent")), (Some(parent), None));
}

#[test]
fn options_become_fields_of_the_job_spec() {
    let node = accepting();
    let folder = tempfile::tempdir().unwrap();
    let stdin = folder.path().join("in");
    std::fs::write(&stdin, "héllo\n").unwrap();
    let line = "submit --queue q --priority 7 --timeout 1h30m --retries 3 --env A=b=c --env B= --label team=data \
                --require zone=eu --key K1 --delay 10m --cwd /srv --name nightly --stdin";
    let mut words: Vec<&str> = line.split_whitespace().collect();
    words.extend([stdin.to_str().unwrap(), "--", "cat", "-n"]);
    let result = run(&[&node], &words);
    assert_eq!(result.code, 0, "{result:?}");
    let requests = node.requests();
    assert_eq!(requests[0].header("idempotency-key"), Some("K1"));
    assert_eq!(
        requests[0].json(),
        json!({
            "kind": "exec", "queue": "q", "priority": 7, "timeout": "1h30m", "retry": {"max_attempts": 4},
            "labels": {"team": "data"}, "requires": {"labels": {"zone": "eu"}}, "delay": "10m", "name": "nightly",
            "payload": {"command": ["cat", "-n"], "env": {"A": "b=c", "B": ""}, "cwd": "/srv", "stdin": "héllo\n"}
        })
    );
    for (flag, limit) in [("tenant=2", 2), ("tenant", 1)] {
        run(&[&node], &["submit", "--concurrency", flag, "--unique", "once", "--", "true"]);
        let sent = node.requests().last().unwrap().json();
        assert_eq!(sent["concurrency"], json!({"key": "tenant", "limit": limit}));
        assert_eq!(sent["unique"], json!({"key": "once"}));
    }
    assert_eq!(run(&[&node], &["submit", "--concurrency", "tenant=0", "--", "true"]).code, 2);
    run(&[&node], &["submit", "--at", "2026-11-23T02:00:00Z", "--", "true"]);
    assert_eq!(node.requests().last().unwrap().json()["run_at"], "2026-11-23T02:00:00Z");
}

#[test]
fn settings_of_the_api_have_flags() {
    let node = accepting();
    let folder = tempfile::tempdir().unwrap();
    let inputs = folder.path().join("inputs");
    std::fs::write(&inputs, "a b\nc\n").unwrap();
    let line = "submit --user backup --background keep --on-disconnect continue --on-lost fail --max-lost 9 \
                --initial-interval 5s --maximum-interval 1h --backoff-coefficient 1.5 --jitter none \
                --non-retryable exit:2 --non-retryable timeout --unique u --unique-for 1d --on-conflict replace \
                --expires-at 2026-11-23T02:00:00Z --notify http://127.0.0.1/ --metadata {\"a\":[1]} --max-failures 3 --inputs";
    let mut words: Vec<&str> = line.split_whitespace().collect();
    words.extend([inputs.to_str().unwrap(), "--", "true"]);
    let result = run(&[&node], &words);
    assert_eq!(result.code, 0, "{result:?}");
    assert_eq!(
        node.requests()[0].json(),
        json!({
            "kind": "exec", "payload": {"command": ["true"], "user": "backup", "background": "keep"},
            "on_disconnect": "continue",
            "retry": {
                "on_lost": "fail", "max_lost": 9, "initial_interval": "5s", "maximum_interval": "1h",
                "backoff_coefficient": 1.5, "jitter": "none", "non_retryable": ["exit:2", "timeout"]
            },
            "unique": {"key": "u", "for": "1d", "on_conflict": "replace"},
            "expires_at": "2026-11-23T02:00:00Z", "notify": {"webhook": {"url": "http://127.0.0.1/"}},
            "metadata": {"a": [1]}, "array": {"inputs": ["a b", "c"], "max_failures": 3}
        })
    );
    for wrong in [["--max-failures", "1"], ["--unique-for", "1d"], ["--metadata", "[]"], ["--on-disconnect", "go"]] {
        assert_eq!(run(&[&node], &["submit", wrong[0], wrong[1], "--", "true"]).code, 2, "{wrong:?}");
    }
}

#[test]
fn jobs_to_wait_for_are_found_by_the_beginning_of_their_id() {
    let node = accepting();
    let args = ["submit", "--depends-on", &ID[..8], "--depends-on", &format!("{ID}=finished"), "--", "true"];
    assert_eq!(run(&[&node], &args).code, 0);
    let requests = node.requests();
    let paths: Vec<&str> = requests.iter().map(|request| request.path.as_str()).collect();
    assert_eq!(paths, [&format!("/v1/jobs/{}", &ID[..8]), &format!("/v1/jobs/{ID}"), "/v1/jobs"]);
    let parents = json!([{"id": ID, "on": null}, {"id": ID, "on": "finished"}]);
    assert_eq!(requests[2].json()["depends_on"], parents);
}

#[test]
fn the_next_node_gets_the_same_key() {
    let busy = FakeNode::new(|_, _| Reply::problem(503, "no dispatcher").with("Retry-After: 1"));
    let node = FakeNode::new(|number, _| match number {
        0 => Reply::problem(503, "no dispatcher").with("Retry-After: 1"),
        _ => Reply::json(201, job("queued", json!({}))),
    });
    let mut command = relais(&[]);
    command.args(["submit", "--addr", &format!("{CLOSED_ADDRESS},{},{}", busy.address, node.address), "--", "true"]);
    let result: crate::fake_node::Run = command.output().unwrap().into();
    assert_eq!((result.code, result.out), (0, format!("{ID}\n")), "{}", result.err);
    let mut requests = busy.requests();
    requests.extend(node.requests());
    let keys: Vec<_> = requests.iter().map(|request| request.header("idempotency-key").unwrap().to_owned()).collect();
    assert!(keys.len() >= 3, "{keys:?}");
    assert!(keys.iter().all(|key| *key == keys[0]), "{keys:?}");
}

#[test]
fn a_missing_dispatcher_is_an_error_after_the_retry_time() {
    let node = FakeNode::new(|_, _| Reply::problem(503, "no dispatcher").with("Retry-After: 1"));
    let result = run(&[&node], &["submit", "--retry-for", "300ms", "--", "true"]);
    assert_eq!(result.code, 1);
    assert_eq!(
        result.err,
        "relais: no dispatcher; see `relais cluster status` for the reason, and try again shortly\n"
    );
    assert!(node.requests().len() > 1);
}

#[test]
fn json_output_is_the_unchanged_response() {
    let body = "{ \"state\": \"queued\",\n  \"id\": \"X\", \"zz\": 1.50 }";
    let node = FakeNode::new(move |_, _| Reply::json(201, body));
    assert_eq!(run(&[&node], &["submit", "-o", "json", "--", "true"]).out, format!("{body}\n"));
    let one_line = run(&[&node], &["submit", "-o", "jsonl", "--", "true"]).out;
    assert_eq!(one_line.lines().count(), 1);
    assert_eq!(run(&[&node], &["submit", "-o", "quiet", "--", "true"]).out, "X\n");
}

#[test]
fn a_single_object_is_submitted_as_one_job() {
    let node = accepting();
    let mut command = relais(&[&node]);
    let mut child = command.args(["submit", "-f", "-", "--key", "K"]).stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(b"{\"kind\": \"noop\",\n \"payload\": {}}\n").unwrap();
    let result: crate::fake_node::Run = child.wait_with_output().unwrap().into();
    assert_eq!((result.code, result.out), (0, format!("{ID}\n")), "{}", result.err);
    let requests = node.requests();
    assert_eq!((requests[0].path.as_str(), requests[0].header("idempotency-key")), ("/v1/jobs", Some("K")));
    assert_eq!(requests[0].json(), json!({"kind": "noop", "payload": {}}));
}

#[test]
fn several_lines_are_a_batch_and_refused_jobs_are_reported() {
    let node = FakeNode::new(|_, request| {
        let results: Vec<_> = (0..request.json().as_array().unwrap().len())
            .map(|n| match n {
                1 => json!({"status": 400, "problem": {"title": "invalid job", "status": 400,
                            "errors": [{"pointer": "#/payload/command", "detail": "must not be empty"}]}}),
                _ => json!({"status": 201, "id": format!("id-{n}")}),
            })
            .collect();
        Reply::json(200, json!({ "results": results }))
    });
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("jobs.ndjson");
    std::fs::write(&file, "{\"kind\":\"noop\",\"payload\":{}}\n{}\n{\"kind\":\"noop\",\"payload\":{}}\n").unwrap();
    let file = file.to_str().unwrap();
    let result = run(&[&node], &["submit", "-f", file]);
    assert_eq!((result.code, result.out.as_str()), (1, ""), "{}", result.err);
    assert!(result.err.contains("1 of 3 jobs were rejected, so nothing was submitted"), "{}", result.err);
    let result = run(&[&node], &["submit", "-f", file, "--key", "K", "--partial"]);
    assert_eq!((result.code, result.out.as_str()), (1, "id-0\nid-2\n"), "{}", result.err);
    let first = result.err.lines().next().unwrap();
    assert_eq!(first, "relais: job 1 (counting from 0) was rejected: invalid job; /payload/command: must not be empty");
    let requests = node.requests();
    assert_eq!(requests[0].path, "/v1/jobs:batch?dry_run=true");
    assert_eq!((requests[1].path.as_str(), requests[1].header("idempotency-key")), ("/v1/jobs:batch", Some("K")));
    assert_eq!(requests[1].json().as_array().unwrap().len(), 3);
    let lines = run(&[&node], &["submit", "-f", file, "--partial", "-o", "jsonl"]).out;
    assert_eq!(lines.lines().count(), 3);
    assert!(lines.starts_with("{\"id\":\"id-0\",\"status\":201}\n"), "{lines}");
}

#[test]
fn large_batches_are_split_and_each_part_has_its_own_key() {
    let node = FakeNode::new(|_, request| {
        let count = request.json().as_array().unwrap().len();
        Reply::json(200, json!({ "results": vec![json!({"status": 201, "id": "x"}); count] }))
    });
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("jobs.json");
    let jobs = vec!["{\"kind\":\"noop\",\"payload\":{}}"; 10_001].join(",\n");
    std::fs::write(&file, format!("[{jobs}]")).unwrap();
    let result = run(&[&node], &["submit", "-f", file.to_str().unwrap(), "--key", "K"]);
    assert_eq!((result.code, result.out.lines().count()), (0, 10_001), "{}", result.err);
    let requests: Vec<_> = node.requests().into_iter().filter(|request| !request.path.contains("dry_run")).collect();
    let keys: Vec<_> = requests.iter().filter_map(|request| request.header("idempotency-key")).collect();
    assert_eq!(keys, ["K", "K.1"]);
    assert_eq!(requests[1].json().as_array().unwrap().len(), 1);
}

#[test]
fn arrays_are_submitted_waited_for_and_cancelled_as_a_group() {
    const GROUP: &str = "01963a0c-7f1e-7abc-8def-012345600000";
    let node = FakeNode::new(|number, request| match request.method.as_str() {
        "POST" if request.path == "/v1/jobs" => {
            Reply::json(201, json!({"group": GROUP, "count": 100, "first_id": ID, "deduplicated": false}))
        }
        "POST" => Reply::json(202, json!({"id": GROUP})),
        _ => {
            let state = if number < 3 { "running" } else { "failed" };
            let counts = json!({"succeeded": 99, "failed": 1});
            Reply::json(200, json!({"id": GROUP, "state": state, "total": 100, "ended": 100, "counts": counts}))
        }
    });
    let result = run(&[&node], &["submit", "--array", "1-100", "--max-failures", "5", "--", "true"]);
    assert_eq!((result.code, result.out), (0, format!("{GROUP}\n")), "{}", result.err);
    assert_eq!(node.requests()[0].json()["array"], json!({"count": 100, "first": 1, "max_failures": 5}));
    let result = run(&[&node], &["submit", "--array", "7", "--wait", "--", "true"]);
    assert_eq!((result.code, result.out), (3, format!("{GROUP}\n")), "{}", result.err);
    assert!(result.err.contains("99 of 100 jobs succeeded, 1 failed"), "{}", result.err);
    assert!(node.requests().last().unwrap().path.starts_with(&format!("/v1/groups/{GROUP}?wait=")));
    assert_eq!(run(&[&node], &["wait", GROUP]).code, 3);
    assert_eq!(run(&[&node], &["cancel", GROUP, "--reason", "no"]).code, 0);
    let last = node.requests().pop().unwrap();
    assert_eq!((last.path, last.body.as_str()), (format!("/v1/groups/{GROUP}:cancel"), r#"{"reason":"no"}"#));
    for bad in ["0", "5-4", "a", "1-2-3", "0-1000000"] {
        assert_eq!(run(&[&node], &["submit", "--array", bad, "--", "true"]).code, 2, "{bad}");
    }
    assert_eq!(run(&[&node], &["submit", "--array", "2", "--follow", "--", "true"]).code, 2);
}
