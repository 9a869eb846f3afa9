//! New files start runs.

use super::{get, one_node, relais, send, write};
use crate::jobs::webhook_receiver::Receiver;
use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};

/// Lets the workflow `w` copy each CSV file of the folder `in` to `out`.
fn watch(cluster: &Cluster, quiet: &str, alert: &Value) {
    send(cluster, "PUT", "connections/share", &json!({"type": "file", "path": cluster.folder()}));
    let files = json!({"connection": "share", "path": "in/", "include": ["*.csv"], "every": "1s", "quiet": quiet});
    let copy = json!({"from": {"connection": "share", "path": "${{ params.file }}"}, "to": {"connection": "share", "path": "out/"}});
    let definition =
        json!({"params": {"file": {}}, "on": {"files": files}, "alert": alert, "steps": {"a": {"copy": copy}}});
    send(cluster, "PUT", "workflows/w", &definition);
}

/// Returns the files of all runs, sorted, once so many have succeeded.
fn files_of_runs(cluster: &Cluster, count: usize) -> Vec<String> {
    cluster.until(&format!("{count} runs"), |cluster| {
        let runs = get(cluster, "runs?limit=100")["runs"].as_array()?.clone();
        let mut files: Vec<String> =
            runs.iter().filter_map(|run| Some(run["params"]["file"].as_str()?.to_owned())).collect();
        files.sort();
        (runs.iter().filter(|run| run["state"] == "succeeded").count() >= count).then_some(files)
    })
}

fn scans(cluster: &Cluster) -> Vec<Value> {
    let jobs = get(cluster, "jobs?limit=100")["jobs"].as_array().expect("jobs").clone();
    jobs.into_iter().filter(|job| job["name"] == "w.files").collect()
}

#[test]
fn each_version_of_a_file_starts_one_run_also_through_a_failover() {
    let mut cluster = Cluster::start(3, Options::default());
    for name in ["in/a.csv", "in/deep/b $(x).csv", "in/c.tmp", "other/d.csv"] {
        write(&cluster, name, "1");
    }
    watch(&cluster, "100ms", &Value::Null);
    assert_eq!(files_of_runs(&cluster, 2), ["in/a.csv", "in/deep/b $(x).csv"]);
    cluster.fail_over();
    std::fs::rename(write(&cluster, "in/a.tmp", "22"), cluster.folder().join("in/a.csv")).expect("a file");
    assert_eq!(files_of_runs(&cluster, 3), ["in/a.csv", "in/a.csv", "in/deep/b $(x).csv"]);
    assert_eq!(std::fs::read(cluster.folder().join("out/a.csv")).expect("a copy"), b"22");
    // The key of a run would hide a file that the scans find again and again.
    let is_empty = |scan: &Value| {
        get(&cluster, &format!("jobs/{}", scan["id"].as_str().expect("an id")))["result"]["files"] == json!([])
    };
    cluster.until("a scan that finds nothing", |cluster| scans(cluster).first().is_some_and(is_empty).then_some(()));
    assert_eq!((files_of_runs(&cluster, 3).len(), scans(&cluster).len()), (3, 2));
}

#[test]
fn another_name_for_the_connection_repeats_no_file() {
    let cluster = one_node();
    write(&cluster, "deep/in/below/left-out", "1");
    let mut expected = Vec::new();

    for (round, connection) in ["old", "new", "old"].into_iter().enumerate() {
        send(&cluster, "PUT", &format!("connections/{connection}"), &json!({"type": "file", "path": cluster.folder()}));
        let files =
            json!({"connection": connection, "path": "deep/in", "recursive": false, "every": "1s", "quiet": "100ms"});
        let definition = json!({"params": {"file": {}}, "on": {"files": files}, "steps": {"a": {"run": "true"}}});
        send(&cluster, "PUT", "workflows/w", &definition);

        // The oldest file comes first, so a repeated one would have its run before this one.
        expected.push(format!("deep/in/{round}"));
        std::fs::rename(write(&cluster, "whole", "1"), cluster.folder().join(&expected[round])).expect("a file");
        assert_eq!(files_of_runs(&cluster, expected.len()), expected);
    }
}

#[test]
fn a_file_that_its_run_puts_away_starts_no_other() {
    let cluster = one_node();
    send(&cluster, "PUT", "connections/share", &json!({"type": "file", "path": cluster.folder()}));
    write(&cluster, "in/a", "1");
    let end = |path: &str| json!({"connection": "share", "path": path});
    let copy = json!({"mode": "move", "from": end("${{ params.file }}"), "to": end("in/old/${{ run.date }}/")});
    let files = json!({"connection": "share", "path": "in", "every": "1s", "quiet": "100ms"});
    let definition = json!({"params": {"file": {}}, "on": {"files": files}, "steps": {"a": {"copy": copy}}});
    assert_eq!(send(&cluster, "PUT", "workflows/w", &definition)["warnings"], Value::Null);

    assert_eq!(files_of_runs(&cluster, 1), ["in/a"]);
    write(&cluster, "in/older/b", "1");
    assert_eq!(files_of_runs(&cluster, 2), ["in/a", "in/older/b"]);
}

#[test]
fn a_file_that_still_grows_waits() {
    let cluster = one_node();
    let (growing, mut content) = (write(&cluster, "in/growing.csv", "1"), "1".to_owned());
    write(&cluster, "in/whole.csv", "1");
    watch(&cluster, "4s", &Value::Null);
    cluster.until("the end of a scan", |cluster| {
        content.push('1');
        std::fs::write(&growing, &content).expect("a file");
        scans(cluster).iter().find(|scan| scan["state"] == "succeeded").map(drop)
    });
    assert_eq!(files_of_runs(&cluster, 1)[..], ["in/whole.csv"]);
    assert_eq!(files_of_runs(&cluster, 2), ["in/growing.csv", "in/whole.csv"]);
}

#[test]
fn a_folder_that_is_missing_is_reported_until_it_is_back() {
    let (cluster, receiver) = (one_node(), Receiver::start());
    send(&cluster, "PUT", "channels/ops", &json!({"type": "webhook", "url": receiver.url("/hook")}));
    watch(&cluster, "100ms", &json!({"to": ["ops"]}));
    let told = |at: usize| cluster.until("an alert", |_| Some(receiver.of("/hook").get(at)?.body.clone()));
    assert!(told(0).contains("the file scan for workflow w failed") && told(0).contains("share:in/"), "{}", told(0));
    let shown = relais(&cluster, 0, &["workflows", "show", "w"]);
    assert!(shown.contains("failing") && shown.contains(" failed: share:in/"), "{shown}");
    write(&cluster, "in/a.csv", "1");
    assert_eq!(files_of_runs(&cluster, 1), ["in/a.csv"]);
    assert!(told(0).contains(r#""name":"w.files""#), "{}", told(0));
    assert!(told(1).contains("the file scan for workflow w recovered"), "{}", told(1));
    assert_eq!(get(&cluster, "workflows/w")["status"], "ok");
}
