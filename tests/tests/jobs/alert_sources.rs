//! What channels hear of steps, approvals, missing files, missing workers and outages.

use crate::jobs::webhook_receiver::Receiver;
use crate::jobs::workflows::{get, one_node, relais, send, write};
use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};
use std::time::Duration;

/// Makes `/ops` the channel of the cluster.
fn listen(cluster: &Cluster) -> Receiver {
    let receiver = Receiver::start();
    send(cluster, "PUT", "channels/ops", &json!({"type": "webhook", "url": receiver.url("/ops")}));
    send(cluster, "PATCH", "cluster/settings", &json!({"alert_to": "ops"}));
    receiver
}

fn hears(cluster: &Cluster, receiver: &Receiver, path: &str, words: &str) -> Value {
    let message = cluster.until(words, |_| receiver.of(path).into_iter().find(|message| message.body.contains(words)));
    serde_json::from_str(&message.body).expect("JSON")
}

fn start_run(cluster: &Cluster, steps: &Value) -> String {
    send(cluster, "PUT", "workflows/w", &json!({"steps": steps}));
    send(cluster, "POST", "workflows/w:run", &json!({}))["id"].as_str().expect("an id").to_owned()
}

fn run_command_of(cluster: &Cluster, alert: &Value) {
    let words: Vec<&str> = alert["command"].as_str().expect("a command").split(' ').skip(1).collect();
    relais(cluster, 0, &words);
}

#[test]
fn a_step_pages_its_own_channel_until_the_named_command_has_mended_it() {
    let cluster = one_node();
    let receiver = listen(&cluster);
    let key = "k".repeat(32);
    send(&cluster, "PUT", "secrets/key", &json!({"value": key}));
    let pager = json!({"type": "pagerduty", "routing_key": {"secret": "key"}, "url": receiver.url("/pager")});
    send(&cluster, "PUT", "channels/pager", &pager);

    write(&cluster, "oslo", "");
    let step = json!({"for_each": ["oslo", "riga"], "command": ["test", "-e", "${{ item }}"], "cwd": cluster.folder(),
        "retry": {"max_attempts": 1}, "alert": {"to": ["pager"]}});
    start_run(&cluster, &json!({"count": step}));
    assert!(!cluster.nodes[0].relais(&["channels", "rm", "pager"]).status.success());

    let trigger = hears(&cluster, &receiver, "/pager", "\"trigger\"");
    assert_eq!(trigger["routing_key"], key);
    assert_eq!(trigger["payload"]["severity"], "error");
    assert_eq!(trigger["payload"]["custom_details"]["item"], "\"riga\"");

    let of_run = hears(&cluster, &receiver, "/ops", "alert.failed")["data"]["alerts"][0].clone();
    let error = of_run["error"].as_str().unwrap();
    assert!(error.contains("riga") && error.contains(&format!("on node {}", cluster.nodes[0].name)), "{error}");

    write(&cluster, "riga", "");
    run_command_of(&cluster, &of_run);
    assert_eq!(hears(&cluster, &receiver, "/pager", "\"resolve\"")["dedup_key"], trigger["dedup_key"]);
}

#[test]
fn a_step_that_fails_before_it_has_a_job_tells_its_own_channel() {
    let cluster = one_node();
    let receiver = listen(&cluster);
    let each = json!({"needs": "list", "for_each": "${{ steps.list.result }}", "run": "true",
        "allow_failure": true, "alert": {"to": ["ops"]}});
    start_run(&cluster, &json!({"list": {"run": "true"}, "each": each}));

    assert_eq!(hears(&cluster, &receiver, "/ops", "alert.failed")["data"]["alerts"][0]["step"], "each");
}

#[test]
fn an_approval_is_told_with_its_question_and_its_command() {
    let cluster = one_node();
    let receiver = listen(&cluster);
    let run = start_run(&cluster, &json!({"ask": {"approval": {"text": "Pay it?"}, "alert": {"to": ["ops"]}}}));

    let waiting = hears(&cluster, &receiver, "/ops", "alert.waiting")["data"]["alerts"][0].clone();
    assert_eq!(waiting["question"], "Pay it?");
    assert!(waiting["url"].as_str().unwrap().ends_with(&format!("/runs/{run}")), "{waiting}");
    run_command_of(&cluster, &waiting);
    hears(&cluster, &receiver, "/ops", "alert.closed");
}

