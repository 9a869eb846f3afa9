//! Secrets reach the attempts that may use them, and nothing else. They outlive their keys' first machines.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use relais_host::encryption::decrypt_file;
use relais_host::keyring::{KEYS_FILE, Keyring};
use relais_protocol::access::secret::{SEALED_PREFIX, SealedFor};
use relais_spec::webhook_signature::SigningKey;
use relais_tests::cluster::program::own_kind;
use relais_tests::cluster::{Cluster, Node, Options};
use relais_tests::load_generator::{LoadGenerator, Plan};
use relais_tests::tier;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The value of a named secret, and one that is written into jobs. Neither has a part that compression would replace.
const NAMED: &str = "Zq7-named-Kx93vWp1Tb5Rj";
const INLINE: &str = "Hy2_inline_Mc48uFs6Ld0G";
const LIMIT: Duration = Duration::from_secs(300);

/// A job that succeeds only with both values. It prints the named one in many ways, and runs `then`.
fn exec(then: &str) -> Value {
    let reversed: String = format!("{NAMED}{NAMED}{NAMED}{INLINE}").chars().rev().collect();
    let script = format!(
        r#"echo "$A"; printf %s "$A" >&2; echo "x$A" | base64; printf %s "$A" | basenc --base16
        echo "$A" > $RELAIS_PROGRESS_FILE; echo "$A" > $RELAIS_CHECKPOINT_FILE; echo "[\"$A\"]" > $RELAIS_RESULT_FILE
        [ "$(echo "$A$(cat "$F" -)$I" | rev)" = {reversed} ] && {then}"#
    );
    let env = json!({"A": {"secret": "db"}, "F": {"secret": "db", "file": true}, "I": INLINE});
    json!({"kind": "exec", "payload": {"command": ["sh", "-c", script], "env": env, "stdin": {"secret": "db"}},
        "retry": {"max_lost": 20}})
}

/// Starts a server that accepts only requests with both values, and webhooks that are signed with one of them. It answers
/// with the named value. Returns its URL.
fn server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}/", listener.local_addr().expect("an address"));
    let serve = |stream: std::net::TcpStream| {
        let mut reader = BufReader::new(&stream);
        let lines = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
        let headers: BTreeMap<_, _> =
            lines.filter_map(|line| line.split_once(": ").map(|(k, v)| (k.to_lowercase(), v.to_owned()))).collect();
        let (header, mut body) = (|name: &str| headers.get(name).map_or("", String::as_str), String::new());
        reader.take(header("content-length").parse().unwrap_or(0)).read_to_string(&mut body).ok();
        let signature = |secret| {
            SigningKey::of(secret).expect("a key").sign(
                header("webhook-id"),
                header("webhook-timestamp").parse().unwrap_or(0),
                &body,
            )
        };
        let is_signed = [NAMED, INLINE]
            .iter()
            .any(|secret| signature(secret) == header("webhook-signature") && !body.contains(secret));
        let has_both = header("authorization") == format!("Bearer {NAMED}") && header("x-key") == INLINE;
        let status = if is_signed || has_both { 200 } else { 410 };
        write!(&stream, "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{NAMED}", NAMED.len())
            .ok();
    };
    std::thread::spawn(move || {
        listener.incoming().flatten().for_each(|stream| drop(std::thread::spawn(move || serve(stream))))
    });
    url
}

