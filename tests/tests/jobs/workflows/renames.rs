//! `renamed_from` changes nothing except the name.

use super::{await_step, ended, get, id_of, one_node, relais, send, write};
use crate::jobs::alert_list::await_alerts;
use relais_tests::cluster::Cluster;
use serde_json::{Value, json};
use std::fs::File;
use std::time::{Duration, SystemTime};

/// Applies the project `shop` with these documents, and returns the output.
pub(super) fn deploy(cluster: &Cluster, code: i32, documents: &[Value], options: &[&str]) -> String {
    write(cluster, "shop/relais.yaml", "project: shop\n");
    write(cluster, "shop/all.yaml", Vec::from_iter(documents.iter().map(Value::to_string)).join("\n---\n"));
    let folder = cluster.folder().join("shop").display().to_string();
    relais(cluster, code, &[&["apply", &folder, "--prune"], options].concat())
}

fn renamed(document: &Value, kind: &str, to: &str) -> Value {
    let mut renamed = document.clone();
    renamed["renamed_from"] = std::mem::replace(&mut renamed[kind], to.into());
    renamed
}

fn read(cluster: &Cluster, name: &str) -> String {
    std::fs::read_to_string(cluster.folder().join(name)).unwrap_or_default().replace('\n', " ")
}

fn runs_of(cluster: &Cluster, workflow: &str) -> Vec<Value> {
    get(cluster, &format!("runs?workflow={workflow}"))["runs"].as_array().unwrap().clone()
}

#[test]
fn active_and_waiting_runs_history_alerts_pause_and_links_are_carried_over() {
    let mut cluster = one_node();
    let script = "test $ORDER != bad; echo +$ORDER >> log; until [ -e go ]; do sleep 0.1; done; echo -$ORDER >> log";
    let step = json!({"cwd": cluster.folder(), "env": {"ORDER": "${{ params.order }}"}, "run": script});
    let ship = json!({"workflow": "ship", "overlap": "queue", "params": {"order": {}}, "steps": {"pack": step}});
    deploy(&cluster, 0, std::slice::from_ref(&ship), &[]);
    send(&cluster, "PUT", "workflows/bill", &json!({"on": {"after": "ship"}, "steps": {"a": {"run": "true"}}}));
    let call = json!({"workflow": {"name": "ship", "params": {"order": "d"}}});
    send(&cluster, "PUT", "workflows/rush", &json!({"steps": {"call": call}}));

    let order = |cluster: &Cluster, workflow: &str, order: &str| {
        id_of(&send(cluster, "POST", &format!("workflows/{workflow}:run"), &json!({"params": {"order": order}})))
    };
    let failed = order(&cluster, "ship", "bad");
    ended(&cluster, &failed);
    let [active, waiting] = ["a", "b"].map(|name| order(&cluster, "ship", name));
    await_step(&cluster, &active, "pack", "running");
    relais(&cluster, 0, &["workflows", "pause", "ship"]);

    let mut unlinked = ship.clone();
    unlinked["workflow"] = "deliver".into();
    let refusal = deploy(&cluster, 1, std::slice::from_ref(&unlinked), &[]);
    for words in ["is paused", "has unfinished runs", "is used by the workflow `bill`", "renamed_from: ship"] {
        assert!(refusal.contains(words), "{refusal}");
    }
    let deliver = [renamed(&ship, "workflow", "deliver")];
    assert!(deploy(&cluster, 0, &deliver, &["--strict"]).contains("renamed from ship"));
    assert!(deploy(&cluster, 0, &deliver, &["--strict"]).contains("unchanged"));

    let later = order(&cluster, "deliver", "c");
    assert_eq!(get(&cluster, &format!("runs/{waiting}"))["state"], "blocked");
    write(&cluster, "go", "");
    assert_eq!(ended(&cluster, &later)["state"], "succeeded");
    let rush = id_of(&send(&cluster, "POST", "workflows/rush:run", &json!({})));
    assert_eq!(ended(&cluster, &rush)["state"], "succeeded");
    assert_eq!(read(&cluster, "log"), "+a -a +b -b +c -c +d -d ");
    cluster.until("the follower", |cluster| (runs_of(cluster, "bill").len() == 4).then_some(()));

    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.await_whole();
    let runs = runs_of(&cluster, "deliver");
    assert!(runs.len() == 5 && runs.iter().all(|run| run["workflow"] == "deliver"), "{runs:?}");
    let workflow = get(&cluster, "workflows/deliver");
    assert_eq!((&workflow["paused"], &workflow["followers"]), (&json!(true), &json!(["bill"])));
    let alerts = get(&cluster, "alerts?target=workflow/deliver");
    assert_eq!(alerts["alerts"][0]["params"], "order=bad");

    assert!(relais(&cluster, 1, &["workflows", "delete", "ship"]).contains("renamed to `deliver`"));
    assert!(deploy(&cluster, 2, &[ship.clone(), unlinked], &[]).contains("renamed to `deliver`"));
    relais(&cluster, 0, &["retry", &failed]);
    assert!(deploy(&cluster, 0, &[ship], &["--strict"]).contains("renamed from deliver"));
    assert_eq!(runs_of(&cluster, "ship").len(), 5);
}

