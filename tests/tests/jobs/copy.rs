//! Copy jobs on a cluster. The tests of the engine, with servers of all types, are in `worker/copy/tests`.

use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};
use std::fs;
use std::io::Read;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

/// Runs a command line. Returns whether it succeeded, and all of its output.
fn run(cluster: &Cluster, line: &str) -> (bool, String) {
    let output = cluster.nodes[0].relais(&line.split(' ').collect::<Vec<_>>());
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[track_caller]
fn expect(cluster: &Cluster, line: &str, succeeds: bool, text: &str) -> String {
    let (succeeded, output) = run(cluster, line);
    assert!(succeeded == succeeds && output.contains(text), "{line}: {output}");
    output
}

/// Starts a cluster with the connections `from` and `to`. The first one has files of these sizes.
fn with_files(nodes: usize, sizes: &[u64], settings: &str) -> Cluster {
    let cluster = Cluster::start(nodes, Options::labelled(nodes, 8));
    for (name, settings) in [("from", settings), ("to", "")] {
        let folder = cluster.folder().join(name);
        fs::create_dir(&folder).expect("a folder");
        expect(&cluster, &format!("connections set {name} file path={}{settings}", folder.display()), true, "is set");
    }
    for (number, size) in sizes.iter().enumerate() {
        let mut file = fs::File::create(cluster.folder().join(format!("from/{number}"))).expect("a file");
        std::io::copy(&mut fs::File::open("/dev/urandom").expect("random bytes").take(*size), &mut file)
            .expect("space");
        file.set_modified(UNIX_EPOCH + Duration::from_secs(1_000_000_000)).expect("a time");
    }
    cluster
}

fn assert_equal(one: &Path, other: &Path) {
    let compared = Command::new("diff").arg("-rq").args([one, other]).output().expect("diff is installed");
    assert!(compared.status.success(), "{compared:?}");
}

#[test]
fn connections_are_checked_and_choose_the_nodes() {
    let cluster = with_files(2, &[100; 20], " --node node=n2");
    assert!(!expect(&cluster, "connections test from", true, "n2").contains("n1"));
    expect(&cluster, "connections set gone file path=/no/such/folder --node node=n1", true, "");
    expect(&cluster, "connections test gone", false, "n1");
    expect(&cluster, "copy from: gone:", false, "only for nodes with node=n1");
    expect(&cluster, "copy form: to:", false, "there is no connection `form`");
    let web = format!("connections set web http endpoint=http://{}", cluster.nodes[0].http);
    assert!(!expect(&cluster, &format!("{web} token=hush"), false, "secret").contains("hush"));
    expect(&cluster, &format!("{web} --secret token=key"), false, "there is no secret `key`");

    expect(&cluster, "copy from: to: --dry-run", true, "20 copied");
    expect(&cluster, "copy from: to: --shards 3", true, "20 copied");
    assert_equal(&cluster.folder().join("from"), &cluster.folder().join("to"));
    expect(&cluster, "copy from: to: --check", true, "20 same");
    fs::write(cluster.folder().join("to/7"), "other").expect("a file");
    expect(&cluster, "copy from: to: --check", false, "1 different");
    let copied =
        |number: usize| cluster.until("metrics", |cluster| cluster.nodes[number].figure("relais_copied_files_total"));
    assert_eq!([copied(0), copied(1)], [0, 20]);
}

#[test]
fn another_node_continues_a_large_file() {
    let size = 96 << 20;
    let mut cluster = with_files(3, &[size], "");
    let id = expect(&cluster, "copy from: to: --bandwidth 4MiB/s --no-wait", true, "");
    let job = cluster.await_row(id.trim(), "half done", |job| {
        let progress: Value = serde_json::from_str(job["progress"].as_str().unwrap_or_default()).unwrap_or_default();
        progress["bytes"].as_u64() > Some(size / 2)
    });
    cluster.nodes.iter_mut().find(|node| job["node"] == node.name.as_str()).expect("its node").kill();
    assert!(!cluster.folder().join("to/0").exists(), "half a file is not visible");
    let ended = cluster.await_state(id.trim(), "succeeded");
    println!("killed at {}; {}", job["progress"], ended["result"]);
    assert!(ended["node"] != job["node"] && ended["result"]["bytes_resumed"].as_u64() > Some(0), "{ended}");
    assert_equal(&cluster.folder().join("from"), &cluster.folder().join("to"));
}

#[test]
fn all_nodes_share_the_bandwidth_of_a_connection() {
    let cluster = with_files(3, &[6 << 20], " bandwidth=1MiB/s");
    let spec = |path| json!({"kind": "copy", "payload": {"from": {"connection": "from"}, "to": {"connection": "to", "path": path}}});
    let began = cluster.now();
    for id in cluster.submit_all(&["a/", "b/", "c/"].map(spec)) {
        cluster.await_state(&id, "succeeded");
    }
    let took_ms = cluster.now().since(began);
    assert!(took_ms > 10_000, "18 MiB in {took_ms} ms; with a limit of its own, each copy takes 6 s");
}

#[test]
fn a_schedule_copies_what_is_new_since_its_last_success() {
    let cluster = with_files(1, &[10, 10], "");
    expect(
        &cluster,
        "copy from: to: --schedule @yearly --name yearly --since last_success --existing overwrite",
        true,
        "runs next",
    );
    let copied = || {
        let job = cluster.retry_until_accepted("POST", "/v1/schedules/yearly:trigger", &json!({}));
        cluster.await_state(job["id"].as_str().expect("an id"), "succeeded")["result"]["files"]["copied"].clone()
    };
    assert_eq!(copied(), 2);
    fs::write(cluster.folder().join("from/new"), "new").expect("a file");
    assert_eq!(copied(), 1);
}