fn relais(node: &Node, args: &[&str]) -> String {
    let output = node.relais(args);
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn export(node: &Node) -> String {
    relais(node, &["journal", "export", "--with-values", "--data-dir", &node.data_dir.display().to_string()])
}

/// Writes a backup. Returns its path, and that of the passphrase.
fn back_up(cluster: &Cluster, node: usize) -> [String; 2] {
    let [file, passphrase] = ["backup", "passphrase"].map(|name| cluster.folder().join(name).display().to_string());
    fs::write(&passphrase, "words").expect("a file");
    cluster.until("a backup", |_| {
        cluster.nodes[node].relais(&["backup", &file, "--passphrase-file", &passphrase]).status.success().then_some(())
    });
    [file, passphrase]
}

/// Returns the files below a folder that have the value: plain, in base64 or in hex.
fn files_with(folder: &Path, value: &str) -> String {
    let hex: String = value.bytes().map(|byte| format!("{byte:02x}")).collect();
    let base64 = (0..3).map(|skipped| STANDARD.encode(&value[skipped..skipped + 18]));
    let all: Vec<String> = base64.chain([hex, value.to_owned()]).collect();
    let found = Command::new("grep").env("LC_ALL", "C").args(["-rlaiF", &all.join("\n")]).arg(folder).output();
    String::from_utf8(found.expect("grep is installed").stdout).expect("names")
}

/// Runs the waiting external jobs. Each fails once, and tells its secret wherever it can.
fn work_externally(node: &Node) {
    let leases = node.ask("POST", "/v1/leases", r#"{"max": 20}"#).map(|answer| answer.json()).unwrap_or_default();
    for lease in leases.as_array().into_iter().flatten() {
        assert_eq!([&lease["job"]["secrets"]["A"], &lease["job"]["payload"]["env"]["I"]], [NAMED, INLINE]);
        let path = format!("/v1/leases/{}", lease["lease_id"].as_str().expect("an id"));
        let end = match lease["job"]["attempt"] == 1 {
            true => ("fail", json!({"error": {"message": NAMED}})),
            false => ("complete", json!({"result": {"was": NAMED}})),
        };
        for (verb, body) in [("heartbeat", json!({"progress": NAMED, "checkpoint": NAMED})), end] {
            drop(node.ask("POST", &format!("{path}:{verb}"), &body.to_string()));
        }
    }
}

#[test]
fn many_jobs_use_a_value_that_is_found_nowhere() {
    let _turn = tier::alone_if_long();
    let env =
        (0..3).map(|number| (number, "RELAIS_LOG", "info,relais_node=trace,relais_worker=trace".to_owned())).collect();
    let mut cluster =
        Cluster::start(3, Options { env, slots: 2, programs: vec![(2, own_kind())], ..Options::default() });
    cluster.retry_until_accepted("PUT", "/v1/secrets/db", &json!({"value": NAMED}));
    let (url, env) = (server(), json!({"A": {"secret": "db"}, "I": INLINE}));
    let headers = json!({"Authorization": {"secret": "db", "prefix": "Bearer "}, "X-Key": INLINE});
    let mut kinds = [
        exec("[ $RELAIS_ATTEMPT != 1 ]"),
        json!({"kind": "http", "payload": {"url": url, "headers": headers}, "notify": {"webhook": {"url": url, "secret": INLINE}}}),
        json!({"kind": "noop", "payload": {"fail_times": 1}, "notify": {"webhook": {"url": url, "secret": {"secret": "db"}}}}),
        json!({"kind": "external", "payload": {"env": {"I": INLINE}}, "secrets": {"A": "db"}}),
        json!({"kind": "count-words", "payload": {"text": "a", "fail_times": 1, "env": env}}),
    ];
    kinds
        .iter_mut()
        .for_each(|spec| spec["retry"] = json!({"max_attempts": 3, "initial_interval": "0s", "max_lost": 20}));
    let schedule = json!({"cron": "@yearly", "job": {"kind": "noop", "payload": {}, "on_complete": kinds[0]}});
    cluster.retry_until_accepted("PUT", "/v1/schedules/yearly", &schedule);
    cluster.retry_until_accepted("POST", "/v1/schedules/yearly:trigger", &json!({}));
    let mut ids = Vec::new();
    for _ in 0..tier::size(1, 2) {
        ids.extend(cluster.submit_all(&kinds.iter().cycle().take(tier::size(20, 500)).cloned().collect::<Vec<_>>()));
        cluster.fail_over();
    }
    relais_tests::cluster::wait::until("all jobs to end", LIMIT, || {
        work_externally(&cluster.nodes[1]);
        (cluster.nodes[0].jobs_open()? == 0).then_some(())
    });
    let failed = cluster.retry_until_accepted("GET", "/v1/jobs?state=failed&limit=1", &Value::Null);
    assert_eq!(failed["jobs"], json!([]));

    let mut answers = String::new();
    for id in &ids {
        let job = cluster.await_row(id, "reported", |job| job["notify"]["webhook"]["state"] != "pending");
        assert!(job["notify"].is_null() || job["notify"]["webhook"]["state"] == "delivered", "{job}");
        answers += &job.to_string();
    }
    assert_eq!(cluster.row(&ids[0])["result"], json!(["***"]));
    let of_jobs = ids[..tier::size(5, 50)]
        .iter()
        .flat_map(|id| ["logs", "events", "explain", "result"].map(|part| format!("/v1/jobs/{id}/{part}")));
    let fixed = [
        "/",
        "/metrics",
        "/v1/jobs",
        "/v1/events?follow=false",
        "/v1/logs:search?pattern=.",
        "/v1/secrets",
        "/v1/schedules",
        "/v1/audit",
        "/v1/cluster/failovers",
    ];
    for path in of_jobs.chain(fixed.map(str::to_owned)) {
        cluster.nodes.iter().for_each(|node| answers += &cluster.until(&path, |_| node.ask("GET", &path, "")).text());
    }
    assert!(answers.contains("useSecret"), "the audit trail has the uses");
    let ([backup, _], mut decrypted) = (back_up(&cluster, 0), Vec::new());
    decrypt_file(fs::File::open(backup).expect("a backup"), b"words")
        .and_then(|mut file| file.read_to_end(&mut decrypted))
        .expect("its content");
    fs::write(cluster.folder().join("decrypted"), decrypted).expect("a file");
    for node in &mut cluster.nodes {
        node.stop(LIMIT);
        answers += &export(node);
    }
    fs::write(cluster.folder().join("answers"), answers).expect("a file");
    assert_eq!(files_with(cluster.folder(), NAMED) + &files_with(cluster.folder(), INLINE), "");
    let mut in_memory =
        fs::read_dir("/dev/shm").expect("a folder").flatten().map(|entry| entry.file_name().display().to_string());
    assert!(!in_memory.any(|name| ids.iter().any(|id| name.contains(id))), "the files in memory are deleted");
    let found = files_with(cluster.folder(), &INLINE.chars().rev().collect::<String>());
    assert!(found.contains("/journal/") && found.contains("answers"), "the search finds what is not sealed: {found}");
}

#[test]
fn a_missing_or_forbidden_secret_is_refused_and_a_deleted_one_is_named() {
    let cluster = Cluster::start(2, Options::labelled(2, 8));
    let node = &cluster.nodes[0];
    let refused = |spec: &Value, status: u16, text: &str| {
        let answer = cluster.until("an answer", |_| {
            node.ask("POST", "/v1/jobs", &spec.to_string()).filter(|answer| answer.status != 503)
        });
        assert!(answer.status == status && answer.text().contains(text), "{}", answer.text());
    };
    let mut job = exec("true");
    refused(&job, 400, "there is no secret `db`");
    cluster.retry_until_accepted(
        "PUT",
        "/v1/secrets/db",
        &json!({"value": "old", "queues": ["etl-*"], "nodes": {"node": "n2"}}),
    );
    let file = cluster.folder().join("value");
    fs::write(&file, format!("{NAMED}\r\n")).expect("a file");
    relais(node, &["secrets", "set", "db", "--from-file", &file.display().to_string()]);
    assert_eq!(node.relais(&["secrets", "set", "db", "typed"]).status.code(), Some(2));
    refused(&job, 403, "submit the job to etl-*");
    refused(
        &json!({"kind": "noop", "payload": {}, "queue": "etl-1", "on_complete": job}),
        403,
        "/on_complete/payload/env/A",
    );
    refused(
        &json!({"kind": "exec", "payload": {"command": ["echo", {"secret": "db"}]}}),
        400,
        "Secrets can be used in",
    );
    (job["queue"], job["requires"]) = (json!("etl-1"), cluster.requires_node(0));
    refused(&job, 403, "restricted to nodes with node=n2");
    job["requires"] = Value::Null;
    let ids = cluster.submit_all(&vec![job.clone(); 4]);
    ids.iter().for_each(|id| assert_eq!(cluster.await_state(id, "succeeded")["node"], "n2"));
    let listed = relais(node, &["secrets", "ls"]);
    assert!(ids.iter().any(|id| listed.contains(id)) && listed.contains("node=n2"), "{listed}");

    let changes = [
        ("PUT", json!({"value": NAMED, "nodes": {"node": "n1"}}), "the secret `db` is now restricted to nodes"),
        ("DELETE", Value::Null, "the secret `db` was deleted"),
    ];
    for (method, body, why) in changes {
        relais(node, &["queues", "pause", "etl-1"]);
        let id = node.submit(&job);
        cluster.retry_until_accepted(method, "/v1/secrets/db", &body);
        relais(node, &["queues", "resume", "etl-1"]);
        let error = cluster.await_state(&id, "failed")["error"].to_string();
        assert!(error.contains(why), "{error}");
    }
}

fn keys_of(node: &Node) -> Keyring {
    let mut keys = Keyring::default();
    keys.add(&fs::read_to_string(node.data_dir.join("identity").join(KEYS_FILE)).unwrap_or_default());
    keys
}

#[test]
fn secrets_outlive_new_keys_new_voters_and_a_restore() {
    let mut cluster = Cluster::start(1, Options::default());
    cluster.retry_until_accepted("PUT", "/v1/secrets/db", &json!({"value": NAMED}));
    cluster.retry_until_accepted("PUT", "/v1/schedules/first", &json!({"cron": "@yearly", "job": exec("true")}));
    for number in 1..4 {
        let mut node = cluster.plan(number);
        node.start();
        cluster.nodes.push(node);
        cluster.await_whole();
        assert!(
            number > 1 || keys_of(&cluster.nodes[1]).text() == keys_of(&cluster.nodes[0]).text(),
            "keys come before the vote"
        );
    }
    let load =
        LoadGenerator::start(&cluster, &[Plan { clients: 2, per_second: 8.0, prefix: "load", spec: exec("true") }]);
    for round in 1..=3 {
        cluster.until("more jobs", |_| (load.acknowledged() >= round * tier::size(4, 15)).then_some(()));
        assert_eq!(cluster.retry_until_accepted("POST", "/v1/secrets:rotate-key", &json!({}))["secrets"], 1);
    }
    drop(load.finish());
    cluster.await_all_ended(1, LIMIT);
    assert!(cluster.nodes[1].jobs().iter().all(|job| job.state == "succeeded"));

    cluster.nodes[0].kill();
    cluster.until("its removal", |cluster| {
        cluster.nodes[1].relais(&["node", "remove", "n1", "--force"]).status.success().then_some(())
    });
    let version =
        cluster.retry_until_accepted("PUT", "/v1/secrets/new", &json!({"value": "later"}))["version"].as_u64();
    let [backup, passphrase] = back_up(&cluster, 3);
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    let (rows, place) = (export(&cluster.nodes[3]), SealedFor::Secret("new".to_owned(), version.expect("a version")));
    let opens =
        |keys: Keyring| rows.split('"').any(|text| text.starts_with(SEALED_PREFIX) && keys.open(&place, text).is_ok());
    assert_eq!([0, 3].map(|number| opens(keys_of(&cluster.nodes[number]))), [false, true]);

    let mut node = cluster.nodes[0].copy_with(cluster.folder().join("restored"));
    let folder = node.data_dir.display().to_string();
    relais(&node, &["restore", &backup, "--passphrase-file", &passphrase, "--data-dir", &folder, "--name", "n1"]);
    node.advertise = node.quic;
    node.start();
    cluster.nodes = vec![node];
    let job = cluster.retry_until_accepted("POST", "/v1/schedules/first:trigger", &json!({}));
    cluster.await_state(job["id"].as_str().expect("an id"), "succeeded");
}
