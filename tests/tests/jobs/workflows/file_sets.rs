//! Folders that travel as sets.

use super::{one_node, relais, write};
use relais_tests::cluster::Cluster;
use relais_tests::tier;

/// The first step changes two files of the shared folder, and keeps one of them.
const WORKFLOW: &str = r#"workflow: w
defaults: {files: [src, "!*.log"]}
steps:
  a: {run: "echo spoilt > src/0/0; echo kept > src/0/1", keep: [src/0/1]}
  b: {needs: [a], files: [more], run: "echo got $(find src more -type f | wc -l) $(head -qn1 src/0/0 src/0/1)"}
"#;

/// Returns the folder of a project whose last step gets `count` files and ten more.
fn project(cluster: &Cluster, count: usize, padding: usize) -> String {
    for number in 0..count {
        write(cluster, &format!("p/src/{}/{number}", number / 100), format!("model-{number}\n{}", "x".repeat(padding)));
    }
    for number in 0..10 {
        write(cluster, &format!("p/more/{number}"), "");
    }
    write(cluster, "p/src/debug.log", "excluded");
    write(cluster, "p/w.yaml", WORKFLOW).replace("/w.yaml", "")
}

#[track_caller]
fn assert_says(cluster: &Cluster, code: i32, arguments: &[&str], expected: &str) {
    let said = relais(cluster, code, arguments);
    assert!(said.contains(expected), "{said}");
}

#[test]
fn a_large_folder_is_applied_compared_tried_exported_and_submitted() {
    let cluster = one_node();
    let count: usize = tier::size(1_100, 10_000);
    let project = project(&cluster, count, tier::size(0, 10_500));
    relais(&cluster, 0, &["apply", &project]);
    assert_says(&cluster, 0, &["run", "w", "--follow"], &format!("got {} model-0 kept", count + 10));

    write(&cluster, "p/src/0/0", "edited\n");
    assert_says(&cluster, 1, &["diff", &project], "1 - model-0");
    assert_says(&cluster, 0, &["run", &format!("{project}/w.yaml"), "--follow"], "edited kept");
    assert_says(&cluster, 0, &["apply", &project], "src/0/0: changed");

    let exported = cluster.folder().join("exported").display().to_string();
    relais(&cluster, 0, &["export", &exported]);
    relais(&cluster, 0, &["diff", &exported]);

    let folder = format!("{project}/src");
    assert_says(
        &cluster,
        0,
        &["submit", "--follow", "--file", &folder, "--", "head", "-n1", "src/10/1099"],
        "model-1099",
    );
}

#[test]
fn a_worker_only_node_fetches_a_set() {
    let mut cluster = one_node();
    let mut worker = cluster.plan(1);
    worker.set_worker_only();
    worker.start();
    cluster.nodes.push(worker);
    let path = format!("/v1/nodes/{}", cluster.nodes[1].name);
    cluster.until("the worker", |cluster| cluster.nodes[0].read(&path).filter(|node| node["status"] == "online"));

    let project = project(&cluster, 300, 0);
    let on_worker = format!("defaults: {{requires: {}, ", cluster.requires_node(1));
    write(&cluster, "p/w.yaml", WORKFLOW.replace("defaults: {", &on_worker));
    relais(&cluster, 0, &["apply", &project]);
    assert_says(&cluster, 0, &["run", "w", "--follow"], "got 310 model-0 kept");
}
