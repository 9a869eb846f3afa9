//! A single node on a small disk that its jobs, or something else, fill.

use relais_tests::cluster::{Cluster, Options};
use relais_tests::loop_disk::{Disk, Kind};
use serde_json::{Value, json};

const DISK_MIB: u64 = 160;
/// The free space below which the node refuses new jobs.
const FLOOR: &str = "32MiB";
/// The number of jobs. Each writes more output than is kept.
const CHATTY_JOBS: usize = 20;

/// Starts a node on a small disk.
fn start_on_disks() -> (Disk, Cluster) {
    let disk = Disk::new(Kind::Small, DISK_MIB);
    let data_dirs = vec![(0, disk.path().join("node"))];
    let env = vec![(0, "RELAIS_MIN_FREE", FLOOR.to_owned())];
    let cluster = Cluster::start(1, Options { slots: 4, env, data_dirs, ..Options::default() });
    (disk, cluster)
}

fn status(cluster: &Cluster, method: &str, target: &str, body: &Value) -> u16 {
    let text = if body.is_null() { String::new() } else { body.to_string() };
    cluster.nodes[0].ask(method, target, &text).expect("an answer").status
}

#[test]
#[ignore = "needs root"]
fn old_output_is_deleted_when_the_disk_fills_up() {
    let (disk, cluster) = start_on_disks();
    let node = &cluster.nodes[0];
    let chatty = json!({"kind": "exec", "payload": {"command": ["seq", "1", "1600000"]}});
    // In one batch, so that no submit waits for a disk that the first jobs keep busy.
    let jobs = cluster.submit_all(&(0..CHATTY_JOBS).map(|_| chatty.clone()).collect::<Vec<_>>());
    for job in &jobs {
        cluster.await_state(job, "succeeded");
    }
    let figure = |name: &str| node.figure(name).expect("a figure");
    let (kept, most) = (figure("relais_output_bytes"), figure("relais_output_max_bytes"));
    assert!(kept > 0 && kept <= most && most < DISK_MIB << 19, "{kept} of {most}");
    assert!(figure("relais_output_dropped_bytes_total") > 0 && disk.free() > 32 << 20);
    let oldest = node.relais(&["logs", &jobs[0]]);
    let said = String::from_utf8_lossy(&oldest.stderr).into_owned();
    assert!(!oldest.status.success() && said.contains("deleted the output to free disk space"), "{said}");
    let followed = node.relais(&["logs", "-f", &jobs[0]]);
    let said = String::from_utf8_lossy(&followed.stderr).into_owned();
    assert_eq!(said.matches("deleted the output to free disk space").count(), 1, "{said}");
    let newest = node.submit(&chatty);
    cluster.await_state(&newest, "succeeded");
    assert_eq!(node.relais(&["logs", &newest, "--tail", "8"]).stdout, b"1600000\n");
}

#[test]
#[ignore = "needs root"]
fn a_full_node_refuses_jobs_but_ends_and_deletes_them() {
    let (disk, mut cluster) = start_on_disks();
    let gate = cluster.gate("end");
    let ended = cluster.nodes[0].submit(&json!({"kind": "exec", "payload": {"command": ["echo", "hello"]}}));
    cluster.await_state(&ended, "succeeded");
    let running = cluster.nodes[0].submit(&json!({"kind": "exec", "payload": gate.payload("echo end")}));
    let late = json!({"kind": "noop", "payload": {}, "delay": "1h"});
    let waiting: Vec<String> = (0..2).map(|_| cluster.nodes[0].submit(&late)).collect();
    cluster.await_state(&running, "running");
    let refuses = |cluster: &Cluster, method: &str, target: &str, body: &Value| {
        cluster.until("a refusal for want of space", |cluster| {
            (status(cluster, method, target, body) == 507).then_some(())
        });
    };
    disk.fill(26 << 20);
    refuses(&cluster, "POST", "/v1/jobs", &late);
    gate.open();
    cluster.await_state(&running, "succeeded");
    assert_eq!(status(&cluster, "POST", &format!("/v1/jobs/{}:cancel", waiting[0]), &json!({})), 200);
    // A node that starts on a full disk behaves the same. Its reserve ends with its process.
    cluster.nodes[0].kill();
    disk.fill(26 << 20);
    cluster.nodes[0].start();
    cluster.retry_until_accepted("DELETE", &format!("/v1/jobs/{ended}"), &Value::Null);
    refuses(&cluster, "POST", "/v1/jobs", &late);
    cluster.retry_until_accepted("PATCH", "/v1/cluster/settings", &json!({"retention": "1s"}));
    // A new dispatcher looks for old jobs at once, this one only after a minute.
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.until("the retention", |cluster| {
        cluster.nodes[0].ask("GET", &format!("/v1/jobs/{running}"), "").filter(|answer| answer.status == 404)
    });
    // With hardly any space left, the node writes nothing.
    cluster.until("a refused setting", |cluster| {
        // After a while, the node releases its reserve.
        disk.fill(8 << 20);
        (status(cluster, "PATCH", "/v1/cluster/settings", &json!({"retention": "1h"})) == 507).then_some(())
    });
    disk.empty();
    cluster.retry_until_accepted("POST", &format!("/v1/jobs/{}:cancel", waiting[1]), &json!({}));
    cluster.retry_until_accepted("POST", "/v1/jobs", &late);
}

#[test]
#[ignore = "needs root"]
fn a_job_that_fills_the_disk_fails_and_its_node_carries_on() {
    let (disk, cluster) = start_on_disks();
    let submit =
        |payload: Value| cluster.retry_until_accepted("POST", "/v1/jobs", &json!({"kind": "exec", "payload": payload}));
    let id_of = |job: Value| job["id"].as_str().expect("an id").to_owned();
    let gate = cluster.gate("end");
    let bystander = id_of(submit(gate.payload("true")));
    cluster.await_state(&bystander, "running");

    let outside = disk.path().join("dump");
    let has_space = |cluster: &Cluster| (cluster.nodes[0].ask("GET", "/readyz", "")?.status == 200).then_some(());
    for script in
        ["cat /dev/zero > dump; sleep 1000".to_owned(), format!("cat /dev/zero > '{}'; sleep 1000", outside.display())]
    {
        cluster.until("free space", has_space);
        let dump = id_of(submit(json!({"command": ["sh", "-c", script]})));
        cluster.await_state(&dump, "failed");
        let job = cluster.retry_until_accepted("GET", &format!("/v1/jobs/{dump}"), &Value::Null);
        let error = job["error"].to_string();
        assert!(error.contains("filled up") || error.contains("was full"), "{job}");
    }

    std::fs::remove_file(outside).unwrap();
    gate.open();
    cluster.await_state(&bystander, "succeeded");
    cluster.await_state(&id_of(submit(json!({"command": ["true"]}))), "succeeded");
}