#[test]
fn cursors_and_seen_files_are_carried_over() {
    let cluster = one_node();
    let deliver = |name: &str| {
        let file = File::open(write(&cluster, &format!("share/in/{name}"), name)).unwrap();
        file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_hours(24 * 365 * 50)).unwrap();
    };
    deliver("first");
    send(&cluster, "PUT", "connections/share", &json!({"type": "file", "path": cluster.folder().join("share")}));

    let copy_to = |path: &str| {
        let from = json!({"connection": "share", "path": "in/", "modified": {"since": "last_success"}});
        json!({"from": from, "to": {"connection": "share", "path": path}})
    };
    let log = json!({"cwd": cluster.folder(), "env": {"FILE": "${{ params.file }}"}, "run": "echo $FILE >> seen"});
    let files = json!({"connection": "share", "path": "in/", "every": "1s", "quiet": "100ms"});
    let documents = [
        ("workflow", json!({"workflow": "watch", "params": {"file": {}}, "on": {"files": files}, "steps": {"a": log}})),
        ("workflow", json!({"workflow": "pull", "steps": {"a": {"copy": copy_to("pulled/")}}})),
        (
            "schedule",
            json!({"schedule": "sync", "cron": "@yearly", "job": {"kind": "copy", "payload": copy_to("synced/")}}),
        ),
    ];
    let copy_and_take = |suffix: &str, expected: &str| {
        relais(&cluster, 0, &["run", &format!("pull{suffix}"), "--wait"]);
        let job = id_of(&send(&cluster, "POST", &format!("schedules/sync{suffix}:trigger"), &json!({})));
        relais(&cluster, 0, &["wait", &job]);
        for folder in ["share/pulled", "share/synced"].map(|folder| cluster.folder().join(folder)) {
            let names = Vec::from_iter(std::fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().file_name()));
            assert_eq!(names, [expected]);
            std::fs::remove_file(folder.join(expected)).unwrap();
        }
        cluster.until("the file's run", |cluster| read(cluster, "seen").contains(expected).then_some(()));
    };
    deploy(&cluster, 0, &documents.clone().map(|(_, document)| document), &[]);
    copy_and_take("", "first");

    let new = documents.clone().map(|(kind, old)| renamed(&old, kind, &format!("{}-2", old[kind].as_str().unwrap())));
    for (index, (kind, old)) in documents.iter().enumerate() {
        let mut forgotten = new.clone();
        forgotten[index].as_object_mut().unwrap().remove("renamed_from");
        let advice = format!("renamed_from: {}", old[*kind].as_str().unwrap());
        assert!(deploy(&cluster, if index == 2 { 1 } else { 2 }, &forgotten, &[]).contains(&advice));
    }
    deploy(&cluster, 0, &new, &["--strict"]);
    deliver("second");
    copy_and_take("-2", "second");

    assert_eq!(read(&cluster, "seen"), "in/first in/second ");
    assert_eq!(get(&cluster, "jobs?schedule=sync-2")["jobs"].as_array().unwrap().len(), 2);
    assert_eq!(get(&cluster, "cursors?workflow=pull-2")["cursors"][0]["workflow"], "pull-2");
    await_alerts(&cluster, 0);
}

#[test]
fn idempotency_keys_survive_a_rename_and_a_trial_before_it_uses_the_old_name() {
    let cluster = one_node();
    let ship = json!({"workflow": "ship", "steps": {"a": {"run": "true"}}});
    deploy(&cluster, 0, std::slice::from_ref(&ship), &[]);
    let start = |name: &str| relais(&cluster, 0, &["run", name, "--key", "order-7", "-o", "quiet"]);
    let first = start("ship");

    let deliver = renamed(&ship, "workflow", "deliver");
    let trial = send(&cluster, "POST", "runs", &json!({"definition": deliver}));
    assert_eq!(trial["workflow"], "ship");
    deploy(&cluster, 0, &[deliver], &[]);
    assert!(start("deliver").contains(first.trim()));
}
