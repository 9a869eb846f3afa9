//! Copy jobs on a cluster. The tests of the engine, with servers of all types, are in `worker/copy/tests`.

use nix::sys::signal::Signal;
use relais_tests::cluster::{Cluster, Options};
use relais_tests::tier;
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

fn await_bytes(cluster: &Cluster, id: &str, bytes: u64) -> Value {
    cluster.await_row(id.trim(), "partly done", |job| {
        let progress: Value = serde_json::from_str(job["progress"].as_str().unwrap_or_default()).unwrap_or_default();
        progress["bytes"].as_u64() > Some(bytes)
    })
}

/// Lets only one node see a connection.
fn show_to(cluster: &Cluster, name: &str, node: &str) {
    let path = cluster.folder().join(name);
    expect(cluster, &format!("connections set {name} file path={} --node node={node}", path.display()), true, "");
}

#[test]
fn connections_are_checked_and_choose_the_nodes() {
    let cluster = with_files(2, &[100; 20], " --node node=n2");
    assert!(!expect(&cluster, "connections test from", true, "n2").contains("n1"));
    expect(&cluster, "connections set gone file path=/no/such/folder --node node=n1", true, "");
    expect(&cluster, "connections test gone", false, "n1");
    expect(&cluster, "copy gone: from: --retries 0", false, "/no/such/folder");
    expect(&cluster, "connections set gone file path=/srv --node node=n9", true, "");
    expect(&cluster, "copy from: gone:", false, "restricted to nodes with node=n9");
    let (_, findings) = run(&cluster, &format!("doctor -o json --data-dir {}", cluster.nodes[0].data_dir.display()));
    assert!(findings.contains("from is on the same disk as the journal"), "{findings}");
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
#[ignore = "long: a kill in the middle of 96 MiB"]
fn another_node_continues_a_large_file() {
    let size = 96 << 20;
    let mut cluster = with_files(3, &[size], "");
    let id = expect(&cluster, "copy from: to: --bandwidth 4MiB/s --no-wait", true, "");
    let job = await_bytes(&cluster, &id, size / 2);
    cluster.nodes.iter_mut().find(|node| job["node"] == node.name.as_str()).expect("its node").kill();
    assert!(!cluster.folder().join("to/0").exists(), "half a file is not visible");
    let ended = cluster.await_state(id.trim(), "succeeded");
    println!("killed at {}; {}", job["progress"], ended["result"]);
    assert!(ended["node"] != job["node"] && ended["result"]["bytes_resumed"].as_u64() > Some(0), "{ended}");
    assert_equal(&cluster.folder().join("from"), &cluster.folder().join("to"));
}

#[test]
fn all_nodes_share_the_bandwidth_of_a_connection() {
    let mib = tier::size(4, 6);
    let cluster = with_files(3, &[mib << 20], " bandwidth=1MiB/s");
    let spec = |path| json!({"kind": "copy", "payload": {"from": {"connection": "from"}, "to": {"connection": "to", "path": path}}});
    let began = cluster.now();
    for id in cluster.submit_all(&["a/", "b/", "c/"].map(spec)) {
        cluster.await_state(&id, "succeeded");
    }
    let took_ms = cluster.now().since(began);
    assert!(took_ms > mib * 1_667, "3 × {mib} MiB in {took_ms} ms; with a limit of its own, each copy takes {mib} s");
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

#[test]
fn an_edit_of_a_schedule_keeps_its_mark_or_says_that_it_does_not() {
    let cluster = with_files(1, &[10, 10], "");
    let set = |to: &str, files: u32| {
        let from = json!({"connection": "from", "modified": {"since": "last_success"}});
        let payload = json!({"from": from, "to": {"connection": "to", "path": to}, "existing": "overwrite", "limits": {"files": files}});
        let body = json!({"cron": "@yearly", "job": {"kind": "copy", "payload": payload}});
        cluster.retry_until_accepted("PUT", "/v1/schedules/yearly", &body)["warnings"].to_string()
    };
    let copied = || {
        let job = cluster.retry_until_accepted("POST", "/v1/schedules/yearly:trigger", &json!({}));
        let id = job["id"].as_str().expect("an id");
        let copied = cluster.await_state(id, "succeeded")["result"]["files"]["copied"].clone();
        // As after retention, only the mark is left.
        let deleted = cluster.nodes[0].ask("DELETE", &format!("/v1/jobs/{id}"), "").expect("an answer");
        assert!(deleted.status < 300, "{}", deleted.text());
        copied
    };
    assert_eq!((set("a/", 1), copied()), ("null".to_owned(), json!(2)));
    assert_eq!((set("a/", 2), copied()), ("null".to_owned(), json!(0)));
    assert!(set("b/", 2).contains("relais cursors reset"));
    let stopped = cluster.retry_until_accepted("POST", "/v1/schedules/yearly:trigger", &json!({}));
    let stopped = cluster.await_state(stopped["id"].as_str().expect("an id"), "failed");
    assert!(stopped["error"].to_string().contains("would never get the earlier data"), "{stopped}");
    cluster.retry_until_accepted("POST", "/v1/cursors/yearly~copy:reset", &json!({}));
    assert_eq!(copied(), 2);
}

#[test]
fn two_nodes_that_see_one_end_each_copy_together() {
    let cluster = with_one_end_each(tier::size(20, 600));
    copy_between_the_ends(&cluster, tier::size(20, 600));
}

/// Without root, only labels keep each node from the other's folder.
#[test]
#[ignore = "needs root"]
fn two_nodes_copy_together_though_each_cannot_open_the_other_end() {
    let may_mount = Command::new("unshare").args(["-m", "true"]).status().is_ok_and(|status| status.success());
    assert!(may_mount, "`unshare -m` fails: run this test as root, with util-linux installed");
    // More files than a page of a listing holds.
    let mut cluster = with_one_end_each(600);
    for (number, hidden) in [(1, "to"), (2, "from")] {
        let script = format!("mount -t tmpfs none {} && exec \"$@\"", cluster.folder().join(hidden).display());
        cluster.nodes[number].kill();
        cluster.nodes[number].under = ["unshare", "-m", "sh", "-c", &script, "sh"].map(str::to_owned).into();
        cluster.nodes[number].start();
        cluster.await_whole();
    }
    copy_between_the_ends(&cluster, 600);
}

/// Starts a cluster in which `n2` sees the source and `n3` the target. The source has a file of several parts, an empty
/// one, and some small ones.
fn with_one_end_each(small_files: usize) -> Cluster {
    let sizes = [vec![tier::size(9, 20) << 20, 0], vec![100; small_files]].concat();
    let cluster = with_files(3, &sizes, " --node node=n2");
    show_to(&cluster, "to", "n3");
    cluster
}

fn copy_between_the_ends(cluster: &Cluster, small_files: usize) {
    let (from, to) = (cluster.folder().join("from"), cluster.folder().join("to"));
    // The job runs at the target, and then at the source.
    for (folder, node) in [("a", ""), ("b", " --require node=n2")] {
        let copy =
            |flags: &str, text: &str| expect(cluster, &format!("copy from: to:{folder}/{node}{flags}"), true, text);
        copy("", &format!("{} copied", small_files + 2));
        fs::write(to.join(folder).join("extra"), "").expect("a file");
        copy(" --sync", "1 deleted");
        assert_equal(&from, &to.join(folder));
    }
    expect(cluster, "copy from:none to: --retries 0", false, "check that the path is correct");
    expect(cluster, "copy from:7 to:a/7 --move --retries 0", true, "1 deleted");
    assert!(!from.join("7").exists() && to.join("a/7").exists());
}

#[test]
#[ignore = "long: a kill in the middle of 96 MiB"]
fn a_copy_between_two_nodes_continues_when_each_returns() {
    let mut cluster = with_files(3, &[96 << 20], " --node node=n2");
    show_to(&cluster, "to", "n3");
    let id = expect(&cluster, "copy from: to: --bandwidth 4MiB/s --retries 0 --no-wait", true, "");
    await_bytes(&cluster, &id, 24 << 20);
    cluster.nodes[1].kill();
    cluster
        .await_row(id.trim(), "waiting", |job| job["progress"].to_string().contains("access to the connection `from`"));
    cluster.nodes[1].start();
    await_bytes(&cluster, &id, 48 << 20);
    cluster.nodes[2].signal(Signal::SIGTERM);
    cluster.until("a stop that waits", |cluster| cluster.nodes[2].log().contains("stopping").then_some(()));
    cluster.nodes[2].stop(Duration::from_secs(60));
    cluster.nodes[2].start();
    let ended = cluster.await_state(id.trim(), "succeeded");
    assert!(
        ended["attempts"][1]["outcome"] == "lost" && ended["result"]["bytes_resumed"].as_u64() > Some(0),
        "{ended}"
    );
    assert_equal(&cluster.folder().join("from"), &cluster.folder().join("to"));
}

#[test]
fn copies_spare_the_voter_unless_it_must_relay() {
    let mut cluster = with_files(3, &[1 << 20], "");
    cluster.retry_until_accepted("PATCH", "/v1/cluster/settings", &json!({"voters": 1}));
    cluster.until("one voter", |cluster| (cluster.known_voters(0) == 1).then_some(()));
    let voter = cluster.dispatcher().0;
    cluster.until("a copy on another node", |cluster| {
        let job = cluster.await_state(expect(cluster, "copy from: to:a/ --no-wait", true, "").trim(), "succeeded");
        (job["node"] != cluster.nodes[voter].name.as_str()).then_some(())
    });
    // As behind a firewall: these nodes dial the voter, but nothing answers at the address that they advertise.
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").expect("a port");
    for connection in ["from", "to"] {
        let mut worker = cluster.plan(cluster.nodes.len());
        worker.advertise = silent.local_addr().expect("an address");
        worker.set_worker_only();
        worker.start();
        let row = format!("/v1/nodes/{}", worker.name);
        cluster.until("its start", |cluster| cluster.nodes[voter].read(&row).filter(|row| row["status"] == "online"));
        show_to(&cluster, connection, &worker.name);
        cluster.nodes.push(worker);
    }
    cluster.until("a relayed copy", |cluster| {
        expect(cluster, "copy from: to:b/ --existing overwrite", true, "1 copied");
        cluster.nodes[voter].log().contains("relaying a copy").then_some(())
    });
    assert_equal(&cluster.folder().join("from"), &cluster.folder().join("to/b"));
}

#[test]
#[ignore = "needs sqlite3"]
fn a_schedule_exports_new_rows_to_a_far_folder_and_outlives_its_jobs() {
    let cluster = with_files(2, &[], "");
    let database = cluster.folder().join("from/db");
    let sql = |statement| Command::new("sqlite3").arg(&database).arg(statement).output().map(|output| output.stdout);
    sql("CREATE TABLE t (id integer); CREATE TABLE u (id integer); INSERT INTO t VALUES (1), (2)")
        .expect("install sqlite3: `apt-get install sqlite3`");
    expect(&cluster, &format!("connections set db sqlite path={} --node node=n1", database.display()), true, "");
    let lacks_sqlite = run(&cluster, "connections test db -o json").1.contains("--features");
    assert!(!lacks_sqlite, "the program lacks the feature `sqlite`: build it with `cargo test --workspace`");
    show_to(&cluster, "to", "n2");
    expect(&cluster, "copy db: to:t/ --table t --format csv --since-column id --schedule @yearly --name t", true, "");
    for rows in [2, 1, 1] {
        let job = cluster.retry_until_accepted("POST", "/v1/schedules/t:trigger", &json!({}));
        let id = job["id"].as_str().expect("an id");
        assert_eq!(cluster.await_state(id, "succeeded")["result"]["rows"], rows);
        assert!(
            cluster.nodes[0].ask("DELETE", &format!("/v1/jobs/{id}"), "").is_some_and(|answer| answer.status < 300)
        );
        sql("INSERT INTO t SELECT max(id) + 1 FROM t").expect("sqlite3 runs");
    }
    fs::write(cluster.folder().join("to/t/more.csv"), "id\nfive\n").expect("a file");
    expect(&cluster, "copy to:t/ db: --into u --format csv --bad-rows rejected/", true, "4 copied, 1 bad");
    assert_eq!(sql("SELECT id FROM u ORDER BY id").expect("sqlite3 runs"), b"1\n2\n3\n4\n");
    assert_eq!(fs::read_dir(cluster.folder().join("to/rejected")).expect("a folder").count(), 1);
}
