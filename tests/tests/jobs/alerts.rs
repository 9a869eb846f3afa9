//! Alerts reach their channels once, through failovers and outages.

use crate::jobs::alert_receivers::{MailServer, self_signed, slack, teams, webhook};
use crate::jobs::webhook_receiver::{Message, Receiver, SECRET};
use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};
use std::collections::BTreeMap;

fn put(cluster: &Cluster, path: &str, body: &Value) {
    cluster.retry_until_accepted("PUT", &format!("/v1/{path}"), body);
}

fn get(cluster: &Cluster, path: &str) -> Value {
    cluster.retry_until_accepted("GET", &format!("/v1/{path}"), &Value::Null)
}

/// Returns the texts in the order of their ids. A message that a failover has repeated has the same id.
fn distinct(messages: impl IntoIterator<Item = (String, String)>) -> Vec<String> {
    messages.into_iter().collect::<BTreeMap<_, _>>().into_values().collect()
}

fn received(receiver: &Receiver, path: &str, read: fn(&Message) -> String) -> Vec<String> {
    distinct(receiver.of(path).iter().map(|message| (message.headers["webhook-id"].clone(), read(message))))
}

fn headline(text: &str) -> &str {
    text.lines().next().and_then(|line| line.split_once(": ")).expect("a headline after the name of the cluster").1
}

fn await_open_alerts(cluster: &Cluster, count: usize) {
    cluster.until(&format!("{count} open alerts"), |cluster| {
        (get(cluster, "alerts")["alerts"].as_array()?.len() == count).then_some(())
    });
}

#[test]
#[ignore = "needs aiosmtpd"]
fn each_sick_schedule_gives_one_alert_and_one_recovery_through_three_failovers() {
    let mut cluster = Cluster::start(3, Options { slots: 4, ..Options::default() });
    let (receiver, mail) = (Receiver::start(), MailServer::start(cluster.folder(), "starttls"));
    // Slack is down until all failovers are over, so its messages have to outlive them.
    for (name, value) in
        [("slack", receiver.url("/later")), ("teams", receiver.url("/teams")), ("key", SECRET.to_owned())]
    {
        put(&cluster, &format!("secrets/{name}"), &json!({"value": value}));
    }
    put(&cluster, "channels/slack", &json!({"type": "slack", "url": {"secret": "slack"}}));
    put(&cluster, "channels/teams", &json!({"type": "teams", "url": {"secret": "teams"}}));
    put(
        &cluster,
        "channels/hook",
        &json!({"type": "webhook", "url": receiver.url("/hook"), "secret": {"secret": "key"}}),
    );
    put(&cluster, "channels/mail", &mail.channel());
    // Schedules that share a queue also share messages, depending on the timing.
    for queue in ["default", "hanging", "missed"] {
        let alert = json!({"to": ["slack", "teams", "hook", "mail"], "late": "1h"});
        put(&cluster, &format!("queues/{queue}"), &json!({"alert": alert}));
    }

    let (repaired, gate) = (cluster.folder().join("repaired"), cluster.gate("hangs"));
    let schedule = |payload: Value| json!({"every": "1s", "overlap": "forbid", "job": {"kind": "exec", "payload": payload, "retry": {"max_lost": 100}}});
    let script =
        format!(r"printf '<!channel> <at>all</at> %s\r\nBcc: spy@example.org\n' $KEY; test -e {}", repaired.display());
    put(&cluster, "schedules/healthy", &schedule(json!({"command": ["true"]})));
    put(
        &cluster,
        "schedules/failing",
        &schedule(json!({"command": ["sh", "-c", script], "env": {"KEY": {"secret": "key"}}})),
    );
    let mut hanging = schedule(gate.payload("true"));
    hanging["alert"] = json!({"late": "2s"});
    hanging["job"]["queue"] = json!("hanging");
    put(&cluster, "schedules/hanging", &hanging);
    cluster.fail_over();
    await_open_alerts(&cluster, 2);
    cluster.fail_over();

    let missed_at = cluster.now().plus(8_000);
    let missed_time = missed_at.in_zone("UTC").strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let cron = missed_at.in_zone("UTC").strftime("%S %M %H %d %m *").to_string();
    put(
        &cluster,
        "schedules/missed",
        &json!({"cron": cron, "start_deadline": "2s", "alert": {"late": "1s"},
            "job": {"kind": "noop", "queue": "missed", "payload": {}}}),
    );
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.until("the missed time to pass", |cluster| (cluster.now() > missed_at.plus(2_500)).then_some(()));
    cluster.nodes.iter_mut().for_each(|node| node.start());
    cluster.await_whole();
    await_open_alerts(&cluster, 3);
    assert_eq!(get(&cluster, "schedules/missed")["counts"]["missed"], 1);
    cluster.fail_over();
    cluster.until("a warning about Slack", |cluster| {
        get(cluster, "cluster")["warnings"].to_string().contains("`slack`").then_some(())
    });

    // On a busy machine, a later run could be late again.
    cluster.retry_until_accepted("PATCH", "/v1/schedules/hanging", &json!({"alert": null}));
    gate.open();
    std::fs::write(repaired, "").unwrap();
    cluster.retry_until_accepted("POST", "/v1/schedules/missed:trigger", &json!({"time": missed_time}));
    receiver.open();
    let is_recovery = |headline: &str| headline.ends_with("recovered") || headline.ends_with("succeeded");
    cluster.until("all messages", |cluster| {
        let list = get(cluster, "alerts");
        // The message about a recovery can follow the end of its alert by some seconds.
        let recoveries =
            received(&receiver, "/hook", webhook).iter().filter(|text| is_recovery(headline(text))).count();
        let is_sent = recoveries == 3 && get(cluster, "alerts")["undelivered"] == json!([]);
        (is_sent && list["alerts"] == json!([])).then_some(())
    });

    for texts in [
        received(&receiver, "/later", slack),
        received(&receiver, "/teams", teams),
        distinct(mail.mails()),
        received(&receiver, "/hook", webhook),
    ] {
        // Work that keeps failing is counted again after two minutes.
        let texts: Vec<String> = texts.into_iter().filter(|text| !headline(text).starts_with("reminder: ")).collect();
        let of =
            |name: &str| texts.iter().map(|text| headline(text)).filter(|line| line.contains(name)).collect::<Vec<_>>();
        assert_eq!(of("failing"), ["schedule failing failed", "schedule failing recovered"]);
        assert_eq!(of("hanging"), ["schedule hanging is late", "schedule hanging recovered"]);
        assert_eq!(of("missed"), ["schedule missed missed a run", "the missed runs of schedule missed succeeded"]);
        assert_eq!(texts.len(), 6, "{texts:#?}");
        let failure = texts.iter().find(|text| headline(text).ends_with("failed")).unwrap();
        assert!(
            ["code 1", "!channel", "/jobs/"].iter().all(|part| failure.contains(part)) && !failure.contains(SECRET),
            "{failure}"
        );
    }
}

