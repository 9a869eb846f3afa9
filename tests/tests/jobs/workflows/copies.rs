//! Copies in steps: each file once, the files of a run's own day, and files for later steps.

use super::{ended, get, id_of, one_node, relais, send, start, write};
use relais_tests::cluster::Cluster;
use serde_json::{Value, json};
use std::time::{Duration, UNIX_EPOCH};

/// 2024-06-10T00:00:00Z, in seconds.
const MIDNIGHT: u64 = 1_717_977_600;

fn with_share() -> Cluster {
    let cluster = one_node();
    send(&cluster, "PUT", "connections/share", &json!({"type": "file", "path": cluster.folder()}));
    cluster
}

fn arrive(cluster: &Cluster, name: &str, hour: u64) {
    let file = std::fs::File::open(write(cluster, &format!("in/{name}"), name)).expect("a file");
    file.set_modified(UNIX_EPOCH + Duration::from_secs(MIDNIGHT + hour * 3_600)).expect("a time");
}

fn copy(modified: Value, to: &str) -> Value {
    json!({"from": {"connection": "share", "path": "in/", "modified": modified}, "to": {"connection": "share", "path": to}})
}

fn names(cluster: &Cluster, folder: &str) -> String {
    let entries = std::fs::read_dir(cluster.folder().join(folder)).into_iter().flatten().flatten();
    let mut names: Vec<_> = entries.map(|entry| entry.file_name().display().to_string()).collect();
    names.sort();
    names.concat()
}

fn run_for(cluster: &Cluster, day: u32) -> String {
    id_of(&send(cluster, "POST", "workflows/w:run", &json!({"time": format!("2024-06-{day}T00:00:00Z")})))
}

#[track_caller]
fn succeeded(cluster: &Cluster, id: &str) -> Value {
    let run = ended(cluster, id);
    assert_eq!(run["state"], "succeeded", "{run}");
    run
}

#[test]
fn each_target_gets_each_file_once_from_overlapping_runs_and_new_versions() {
    let cluster = with_share();
    let step =
        json!({"for_each": ["x", "y"], "copy": copy(json!({"since": "last_success"}), "${{ item }}/${{ run.date }}/")});

    arrive(&cluster, "a", 5);
    send(&cluster, "PUT", "workflows/w", &json!({"steps": {"take": step}}));
    for id in [11, 12, 13].map(|day| run_for(&cluster, day)) {
        succeeded(&cluster, &id);
    }

    arrive(&cluster, "b", 1);
    send(&cluster, "PUT", "workflows/w", &json!({"steps": {"renamed": step}}));
    succeeded(&cluster, &run_for(&cluster, 14));
    for item in ["x", "y"] {
        assert_eq!((11..=14).map(|day| names(&cluster, &format!("{item}/2024-06-{day}"))).collect::<String>(), "ab");
    }
}

#[test]
fn a_run_for_an_old_day_gets_the_files_of_that_day() {
    let cluster = with_share();
    for (name, hour) in [("a", 12), ("b", 23), ("c", 36), ("d", 60)] {
        arrive(&cluster, name, hour);
    }

    let dates = json!({"since": "${{ run.date | add('-1d') }}", "until": "${{ run.date }}"});
    let steps =
        json!({"age": {"copy": copy(json!({"since": "1d"}), "age/")}, "dates": {"copy": copy(dates, "dates/")}});
    let on = json!({"schedule": {"cron": "0 0 29 2 *", "time_zone": "Europe/Berlin"}});
    send(&cluster, "PUT", "workflows/w", &json!({"on": on, "steps": steps}));
    succeeded(&cluster, &run_for(&cluster, 12));
    assert_eq!([names(&cluster, "age"), names(&cluster, "dates")], ["c", "bc"]);
}