#[test]
fn a_rejection_hides_no_other_failure_of_its_run() {
    let cluster = one_node();
    for (script, kind, step) in [("true", "rejected", "`ask`"), ("false", "dependency", "`work`")] {
        let run = start_run(&cluster, &json!({"ask": {"approval": {"text": "Go?"}}, "work": {"run": script}}));
        cluster.until("the question", |cluster| {
            (get(cluster, &format!("runs/{run}"))["steps"]["ask"]["state"] == "waiting").then_some(())
        });
        relais(&cluster, 0, &["reject", &run, "ask"]);

        let error = cluster.until("the end of the run", |cluster| {
            Some(get(cluster, &format!("jobs/{run}"))["error"].clone()).filter(|error| !error.is_null())
        });
        assert!(error["type"] == kind && error.to_string().contains(step), "{error}");
    }
}

#[test]
fn an_expected_file_is_missed_until_it_comes_or_is_no_longer_expected() {
    let cluster = one_node();
    let receiver = listen(&cluster);
    write(&cluster, "in/other.txt", "1");
    send(&cluster, "PUT", "connections/share", &json!({"type": "file", "path": cluster.folder()}));
    let define = |expect: Value| {
        let files = json!({"connection": "share", "path": "in", "include": ["*.csv"], "every": "1s", "quiet": "100ms",
            "expect": expect});
        let definition = json!({"params": {"file": {}}, "on": {"files": files}, "steps": {"a": {"run": "true"}}});
        send(&cluster, "PUT", "workflows/w", &definition);
    };

    define(json!({"within": "5s"}));
    hears(&cluster, &receiver, "/ops", "hasn't arrived");
    write(&cluster, "in/rates.csv", "1");
    hears(&cluster, &receiver, "/ops", "alert.recovered");
    hears(&cluster, &receiver, "/ops", "the last file arrived at");
    define(Value::Null);
    hears(&cluster, &receiver, "/ops", "no longer expects");
}

#[test]
fn tasks_lack_a_worker_through_a_failover_but_not_while_their_worker_is_busy() {
    let mut cluster = Cluster::start(3, Options::default());
    let receiver = listen(&cluster);
    let lease = |cluster: &Cluster, queue: &str| {
        send(cluster, "POST", "leases", &json!({"worker": queue, "queues": [queue], "max": 1, "lease": "1h"}));
    };
    for queue in ["busy", "busy", "orphans"] {
        send(&cluster, "POST", "jobs", &json!({"kind": "external", "queue": queue, "payload": {}}));
    }
    lease(&cluster, "busy");
    hears(&cluster, &receiver, "/ops", "no worker is available for tasks in queue orphans");

    cluster.fail_over();
    // The passing time is the input: a dispatcher only reports a missing worker after 30 seconds.
    std::thread::sleep(Duration::from_secs(33));
    let worker_arrives_at = cluster.now().to_string();
    lease(&cluster, "orphans");

    // The same check produces both messages, and a channel gets them in order. So a false alarm would have arrived by now.
    let recovery = hears(&cluster, &receiver, "/ops", "a worker is available again");
    assert!(recovery["timestamp"].as_str().expect("a time") >= worker_arrives_at.as_str(), "too early: {recovery}");
    let told = format!("{:?}", receiver.of("/ops"));
    assert!(!told.contains("queue busy"), "{told}");
}

#[test]
fn a_single_node_reports_the_time_that_it_was_down_and_not_the_time_that_it_was_idle() {
    let mut cluster = one_node();
    let receiver = listen(&cluster);
    // The passing time is the input.
    std::thread::sleep(Duration::from_secs(12));
    let killed_at = cluster.now();
    cluster.nodes[0].kill();
    std::thread::sleep(Duration::from_secs(6));
    cluster.nodes[0].start();

    hears(&cluster, &receiver, "/ops", "it had no dispatcher");
    let reported_ms = get(&cluster, "cluster/failovers")["failovers"][0]["unavailable_ms"].as_u64().unwrap();
    assert!((6_000..cluster.now().since(killed_at) + 6_000).contains(&reported_ms), "{reported_ms}");
}
