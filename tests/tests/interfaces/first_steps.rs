//! What a new user types first: short ids, the id of an array, the last lines, a result, a token by its name. And the web
//! page behind a proxy.

use relais_tests::cluster::http::Http;
use relais_tests::cluster::{Cluster, Options, program};
use serde_json::{Value, json};
use std::process::{Command, Stdio};
use std::time::Duration;

/// Returns the exit code, the output and the messages of a command.
fn run(cluster: &Cluster, token: &str, args: &[&str]) -> (i32, String, String) {
    let mut command = Command::new(program::program());
    command.args(args).env("RELAIS_ADDR", cluster.nodes[0].http.to_string()).env("RELAIS_TOKEN", token);
    let output = command.stdin(Stdio::null()).output().expect("the binary runs");
    let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    (output.status.code().expect("an exit code"), out, err)
}

/// Returns the output of a command that must succeed.
fn said(cluster: &Cluster, args: &[&str]) -> String {
    let (code, out, err) = run(cluster, "", args);
    assert_eq!(code, 0, "{args:?}: {out}{err}");
    out.trim_end().to_owned()
}

fn short(id: &str) -> String {
    format!("{}..{}", &id[..8], &id[28..])
}

#[test]
fn every_command_takes_a_short_id() {
    let cluster = Cluster::start(1, Options::default());
    let script = r#"seq 5; echo '{"n": 12345678901234567890123}' > "$RELAIS_RESULT_FILE""#;
    let id = said(&cluster, &["submit", "--name", "parent", "--delay", "1h", "--", "true"]);
    let done = said(&cluster, &["submit", "--", "sh", "-c", script]);
    let child = said(&cluster, &["submit", "--depends-on", &short(&id), "--", "true"]);
    let explain = |id: &str| said(&cluster, &["explain", &short(id), "-o", "json"]).parse::<Value>().expect("JSON");
    assert_eq!(explain(&id)["waiting"], json!([{"id": child, "name": "", "state": "blocked"}]));
    assert_eq!(run(&cluster, "", &["wait", "--timeout", "50ms", &short(&id)]).0, 124);
    assert_eq!(run(&cluster, "", &["delete", &short(&id)]).0, 1, "it has not ended");
    said(&cluster, &["cancel", &short(&id)]);
    assert_eq!(run(&cluster, "", &["wait", &short(&child)]).1, format!("{child} cancelled before it started\n"));
    assert_eq!(explain(&child)["parents"], json!([{"id": id, "name": "parent", "state": "cancelled"}]));
    assert_eq!([&id, &child].map(|id| explain(id)["can_retry"].clone()), [true, false]);
    assert_eq!(run(&cluster, "", &["result", &short(&id)]).0, 4);

    let done = short(&done);
    said(&cluster, &["wait", &done]);
    assert_eq!(said(&cluster, &["result", &done]), r#"{"n": 12345678901234567890123}"#);
    assert_eq!(said(&cluster, &["logs", "--lines", "2", &done]), "4\n5");
    assert_eq!(said(&cluster, &["logs", "--lines", "2", "--follow", &done]), "4\n5");
    said(&cluster, &["delete", &done]);
    let (code, _, err) = run(&cluster, "", &["job", &done]);
    assert_eq!((code, err), (1, format!("relais: there is no job `{done}`; `relais jobs` lists all jobs\n")));
}

#[test]
fn the_id_of_an_array_is_shown_explained_and_retried() {
    let cluster = Cluster::start(1, Options::default());
    let script = "echo job $RELAIS_ARRAY_INDEX; [ $RELAIS_ARRAY_INDEX = 1 ] || [ $RELAIS_ATTEMPT = 2 ]";
    let id = said(&cluster, &["submit", "--array", "1-3", "--", "sh", "-c", script]);
    assert_eq!(run(&cluster, "", &["wait", &id]).0, 3);
    assert!(said(&cluster, &["job", &id]).contains("1 of 3 jobs succeeded, 2 failed"));
    let explained = said(&cluster, &["explain", &id]);
    let mut after_ids = explained.lines().filter_map(|line| Some(line.split_once(' ')?.1));
    assert!(after_ids.any(|rest| rest.starts_with("failed: exit code 1")), "{explained}");
    assert_eq!(said(&cluster, &["logs", &id]), "job 1\njob 2\njob 3");
    assert_eq!(said(&cluster, &["retry", &id]), "2 jobs queued again");
    said(&cluster, &["wait", &id]);
}

#[test]
fn a_retry_that_waits_exits_with_the_end_of_the_job() {
    let cluster = Cluster::start(1, Options::default());
    let id = said(&cluster, &["submit", "--", "sh", "-c", "[ $RELAIS_ATTEMPT = 3 ] || exit 7"]);
    assert_eq!(run(&cluster, "", &["wait", &id]).0, 7);

    assert_eq!(run(&cluster, "", &["retry", "--wait", &id]).0, 7, "the second attempt fails, too");
    assert_eq!(run(&cluster, "", &["retry", "--wait", &id]).0, 0);
}

#[test]
fn a_limited_token_finds_only_its_jobs_and_is_revoked_by_name() {
    let cluster = Cluster::start(1, Options::default());
    let [own, foreign] =
        ["etl", "payroll"].map(|queue| said(&cluster, &["submit", "--queue", queue, "--delay", "1h", "--", "true"]));
    said(&cluster, &["submit", "--queue", "payroll", "--name", "salaries", "--depends-on", &own, "--", "true"]);
    said(&cluster, &["cluster", "set", "heartbeat_url=http://127.0.0.1:1/private-key"]);
    let admin = said(&cluster, &["token", "create", "--role", "admin"]);
    let token = run(&cluster, &admin, &["token", "create", "--role", "read", "--name", "ci", "--queue", "etl"]).1;
    let (code, explained, _) = run(&cluster, &token, &["explain", &short(&own), "-o", "json"]);
    assert!(code == 0 && !explained.contains("salaries"), "{explained}");
    assert!(run(&cluster, &token, &["job", &short(&foreign)]).2.contains("there is no job"));

    let file = cluster.folder().join("bundle.json");
    run(&cluster, &admin, &["doctor", "--data-dir", "/nowhere", "--bundle", file.to_str().expect("text")]);
    let bundle = std::fs::read_to_string(file).expect("a bundle");
    assert!(bundle.contains("relais_epoch") && bundle.contains("payroll") && bundle.contains("retention"), "{bundle}");
    assert!(["private-key", &admin, "salaries"].iter().all(|private| !bundle.contains(private)), "{bundle}");

    assert_eq!(run(&cluster, &admin, &["token", "revoke", "nobody"]).0, 1);
    assert_eq!(run(&cluster, &admin, &["token", "revoke", "ci"]).0, 0);
    assert_eq!(run(&cluster, &token, &["jobs"]).0, 77);
}

#[test]
fn the_page_at_the_advertised_url_may_use_the_api() {
    let public = "https://relais.example:8443";
    let env = vec![(0, "RELAIS_ADVERTISE_HTTP", format!("{public}/ops"))];
    let cluster = Cluster::start(1, Options { env, ..Options::default() });
    let status = |method: &str, path: &str, header: (&str, &str)| {
        let (headers, body) = ([header, ("Content-Type", "application/json")], r#"{"kind": "noop", "payload": {}}"#);
        let body = if method == "POST" { body } else { "" };
        let mut node = Http::new(cluster.nodes[0].http, Duration::from_secs(60));
        node.send(method, path, &headers, body.as_bytes()).expect("an answer").status
    };
    assert_eq!(status("POST", "/v1/jobs", ("Origin", public)), 201);
    for other in ["https://relais.example", "http://relais.example:8443", "https://other.example:8443"] {
        assert_eq!(
            [("POST", "/v1/jobs"), ("GET", "/")].map(|(method, path)| status(method, path, ("Origin", other))),
            [403, 200]
        );
    }
    assert_eq!(["/livez", "/v1/jobs"].map(|path| status("GET", path, ("Authorization", "Basic b3BzOnB3"))), [200, 401]);
}
