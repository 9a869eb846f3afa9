//! Patterns in `keep`, and files that are too large for the ledger.

use super::{await_step, ended, one_node, relais, send, start, write};
use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

fn large_step() -> Value {
    json!({"run": "head -c 17000000 /dev/zero > big; chmod 700 big", "keep": ["big"]})
}

fn set_store(cluster: &Cluster, queues: &[&str]) {
    write(cluster, "store/other", "1");
    send(
        cluster,
        "PUT",
        "connections/store",
        &json!({"type": "file", "path": cluster.folder().join("store"), "queues": queues}),
    );
}

fn folder_of(cluster: &Cluster, run: &str) -> PathBuf {
    cluster.folder().join("store/relais-kept").join(run)
}

#[track_caller]
fn assert_fails(cluster: &Cluster, id: &str, words: &str) {
    let run = ended(cluster, id);
    assert!(run["state"] == "failed" && run.to_string().contains(words), "{run}");
}

#[test]
fn patterns_keep_and_remove_only_what_they_match() {
    let cluster = one_node();
    let steps = json!({
        "a": {"run": "mkdir -p d/e; touch a.csv b.csv c.txt d/x.csv d/e/y.log '[1]' 1", "keep": ["*.csv", "**/*.log", "[1]"]},
        "b": {"needs": "a", "run": "rm a.csv", "keep": ["*.csv"]},
        "c": {"needs": "b", "run": r#"echo "\"$(find . -type f | LC_ALL=C sort | xargs)\"" > "$RELAIS_RESULT_FILE""#},
        "d": {"needs": "c", "run": "true", "keep": ["*.pdf"]},
    });
    let id = start(&cluster, &json!({"steps": steps}));
    assert_fails(&cluster, &id, "no file matches");
    assert_eq!(ended(&cluster, &id)["steps"]["c"]["result"], "./[1] ./b.csv ./d/e/y.log");
}

#[test]
fn large_files_need_the_clusters_store_or_one_that_their_queue_may_use() {
    let cluster = one_node();
    // The test would never end if the node read this file before rejecting it.
    let huge = json!({"steps": {"a": {"run": "truncate -s 4T big", "keep": ["big"]}}});
    assert_fails(&cluster, &start(&cluster, &huge), "this node has room for");

    set_store(&cluster, &["science"]);
    cluster.nodes[0].set(&json!({"keep_in": "store"}));
    let definition = json!({"steps": {"a": large_step(), "b": {"needs": "a", "run": "test -s big"}}});
    let run = ended(&cluster, &start(&cluster, &definition));
    assert_eq!(run["state"], "succeeded", "{run}");

    let named = json!({"keep_in": "store:other", "steps": {"a": large_step()}});
    let refused = cluster.nodes[0].ask("PUT", "/v1/workflows/w", &named.to_string()).expect("an answer");
    assert!(refused.status >= 400 && refused.text().contains("aren't allowed to use"), "{}", refused.text());
}

#[test]
fn a_large_file_is_verified_and_the_next_dispatcher_deletes_it_with_its_run() {
    let mut cluster = Cluster::start(3, Options::default());
    set_store(&cluster, &[]);
    let gate = cluster.gate("damaged");
    let steps = json!({
        "a": large_step(),
        "b": {"needs": "a", "run": "test -x big; test $(wc -c < big) = 17000000"},
        "hold": {"run": gate.wait()},
        "c": {"needs": ["b", "hold"], "run": "true"},
    });
    let id = start(&cluster, &json!({"keep_in": "store", "steps": steps}));
    await_step(&cluster, &id, "b", "succeeded");

    let stored = std::fs::read_dir(folder_of(&cluster, &id)).expect("a folder").flatten().next().expect("a file");
    std::fs::File::options().write(true).open(stored.path()).expect("a file").write_all_at(b"x", 9).expect("a write");
    gate.open();
    assert_fails(&cluster, &id, "modified in the artifact store");

    cluster.fail_over_after(|cluster| {
        relais(cluster, 0, &["delete", &id]);
    });
    cluster.until("the deletion", |cluster| (!folder_of(cluster, &id).exists()).then_some(()));
    assert!(cluster.folder().join("store/other").exists());
}
