//! `relais logs --timestamps`, from other nodes, from copies, and beside the last release.

use crate::jobs::grep::{await_copy, run_on};
use crate::jobs::workflows::{one_node, relais, send};
use relais_tests::cluster::program::released;
use relais_tests::cluster::{Cluster, Options};
use serde_json::json;
use std::time::Duration;

const SLOW_LINES: &str = "echo one; sleep 0.5; printf tw; sleep 0.1; echo o";

#[test]
fn lines_have_the_same_times_however_they_are_read() {
    let mut cluster = Cluster::start(3, Options::labelled(3, 4));
    let before = cluster.now().rfc3339();
    // The spaces make the output too long for the job's row, so that it is read from its node and then from a copy.
    let job = run_on(&cluster, 2, &format!("printf %5000s; {SLOW_LINES}"));
    await_copy(&cluster, &job);

    let stamped = relais(&cluster, 0, &["logs", "-t", &job]);
    let [first, "one", second, "two"] = stamped.split_whitespace().collect::<Vec<_>>()[..] else { panic!("{stamped}") };
    assert!([before.as_str(), first, second, &cluster.now().rfc3339()].is_sorted(), "{stamped}");
    assert_eq!(relais(&cluster, 0, &["logs", "-tf", &job]), stamped);
    assert_eq!(relais(&cluster, 0, &["logs", "-tn1", &job]), format!("{second} two\n"));

    cluster.nodes[2].kill();
    let _ = cluster.dispatcher_of(&[0, 1]);
    for node in &cluster.nodes[..2] {
        assert_eq!(node.ask("GET", &format!("/v1/jobs/{job}/logs?timestamps=true"), "").unwrap().text(), stamped);
    }
}

#[test]
fn a_followed_run_and_the_last_array_show_each_line_once() {
    let cluster = one_node();
    let definition = json!({"workflow": "slow", "steps": {"say": {"run": SLOW_LINES}}});
    let run = send(&cluster, "POST", "runs", &json!({"definition": definition}));
    let said = relais(&cluster, 0, &["logs", "-tf", run["id"].as_str().unwrap()]);
    assert_eq!(["Z one\n", "Z two\n"].map(|line| said.matches(line).count()), [1, 1], "{said}");

    relais(&cluster, 0, &["submit", "--wait", "--array", "3", "--", "echo", "item"]);
    assert_eq!(relais(&cluster, 0, &["logs", "-t", "last"]).matches("Z item\n").count(), 3);
}

#[test]
#[ignore = "needs the released programs"]
fn output_that_0_6_0_has_stored_has_no_times() {
    let options = Options { programs: vec![(0, released("0.6.0"))], ..Options::labelled(1, 4) };
    let mut cluster = Cluster::start(1, options);
    let old = run_on(&cluster, 0, "echo early; seq 3000");

    assert!(cluster.nodes[0].stop(Duration::from_secs(60)).success());
    cluster.nodes[0].program = None;
    cluster.nodes[0].start();
    cluster.await_whole();
    assert!(relais(&cluster, 0, &["logs", "-t", &old]).starts_with(&format!("{:25}early\n", "-")));
}

#[test]
#[ignore = "needs the released programs"]
fn the_last_release_and_this_version_read_the_output_of_each_other() {
    let mut cluster = Cluster::in_upgrade(Options::labelled(3, 4));
    cluster.nodes[0].set(&json!({"output_copies": 3}));
    let new = run_on(&cluster, 0, SLOW_LINES);

    // Only the third node runs the last release, and it shall have the only copy.
    let copies = [1, 2].map(|node| cluster.nodes[node].data_dir.join(format!("output/copies/{new}.1")));
    cluster.until("both copies", |_| copies.iter().all(|copy| copy.exists()).then_some(()));
    cluster.nodes[2].set(&json!({"output_copies": 1}));
    std::fs::remove_file(&copies[0]).unwrap();

    let old = run_on(&cluster, 2, "echo early; seq 3000");
    assert!(relais(&cluster, 0, &["logs", "-t", &old]).contains("Z early\n"));
    assert!(relais(&cluster, 0, &["grep", "earl[y]"]).contains("early"));

    cluster.nodes[0].kill();
    let path = format!("/v1/jobs/{new}/logs?offset=1");
    let copy =
        cluster.until("the copy", |cluster| cluster.nodes[1].ask("GET", &path, "").filter(|read| read.status == 200));
    assert_eq!(copy.text(), "ne\ntwo\n");
}
