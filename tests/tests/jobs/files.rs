//! Files that travel with jobs: every node has them, also one without a replica of the journal, and after a failover.
//! They are stored once, and deleted with the last job that needs them.

use relais_tests::cluster::http::Answer;
use relais_tests::cluster::{Cluster, Node, Options};
use relais_tests::tier;
use serde_json::{Value, json};
use std::time::Duration;

/// Returns the number of lines of the large file. It has several pieces in each run.
fn large_lines() -> usize {
    tier::size(600 << 10, 10 << 20) / 7
}

/// Enough nodes that one has no replica of the journal.
const NODES: usize = 6;

/// A script in a subfolder, which checks a large file.
fn large_job(cluster: &Cluster, node: usize) -> Value {
    let script = "#!/bin/sh\nwc -c < data/large.txt\ntail -c 4 data/large.txt\nls -l \"$0\" | cut -c 1-10\n";
    json!({"kind": "exec", "payload": {"command": ["./bin/check.sh"]}, "requires": cluster.requires_node(node),
        "files": [{"path": "bin/check.sh", "content": script, "mode": "0750"},
            {"path": "data/large.txt", "content": "a line\n".repeat(large_lines()) + "end"}]})
}

fn assert_runs(cluster: &Cluster, reader: usize, id: &str) {
    let job = cluster.await_state(id, "succeeded");
    assert_eq!(job["attempts"].as_array().map(Vec::len), Some(1), "{}", job["attempts"]);
    assert_eq!((&job["payload"], &job["files"][0]["mode"]), (&json!({"command": ["./bin/check.sh"]}), &json!("0750")));
    let size = large_lines() * 7 + 3;
    assert_eq!((&job["files"][1]["path"], &job["files"][1]["size"]), (&json!("data/large.txt"), &json!(size)));
    let output = cluster.nodes[reader].ask("GET", &format!("/v1/jobs/{id}/logs?stream=stdout"), "").expect("output");
    assert_eq!(output.text(), format!("{size}\n\nend-rwxr-x---\n"));
}

#[test]
fn every_node_has_the_files_of_a_job() {
    let cluster = Cluster::with_settings(NODES, Options::labelled(NODES, 4), &json!({"voters": 3}));
    // Three nodes vote, two others follow the journal.
    let has_none = |node: &Node| {
        let ready = node.read("/readyz?verbose")?;
        let journal = ready["parts"].as_array()?.iter().find(|part| part["name"] == "journal")?;
        Some(journal["detail"].as_str()?.contains("not stored on this node"))
    };
    let spare = cluster.until("one node without a journal", |cluster| {
        let told: Option<Vec<bool>> = cluster.nodes.iter().map(has_none).collect();
        told.filter(|told| told.iter().filter(|has_none| **has_none).count() == 1)?
            .iter()
            .position(|has_none| *has_none)
    });
    for node in tier::size(vec![0, spare], (0..NODES).collect()) {
        // This node has to forward the submit.
        let id = cluster.nodes[spare].submit(&large_job(&cluster, node));
        assert_runs(&cluster, spare, &id);
    }
}

#[test]
#[ignore = "long: failover.rs has this feature in its one failover"]
fn files_survive_the_dispatcher() {
    let mut cluster = Cluster::start(3, Options::labelled(3, 2));
    let (old, epoch) = cluster.dispatcher();
    let other = cluster.others(old)[0];
    let mut spec = large_job(&cluster, other);
    spec["delay"] = json!("3s");
    let id = cluster.nodes[old].submit(&spec);
    cluster.nodes[old].kill();
    let (next, _) = cluster.successor(old, epoch);
    assert_ne!(next, old);
    assert_runs(&cluster, other, &id);
}

/// Sends a request until the node knows its outcome. Returns the answer, and whether an earlier try may have worked: a node
/// answers with 503 when it can't store a request within three seconds.
fn send_until_decided(cluster: &Cluster, method: &str, target: &str, body: &str) -> (Answer, bool) {
    let mut tries = 0;
    let answer = cluster.until(&format!("{method} {target}"), |cluster| {
        tries += 1;
        cluster.nodes[0].ask(method, target, body).filter(|answer| answer.status != 503)
    });
    (answer, tries > 1)
}

#[test]
fn jobs_share_a_file_until_the_last_one_is_deleted() {
    let mut cluster = Cluster::start(1, Options::default());
    let spec = json!({"kind": "exec", "payload": {"command": ["sh", "run.sh"]},
        "files": [{"path": "run.sh", "content": "grep -c x data"}, {"path": "data", "content": "x\n".repeat(9_000)}]});
    // A second job from a repeated request would keep the files, so each job has a key.
    let with_key = |spec: &Value, key: usize| {
        let mut spec = spec.clone();
        spec["idempotency_key"] = json!(key.to_string());
        spec
    };
    let id_of = |job: &Value| job["id"].as_str().unwrap_or_else(|| panic!("no id: {job}")).to_owned();
    let batch = tier::size(10, 100);
    let mut ids = Vec::new();
    for keys in [0..batch, batch..2 * batch - 1] {
        let specs = keys.map(|key| with_key(&spec, key)).collect();
        let answer = cluster.retry_until_accepted("POST", "/v1/jobs:batch", &specs);
        ids.extend(answer["results"].as_array().expect("results").iter().map(id_of));
    }
    ids.push(id_of(&cluster.retry_until_accepted("POST", "/v1/jobs", &with_key(&spec, ids.len()))));
    // While the files are stored, their hashes are enough.
    let shown = cluster.row(&ids[0])["files"].clone();
    let again = json!({"kind": "exec", "payload": {"command": ["sh", "run.sh"]}, "files": shown});
    ids.push(id_of(&cluster.retry_until_accepted("POST", "/v1/jobs", &with_key(&again, ids.len()))));
    for id in &ids {
        cluster.await_state(id, "succeeded");
        let (answer, is_repeated) = send_until_decided(&cluster, "DELETE", &format!("/v1/jobs/{id}"), "");
        assert!(answer.status == 204 || (is_repeated && answer.status == 404), "{}", answer.text());
    }
    let (refused, _) = send_until_decided(&cluster, "POST", "/v1/jobs", &again.to_string());
    assert_eq!(
        (refused.status, &refused.json()["errors"][0]["pointer"]),
        (409, &json!("/files")),
        "{}",
        refused.text()
    );

    cluster.nodes[0].stop(Duration::from_secs(60));
    let journal = cluster.nodes[0].journal();
    let data_dir = journal.parent().expect("a data directory").display().to_string();
    let export = cluster.nodes[0].relais(&["journal", "export", "--data-dir", &data_dir]);
    assert!(export.status.success(), "{}", String::from_utf8_lossy(&export.stderr));
    let pieces = String::from_utf8_lossy(&export.stdout).matches("\"FilePiece\"").count();
    assert!(pieces <= 2, "the jobs need two files, but {pieces} were written to the journal");
}
