//! Secrets in checkpoints, results, progress and URLs: the job gets the true text, and people don't.

use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

fn with_secret(name: &str, value: &str) -> Cluster {
    let cluster = Cluster::start(1, Options::default());
    cluster.retry_until_accepted("PUT", &format!("/v1/secrets/{name}"), &json!({"value": value}));
    cluster
}

fn submit(cluster: &Cluster, spec: Value) -> String {
    cluster.submit_all(&[spec]).remove(0)
}

fn post(cluster: &Cluster, target: &str, body: Value) -> Value {
    cluster.retry_until_accepted("POST", target, &body)
}

fn is_on_disk(cluster: &Cluster, text: &str) -> bool {
    let mut grep = std::process::Command::new("grep");
    grep.args(["-rqaF", text]).arg(cluster.nodes[0].journal()).status().expect("grep").success()
}

#[test]
fn a_checkpoint_with_a_secret_reaches_the_next_process_unchanged_and_a_result_keeps_its_shape() {
    let cluster = with_secret("db", "20260101");
    let script = r#"if [ $RELAIS_ATTEMPT = 1 ]; then printf "$S/part-2" > $RELAIS_CHECKPOINT_FILE; exit 1; fi
        [ "$(cat $RELAIS_CHECKPOINT_FILE)" = "$S/part-2" ] || exit 2
        printf "%1020s$S" x | tr ' ' . > $RELAIS_PROGRESS_FILE
        echo "{\"rows\": 1${S}9, \"at\": \"$S/part-5\"}" > $RELAIS_RESULT_FILE"#;
    let payload = json!({"command": ["sh", "-c", script], "env": {"S": {"secret": "db"}}});
    let retry = json!({"max_attempts": 2, "initial_interval": "0s"});
    let id = submit(&cluster, json!({"kind": "exec", "payload": payload, "retry": retry}));
    let job = cluster.await_row(&id, "ended", |job| !job["finished_at"].is_null());
    assert_eq!((&job["state"], &job["checkpoint"]), (&json!("succeeded"), &json!("***/part-2")), "{job}");
    assert_eq!(job["result"], json!({"rows": 1_202_601_019, "at": "***/part-5"}));
    assert!(job["attempts"][1]["progress"].as_str().unwrap().ends_with("x***"), "{job}");
    assert!(is_on_disk(&cluster, "***/part-2") && !is_on_disk(&cluster, "20260101/part"));
}

#[test]
fn a_checkpoint_with_a_secret_reaches_the_next_external_worker_unchanged() {
    let cluster = with_secret("db", "postgres");
    let id = submit(&cluster, json!({"kind": "external", "payload": {}, "secrets": {"S": "db"}}));
    let lease = || post(&cluster, "/v1/leases", json!({"wait": "25s", "lease": "5m"}))[0].clone();
    let act = |lease: &Value, verb: &str, body| {
        post(&cluster, &format!("/v1/leases/{}:{verb}", lease["lease_id"].as_str().unwrap()), body)
    };
    let first = lease();
    act(&first, "heartbeat", json!({"checkpoint": "postgres/part-2"}));
    act(&first, "release", json!({}));
    let second = lease();
    assert_eq!(second["job"]["checkpoint"], "postgres/part-2");
    act(&second, "complete", json!({"result": {"from": ["postgres"], "n": 1}}));
    let job = cluster.await_state(&id, "succeeded");
    assert_eq!((&job["checkpoint"], &job["result"]), (&json!("***/part-2"), &json!({"from": ["***"], "n": 1})));
}

/// Starts a web server that refuses `/refused…` and accepts everything else. Returns its address and the heads of requests.
fn receiver() -> (String, Receiver<String>) {
    let (listener, (heads, received)) = (TcpListener::bind("127.0.0.1:0").unwrap(), channel());
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head = lines.by_ref().take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n");
            let status = if head.contains(" /refused") { 403 } else { 200 };
            write!(&stream, "HTTP/1.1 {status} \r\ncontent-length: 0\r\nconnection: close\r\n\r\n").unwrap();
            // To close a socket with an unread body would reset the connection.
            lines.for_each(drop);
            drop(heads.send(head));
        }
    });
    (address, received)
}

#[test]
fn a_secret_stands_for_a_url_and_no_password_of_a_url_is_shown() {
    let (address, requests) = receiver();
    let next = || requests.recv_timeout(Duration::from_secs(120)).expect("a request");
    let cluster = with_secret("chat", &format!("http://{address}/hooks/Xk29vLq7"));
    let wrong = json!({"value": format!("http://{address}/refused/Xk29vLq7?wait=true")});
    cluster.retry_until_accepted("PUT", "/v1/secrets/wrong", &wrong);
    let notifying = |url: Value| json!({"kind": "noop", "payload": {}, "notify": {"webhook": {"url": url}}});

    let hook = submit(&cluster, notifying(json!({"secret": "chat"})));
    let head = next();
    assert!(head.starts_with("POST /hooks/Xk29vLq7 ") && head.contains(&format!("webhook-id: {hook}_0")), "{head}");
    assert_eq!(cluster.row(&hook)["notify"]["webhook"]["url"], json!({"secret": "chat"}));

    let call = submit(&cluster, json!({"kind": "http", "payload": {"url": {"secret": "wrong"}}}));
    assert!(next().starts_with("GET /refused/Xk29vLq7?wait=true "));
    let failed = cluster.await_state(&call, "failed").to_string();
    assert!(failed.contains("403") && !failed.contains("Xk29vLq7"), "{failed}");

    let login = submit(&cluster, notifying(json!(format!("http://ops:Bp4RfM8z@{address}/"))));
    assert!(next().contains("authorization: Basic b3BzOkJwNFJmTTh6"));
    let shown = cluster.row(&login)["notify"]["webhook"]["url"].clone();
    assert_eq!(shown, format!("http://ops:(left out)@{address}/"));
    let ask = |spec: Value| cluster.nodes[0].ask("POST", "/v1/jobs", &spec.to_string()).expect("an answer");
    assert_eq!([ask(notifying(shown)).status, ask(notifying(json!({"secret": "absent"}))).status], [400, 400]);

    let body = json!({"url": format!("http://{address}/"), "body": {"password": {"secret": "chat"}}});
    let warned = ask(json!({"kind": "http", "delay": "1h", "payload": body})).json();
    assert_eq!(warned["warnings"][0]["pointer"], "/payload/body", "{warned}");
}
