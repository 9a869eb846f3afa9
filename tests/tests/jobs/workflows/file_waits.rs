//! Steps that wait for a file.

use super::{await_step, ended, get, send, start, states, write};
use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};

fn with_share() -> Cluster {
    let cluster = Cluster::start(1, Options { slots: 1, ..Options::default() });
    send(&cluster, "PUT", "connections/share", &json!({"type": "file", "path": cluster.folder()}));
    cluster
}

fn wait(path: &str, timeout: &str) -> Value {
    json!({"wait": {"file": {"connection": "share", "path": path}, "every": "1s", "timeout": timeout}})
}

#[test]
fn a_wait_leaves_its_slot_to_others_and_says_what_was_missing() {
    let cluster = with_share();
    let steps = json!({
        "comes": wait("flag", "1h"),
        "never": wait("out/${{ run.workflow }}.ok", "2s"),
        "writes": {"needs": {"never": "failed"}, "command": ["touch", cluster.folder().join("flag")]},
    });

    let run = ended(&cluster, &start(&cluster, &json!({"steps": steps})));
    assert_eq!(states(&run), "failed: comes succeeded, never failed, writes succeeded");
    assert!(run["error"].to_string().contains("timed out waiting for share:out/w.ok after 2s"), "{run}");
}

#[test]
fn a_wait_names_its_files() {
    let cluster = with_share();
    let id = start(&cluster, &json!({"steps": {"a": wait("in/*/*.csv", "1h")}}));
    await_step(&cluster, &id, "a", "waiting");

    for name in ["new/us/b.csv", "new/eu/a.csv", "new/eu/c.tmp", "new/d.csv"] {
        write(&cluster, name, "1");
    }
    std::fs::rename(cluster.folder().join("new"), cluster.folder().join("in")).expect("a folder");
    let run = ended(&cluster, &id);
    let job = get(&cluster, &format!("jobs/{}", run["steps"]["a"]["job"].as_str().expect("a job")));
    assert_eq!(job["result"], json!({"path": "in/eu/a.csv", "files": ["in/eu/a.csv", "in/us/b.csv"]}), "{run}");
}