#[test]
#[ignore = "needs aiosmtpd"]
fn a_test_says_why_a_channel_does_not_work() {
    let cluster = Cluster::start(1, Options::default());
    let (receiver, mail) = (Receiver::start(), MailServer::start(cluster.folder(), "implicit"));
    put(&cluster, "secrets/url", &json!({"value": receiver.url("/gone")}));
    let mail_with = |field: &str, value: Value| {
        let mut channel = mail.channel();
        channel[field] = value;
        channel
    };
    let teams = json!({"type": "teams", "url": {"secret": "url"}});
    for (channel, code, words) in [
        (mail.channel(), 0, ""),
        (mail_with("ca", Value::Null), 1, "certificate"),
        (mail_with("ca", self_signed(true).0.into()), 1, "certificate"),
        (mail_with("host", "127.0.0.1".into()), 1, "is not valid for 127.0.0.1"),
        (teams, 1, "returned 410"),
    ] {
        put(&cluster, "channels/ops", &channel);
        let output = cluster.nodes[0].relais(&["channels", "test", "ops"]);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(code) && said.contains(words) && !said.contains("/gone"), "{said}");
    }
    assert_eq!(
        mail.mails().iter().map(|(_, text)| headline(text)).collect::<Vec<_>>(),
        ["test message for channel ops"]
    );
}

#[test]
fn a_message_about_a_failed_run_quotes_the_error_rather_than_the_last_line() {
    let cluster = Cluster::start(1, Options::default());
    let receiver = Receiver::start();
    put(&cluster, "secrets/url", &json!({"value": receiver.url("/slack")}));
    put(&cluster, "channels/ops", &json!({"type": "slack", "url": {"secret": "url"}}));
    let script = "echo 'ERROR: 12,50 is not a number' >&2; echo 'invoice 1042 is paid'; exit 1";
    put(&cluster, "workflows/payments", &json!({"alert": {"to": ["ops"]}, "steps": {"book": {"run": script}}}));
    cluster.retry_until_accepted("POST", "/v1/workflows/payments:run", &json!({}));

    let message = cluster.until("the message", |_| received(&receiver, "/slack", slack).pop());
    assert!(message.contains("\nCause: ERROR: 12,50 is not a number\n"), "{message}");
}

#[test]
fn the_cluster_reports_lost_nodes_a_lost_majority_and_its_backups_and_sends_heartbeats() {
    let mut cluster = Cluster::start(3, Options::default());
    let receiver = Receiver::start();
    put(&cluster, "secrets/key", &json!({"value": SECRET}));
    put(
        &cluster,
        "channels/ops",
        &json!({"type": "webhook", "url": receiver.url("/ops"), "secret": {"secret": "key"}}),
    );
    let set = |cluster: &Cluster, settings: Value| {
        drop(cluster.retry_until_accepted("PATCH", "/v1/cluster/settings", &settings))
    };
    let hears = |cluster: &Cluster, expected: &str| {
        cluster.until(expected, |_| {
            received(&receiver, "/ops", webhook).iter().any(|text| headline(text) == expected).then_some(())
        });
    };
    set(&cluster, json!({"alert_to": "ops", "heartbeat_url": receiver.url("/beat")}));
    cluster.until("a heartbeat", |_| receiver.of("/beat").pop());
    set(&cluster, json!({"backup_folder": "/no/such/folder", "backup_passphrase_file": "/no/such/file"}));
    hears(&cluster, "the scheduled backup is overdue");
    set(&cluster, json!({"backup_folder": "none"}));
    hears(&cluster, "scheduled backups are working again");

    let (dispatcher, _) = cluster.dispatcher();
    let [lost, left] = cluster.others(dispatcher)[..] else { panic!("three nodes") };
    cluster.nodes[lost].kill();
    hears(&cluster, &format!("node {} is lost", cluster.nodes[lost].name));
    cluster.nodes[dispatcher].kill();
    cluster.until("no dispatcher", |cluster| cluster.nodes[left].cluster()?["dispatcher"].is_null().then_some(()));
    // The passing time is the fault.
    std::thread::sleep(std::time::Duration::from_secs(7));
    cluster.nodes[lost].start();
    hears(&cluster, "the cluster recovered after losing its majority");
    hears(&cluster, &format!("node {} recovered", cluster.nodes[lost].name));
}