#[test]
fn later_steps_get_the_new_files_also_when_the_copy_is_repeated_or_finds_none() {
    let cluster = with_share();
    let mut fetch = copy(json!({"since": "last_success"}), "");
    fetch["to"] = json!({"path": "new/"});
    fetch["cursor"] = json!({"commit": "step"});
    let steps = json!({
        "fetch": {"copy": fetch},
        "count": {"needs": "fetch", "run": r#"cd new; ls | wc -l > "$RELAIS_RESULT_FILE""#},
        "store": {"needs": "fetch", "copy": {"from": {"path": "new/"}, "to": {"connection": "share", "path": "out/"}}},
    });
    let count = |id: &str| succeeded(&cluster, id)["steps"]["count"]["result"].clone();

    arrive(&cluster, "a", 1);
    let first = start(&cluster, &json!({"steps": steps}));
    assert_eq!(count(&first), 1);
    assert_eq!(count(&run_for(&cluster, 11)), 0);
    relais(&cluster, 0, &["retry", &first, "--from", "fetch"]);
    assert_eq!(count(&first), 1);

    arrive(&cluster, "b", 1);
    let tried = send(&cluster, "POST", "runs", &json!({"definition": {"workflow": "w", "steps": steps}}));
    assert_eq!(count(&id_of(&tried)), 1);
    assert_eq!(count(&run_for(&cluster, 12)), 1);
    assert_eq!(names(&cluster, "out"), "ab");
}

#[test]
fn a_trial_moves_a_cursor_only_when_told_to_and_names_it_first() {
    let cluster = with_share();
    let from = json!({"connection": "share", "path": "in/", "modified": {"since": "last_success"}});
    let copy = json!({"from": from, "to": {"connection": "share", "path": "out/"}, "cursor": {"name": "inbox"}});
    let definition = json!({"workflow": "w", "steps": {"fetch": {"copy": copy}}});
    arrive(&cluster, "a", 1);
    let real = start(&cluster, &definition);
    succeeded(&cluster, &real);

    assert_eq!(send(&cluster, "POST", "runs:preview", &json!({"definition": definition}))["cursors"], json!([]));
    let preview = send(&cluster, "POST", "runs:preview", &json!({"definition": definition, "move_cursors": true}));
    assert_eq!(preview["cursors"], json!(["`inbox` of step `w.fetch`"]));

    arrive(&cluster, "b", 1);
    let mut edited = definition.clone();
    edited["steps"]["fetch"]["copy"]["to"]["path"] = json!("scratch/");
    let body = json!({"definition": edited, "continues": real, "step": "fetch"});
    assert_eq!(send(&cluster, "POST", "runs:preview", &body)["cursors"], json!([]));
    succeeded(&cluster, &id_of(&send(&cluster, "POST", "runs", &body)));
    assert_eq!(names(&cluster, "scratch"), "b");

    succeeded(&cluster, &run_for(&cluster, 12));
    assert_eq!(names(&cluster, "out"), "ab");

    let position = || get(&cluster, "cursors/inbox")["moved_at"].take();
    let before = position();
    arrive(&cluster, "c", 1);
    for moves in [false, true] {
        let body = json!({"definition": definition, "move_cursors": moves});
        succeeded(&cluster, &id_of(&send(&cluster, "POST", "runs", &body)));
        assert_eq!(position() != before, moves);
    }
}

#[test]
fn a_new_child_and_a_renamed_step_get_the_files_that_were_delivered_before() {
    let cluster = with_share();
    let mut fetch = copy(json!({"since": "last_success"}), "");
    fetch["to"] = json!({"path": "new/"});
    let set_child = |step: &str, target: &str| {
        let store = json!({"from": {"path": "new/"}, "to": {"connection": "share", "path": target}});
        let steps = json!({step: {"copy": fetch}, "store": {"needs": step, "copy": store}});
        send(&cluster, "PUT", "workflows/child", &json!({"steps": steps}));
    };

    arrive(&cluster, "a", 1);
    set_child("fetch", "one/");
    let parent = start(&cluster, &json!({"steps": {"call": {"workflow": {"name": "child"}}}}));
    succeeded(&cluster, &parent);
    std::fs::remove_file(cluster.folder().join("one/a")).expect("a copy");
    relais(&cluster, 0, &["retry", &parent, "--from", "call"]);
    succeeded(&cluster, &parent);
    assert_eq!(names(&cluster, "one"), "a");

    arrive(&cluster, "b", 1);
    let alone = id_of(&send(&cluster, "POST", "workflows/child:run", &json!({})));
    succeeded(&cluster, &alone);
    set_child("renamed", "two/");
    relais(&cluster, 0, &["retry", &alone, "--latest", "--yes"]);
    succeeded(&cluster, &alone);
    assert_eq!(names(&cluster, "two"), "b");
}
