//! A run moves or deletes only the versions that it read.

use super::{ended, one_node, relais, send, start, write};
use relais_tests::cluster::Cluster;
use serde_json::{Value, json};
use std::fs::File;
use std::time::{Duration, SystemTime};

fn at(path: &str) -> Value {
    json!({"connection": "share", "path": path})
}

fn share_with(names: &[&str]) -> Cluster {
    let cluster = one_node();
    for name in names {
        let file = File::open(write(&cluster, &format!("share/{name}"), "first")).unwrap();
        file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_hours(24 * 365 * 50)).unwrap();
    }
    send(&cluster, "PUT", "connections/share", &json!({"type": "file", "path": cluster.folder().join("share")}));
    cluster
}

fn left_in(cluster: &Cluster, folder: &str) -> Vec<String> {
    let entries = std::fs::read_dir(cluster.folder().join("share").join(folder)).unwrap();
    let mut names: Vec<String> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

#[test]
fn a_pattern_spares_the_files_that_arrived_or_changed_after_they_were_read() {
    let folders = ["copied", "merged", "sharded", "listed"];
    let names = folders.map(|folder| ["same.csv", "replaced.csv", "ready.flag"].map(|name| format!("{folder}/{name}")));
    let cluster = share_with(&Vec::from_iter(names.iter().flatten().map(String::as_str)));

    let csv_files = |folder: &str| json!({"connection": "share", "path": folder, "include": ["*.csv"]});
    // The late files keep an old time, as after `cp -p`.
    let sender = "for d in copied merged sharded listed; do echo second | tee $d/replaced.csv > $d/late.csv; \
        touch -d 2001-01-01 $d/replaced.csv $d/late.csv; done";
    let steps = json!({
        "copy": {"copy": {"from": csv_files("copied/"), "to": at("out/a/")}},
        "merge": {"copy": {"from": csv_files("merged/"), "to": at("out/b.csv"), "layout": "merge"}},
        "shards": {"copy": {"from": csv_files("sharded/"), "to": at("out/c/"), "shards": 3}},
        "list": {"list": at("listed/*.csv")},
        "sender": {"needs": ["copy", "merge", "shards", "list"], "cwd": cluster.folder().join("share"), "run": sender},
        "move": {"needs": "sender", "copy": {"mode": "move", "from": at("copied/"), "to": at("archive/")}},
        "delete": {"needs": "sender", "for_each": ["merged", "sharded", "listed"], "delete": at("${{ item }}/*")},
    });
    let id = start(&cluster, &json!({"steps": steps}));
    let run = ended(&cluster, &id);
    assert_eq!(run["state"], "succeeded", "{run}");
    for folder in folders {
        assert_eq!(left_in(&cluster, folder), ["late.csv", "replaced.csv"], "{folder}");
    }
    assert_eq!(run["steps"]["move"]["result"]["problems"][0]["reason"], "unread");
    relais(&cluster, 0, &["delete", &id]);
}

#[test]
fn old_files_are_still_cleaned_up_by_age() {
    let cluster = share_with(&["copied/old", "listed/old"]);
    let recent = |path: &str| json!({"connection": "share", "path": path, "modified": {"since": "1d"}});
    let old = json!({"connection": "share", "path": "${{ item }}/**", "modified": {"until": "30d"}});
    let steps = json!({
        "copy": {"copy": {"from": recent("copied/"), "to": at("out/")}},
        "list": {"list": recent("listed/*")},
        "expire": {"needs": ["copy", "list"], "for_each": ["copied", "listed"], "delete": old},
    });
    assert_eq!(ended(&cluster, &start(&cluster, &json!({"steps": steps})))["state"], "succeeded");
    assert_eq!((left_in(&cluster, "copied").len(), left_in(&cluster, "listed").len()), (0, 0));
}
