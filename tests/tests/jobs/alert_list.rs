//! The list of alerts on real nodes: its commands, a flood, and the upgrade from 0.6.0.

use crate::jobs::webhook_receiver::Receiver;
use crate::jobs::workflows::{get, one_node, relais, send, write};
use relais_tests::cluster::program::released;
use relais_tests::cluster::{Cluster, Options};
use relais_tests::tier;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

/// Sends all alerts of a cluster to a new receiver.
pub(crate) fn listen(cluster: &Cluster) -> Receiver {
    let receiver = Receiver::start();
    send(cluster, "PUT", "channels/ops", &json!({"type": "webhook", "url": receiver.url("/ops")}));
    send(cluster, "PATCH", "cluster/settings", &json!({"alert_to": "ops"}));
    receiver
}

/// Returns the data of the messages about the subject with this name.
pub(crate) fn heard(receiver: &Receiver, name: &str) -> Vec<Value> {
    let bodies =
        receiver.of("/ops").into_iter().map(|message| serde_json::from_str::<Value>(&message.body).expect("JSON"));
    bodies.map(|body| body["data"].clone()).filter(|data| data["name"] == name).collect()
}

pub(crate) fn await_message(cluster: &Cluster, receiver: &Receiver, name: &str, event: &str) -> Value {
    cluster.until(&format!("the message `{event}` of {name}"), |_| {
        heard(receiver, name).into_iter().find(|data| data["event"] == event)
    })
}

pub(crate) fn await_alerts(cluster: &Cluster, count: usize) -> Vec<Value> {
    cluster.until(&format!("{count} open alerts"), |cluster| {
        get(cluster, "alerts")["alerts"].as_array().filter(|alerts| alerts.len() == count).cloned()
    })
}

fn failing_job(queue: &str, name: &str) -> Value {
    json!({"kind": "noop", "payload": {"fail_times": 9}, "queue": queue, "name": name})
}

#[test]
fn all_commands_name_a_failed_run_until_it_is_dismissed() {
    let cluster = one_node();
    let receiver = listen(&cluster);
    let step = json!({"env": {"LAND": "${{ params.land }}"}, "run": "test $LAND = chile"});
    send(&cluster, "PUT", "workflows/taxes", &json!({"params": {"land": {}}, "steps": {"file": step}}));

    relais(&cluster, 0, &["alerts", "silence", "--workflow", "taxes", "--for", "1h", "--note", "new forms"]);
    assert!(relais(&cluster, 0, &["alerts", "silences"]).contains("new forms"));
    for land in ["peru", "chile"] {
        send(&cluster, "POST", "workflows/taxes:run?wait=30s", &json!({"params": {"land": land}}));
    }

    let alerts = await_alerts(&cluster, 1);
    let id = alerts[0]["id"].as_str().expect("an id");
    for command in [&["alerts"][..], &["alerts", "show", id], &["workflows", "show", "taxes"]] {
        let said = relais(&cluster, 0, command);
        assert!(said.contains(id) && said.contains("land=peru"), "{said}");
    }
    let findings = String::from_utf8(cluster.nodes[0].relais(&["doctor", "-o", "jsonl"]).stdout).expect("text");
    assert_eq!(findings.lines().filter(|line| line.contains("taxes")).count(), 1, "{findings}");
    assert!(findings.contains("land=peru") && findings.contains("heartbeat_url"), "{findings}");

    assert!(heard(&receiver, "taxes").is_empty());
    relais(&cluster, 0, &["alerts", "unsilence", "--workflow", "taxes"]);
    await_message(&cluster, &receiver, "taxes", "failed");

    relais(&cluster, 0, &["alerts", "dismiss", id, "--note", "filed on paper"]);
    await_message(&cluster, &receiver, "taxes", "closed");
    assert!(relais(&cluster, 0, &["alerts", "ls", "--dismissed"]).contains("filed on paper"));
    assert_eq!(get(&cluster, "workflows/taxes")["status"], "ok");
}

