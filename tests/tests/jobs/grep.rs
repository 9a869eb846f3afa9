//! `relais grep` on real nodes.

use crate::jobs::workflows::{get, one_node, relais, send};
use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};

pub(crate) fn shell(script: &str) -> Value {
    json!({"kind": "exec", "payload": {"command": ["sh", "-c", script]}})
}

/// Runs a script on one node, and returns its job.
pub(crate) fn run_on(cluster: &Cluster, node: usize, script: &str) -> String {
    let mut spec = shell(script);
    spec["requires"] = cluster.requires_node(node);
    let job = cluster.submit_all(&[spec]).remove(0);
    cluster.await_state(&job, "succeeded");
    job
}

pub(crate) fn await_copy(cluster: &Cluster, job: &str) {
    let path = format!("output/copies/{job}.1");
    cluster.until("a copy", |cluster| cluster.nodes.iter().position(|node| node.data_dir.join(&path).exists()));
}

#[test]
fn pages_have_each_line_of_all_attempts_once() {
    let cluster = one_node();
    let job = cluster.nodes[0].submit(&shell("echo hit a; echo miss; echo hit b; echo hit c >&2; exit 1"));
    cluster.await_state(&job, "failed");
    relais(&cluster, 0, &["retry", &job]);
    cluster.await_row(&job, "a second failure", |row| row["attempt"] == 2 && row["state"] == "failed");
    let _ = cluster.nodes[0].submit(&shell(&format!("echo hit running; {}", cluster.gate("end").wait())));
    cluster.until("output of the running job", |cluster| {
        cluster.nodes[0].relais(&["grep", "-q", "running"]).status.success().then_some(())
    });

    for limit in [1, 2, 100] {
        let mut lines = Vec::new();
        let mut cursor = Some(String::new());
        while let Some(more) = cursor {
            let page = get(&cluster, &format!("logs:search?pattern=hit&limit={limit}{more}"));
            lines.extend(page["matches"].as_array().unwrap().iter().map(|found| found["text"].clone()));
            cursor = page["next_cursor"].as_str().map(|next| format!("&cursor={next}"));
        }
        assert_eq!(lines, ["hit running", "hit a", "hit b", "hit c", "hit a", "hit b", "hit c"]);
    }

    assert_eq!(
        relais(&cluster, 0, &["grep", "-i", "T B$"]),
        format!("{job}::1:stdout:3:hit b\n{job}::2:stdout:3:hit b\n")
    );
    assert_eq!(relais(&cluster, 0, &["grep", "-l", "hit", "--state", "failed"]).trim(), job);
    assert!(relais(&cluster, 0, &["grep", "-m", "2", "hit"]).contains("stopped searching at the limit"));
    assert_eq!(relais(&cluster, 1, &["grep", "-F", "h.t"]), "");
    assert!(relais(&cluster, 2, &["grep", "hit("]).contains("unclosed group"));
}

#[test]
fn a_search_keeps_to_its_run_its_workflow_and_its_token() {
    let cluster = one_node();
    let runs = ["a", "b", "a"].map(|name| {
        let step = json!({"run": format!("echo from {name}"), "queue": name});
        send(&cluster, "PUT", &format!("workflows/{name}"), &json!({"steps": {"say": step}}));
        let run = send(&cluster, "POST", &format!("workflows/{name}:run"), &json!({}));
        let id = run["id"].as_str().unwrap().to_owned();
        cluster.await_state(&id, "succeeded");
        id
    });
    assert_eq!(relais(&cluster, 0, &["grep", "from", "--workflow", "a"]).lines().count(), 2);
    assert_eq!(relais(&cluster, 0, &["grep", "from", "--run", &runs[0]]).lines().count(), 1);

    let as_holder = |token: &Value, method: &str, path: &str, body: &str| {
        let bearer = format!("Bearer {}", token["token"].as_str().unwrap());
        let headers = [("Authorization", bearer.as_str())];
        cluster.nodes[0].client().send(method, path, &headers, body.as_bytes()).unwrap()
    };
    let admin = send(&cluster, "POST", "tokens", &json!({"role": "admin"}));
    let limited = as_holder(&admin, "POST", "/v1/tokens", r#"{"role":"read","queues":["b"]}"#).json();
    let seen = as_holder(&limited, "GET", "/v1/logs:search?pattern=from", "").text();
    assert!(seen.contains("from b") && !seen.contains("from a"), "{seen}");
    assert_eq!(as_holder(&limited, "GET", &format!("/v1/logs:search?pattern=from&run={}", runs[0]), "").status, 404);
}

#[test]
fn without_its_node_output_is_searched_in_a_copy_or_named() {
    let mut cluster = Cluster::start(3, Options::labelled(3, 4));
    let copied = run_on(&cluster, 2, "echo copied; seq 3000");
    await_copy(&cluster, &copied);
    cluster.nodes[2].set(&json!({"output_copies": 1}));
    let alone = run_on(&cluster, 2, "echo alone; seq 3000");
    run_on(&cluster, 2, "echo short");
    assert_eq!(relais(&cluster, 0, &["grep", "copied|alone|short"]).lines().count(), 3);

    cluster.nodes[2].kill();
    let _ = cluster.dispatcher_of(&[0, 1]);
    let said = relais(&cluster, 2, &["grep", "copied|alone|short"]);
    assert!(said.contains("stdout:1:copied") && said.contains("stdout:1:short"), "{said}");

    let said = relais(&cluster, 2, &["grep", "alone"]);
    assert!(said.contains(&format!("job {alone} (attempt 1): its output is on node `n3`")), "{said}");
    relais(&cluster, 0, &["grep", "-q", "copied"]);
}

#[test]
fn output_that_the_disk_has_lost_is_not_taken_for_no_match() {
    let cluster = one_node();
    let job = cluster.nodes[0].submit(&shell("seq 50000"));
    cluster.await_state(&job, "succeeded");
    relais(&cluster, 1, &["grep", "absent"]);

    let segment = cluster.nodes[0].data_dir.join(format!("output/{job}/1.out.0"));
    std::fs::File::options().write(true).open(&segment).unwrap().set_len(150_000).unwrap();
    assert!(relais(&cluster, 2, &["grep", "40000"]).contains("the end of the output was lost"));

    std::fs::remove_file(segment).unwrap();
    assert!(relais(&cluster, 2, &["grep", "40000"]).contains("only the last 4 KiB of output were searched"));
}