/// Fails so many tasks as a worker would, and one job of another queue in the middle.
fn flood(tasks: usize, name_of: fn(usize) -> String) {
    const BATCH: usize = 100;
    let _permit = tier::alone_if_long();
    let cluster = one_node();
    let receiver = listen(&cluster);
    let task = |number: usize| {
        json!({"kind": "external", "payload": {}, "queue": "mail", "name": name_of(number),
            "requires": {"task": "send"}})
    };
    let failure =
        |lease: &Value| json!({"lease_id": lease["lease_id"], "action": "fail", "body": {"retryable": false}});

    let began = Instant::now();
    for first in (0..tasks).step_by(BATCH) {
        send(&cluster, "POST", "jobs:batch", &(first..first + BATCH).map(task).collect());
        let leases = send(&cluster, "POST", "leases", &json!({"tasks": ["send"], "max": BATCH}));
        let reports: Vec<Value> = leases.as_array().expect("leases").iter().map(failure).collect();
        send(&cluster, "POST", "leases:batch", &json!({"reports": reports}));

        if first == tasks / 2 {
            let submitted = Instant::now();
            send(&cluster, "POST", "jobs", &failing_job("payroll", "wages"));
            await_message(&cluster, &receiver, "payroll", "failed");
            tier::assert_within("the message of the other queue", submitted.elapsed(), Duration::from_secs(5));
        }
    }

    // A slow machine stretches the flood, and a lasting one has a message every five minutes.
    let allowed = 10 + began.elapsed().as_secs() / 300;
    await_message(&cluster, &receiver, "mail", "failed");
    let messages = heard(&receiver, "mail").len() as u64;
    assert!(messages <= allowed, "{messages} messages");

    // Each alert that is left out of the list stands for one failure.
    let page = get(&cluster, "alerts");
    let listed = page["alerts"].as_array().expect("alerts");
    let counted: u64 = listed.iter().filter_map(|alert| alert["count"].as_u64()).sum();
    let left_out = page["total"].as_u64().expect("a total") - listed.len() as u64;
    assert_eq!(counted + left_out, tasks as u64 + 1);
    assert!(listed.iter().any(|alert| alert["queue"] == "payroll"));
}

#[test]
fn more_failures_than_a_queue_has_alerts_are_counted_and_hide_no_other_queue() {
    flood(1_600, |number| format!("letter-{number}"));
}

#[test]
#[ignore = "long: load"]
fn a_flood_of_one_task_gives_ten_messages_at_most() {
    flood(100_000, |_| "letter".to_owned());
}

#[test]
#[ignore = "long: load"]
fn a_flood_of_tasks_with_their_own_names_gives_ten_messages_at_most() {
    flood(100_000, |number| format!("letter-{number}"));
}

#[test]
#[ignore = "needs the released programs"]
fn open_alerts_of_0_6_0_survive_the_upgrade_and_are_mended_afterwards() {
    const NAMES: [&str; 4] = ["bills", "orders", "export", "default"];
    let mut cluster = Cluster::start(1, Options { programs: vec![(0, released("0.6.0"))], ..Options::default() });
    let receiver = listen(&cluster);
    let repaired = cluster.folder().join("repaired");
    let script = format!("test -e {}", repaired.display());
    let job = json!({"kind": "exec", "payload": {"command": ["sh", "-c", script]}});
    let with_rule =
        json!({"kind": "exec", "payload": job["payload"], "queue": "etl", "name": "export", "alert": {"to": ["ops"]}});
    send(&cluster, "PUT", "schedules/bills", &json!({"cron": "0 0 29 2 *", "job": job}));
    send(&cluster, "PUT", "workflows/orders", &json!({"steps": {"load": {"run": script}}}));
    let run_all = |cluster: &Cluster| {
        send(cluster, "POST", "schedules/bills:trigger", &json!({}));
        send(cluster, "POST", "workflows/orders:run", &json!({}));
        send(cluster, "POST", "jobs", &with_rule);
        send(cluster, "POST", "jobs", &job);
    };

    run_all(&cluster);
    let old_messages = NAMES.map(|name| await_message(&cluster, &receiver, name, "failed"));
    let old_alerts = await_alerts(&cluster, NAMES.len());
    let assert_kept = |cluster: &Cluster| {
        for alert in await_alerts(cluster, NAMES.len()) {
            let old = old_alerts.iter().find(|old| old["name"] == alert["name"]).expect("the same name");
            for field in ["subject", "event", "since", "count", "error", "job", "channels"] {
                assert_eq!(alert[field], old[field], "{field} of {alert}");
            }
        }
    };

    cluster.nodes[0].stop(Duration::from_secs(60));
    cluster.nodes[0].program = None;
    cluster.nodes[0].start();
    assert_kept(&cluster);
    cluster.until("the end of the upgrade", |cluster| {
        cluster.nodes[0].relais(&["cluster", "upgrade", "--finish"]).status.success().then_some(())
    });
    relais(&cluster, 0, &["submit", "--wait", "--", "true"]);
    assert_kept(&cluster);

    write(&cluster, "repaired", "");
    run_all(&cluster);
    for name in NAMES {
        await_message(&cluster, &receiver, name, "recovered");
    }
    await_alerts(&cluster, 0);

    std::fs::remove_file(repaired).expect("a file");
    run_all(&cluster);
    for (name, old) in NAMES.into_iter().zip(old_messages) {
        let new =
            cluster.until("a new failure", |_| heard(&receiver, name).pop().filter(|data| data["event"] == "failed"));
        assert_eq!(new["subject"], old["subject"]);
        for (field, value) in old.as_object().expect("fields") {
            assert_eq!(new.get(field).map(std::mem::discriminant), Some(std::mem::discriminant(value)), "{field}");
        }
    }
}
