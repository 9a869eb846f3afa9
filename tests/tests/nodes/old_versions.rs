//! Nodes of the released versions stay out of a cluster that has moved on, and jobs of those versions keep their meaning.

use relais_tests::cluster::program::{LAST_RELEASE, released};
use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(60);

#[test]
#[ignore = "needs the released programs"]
fn an_old_node_is_refused_at_a_join() {
    let cluster = Cluster::start(1, Options::default());
    for (number, version) in [(1, "0.1.0"), (2, "0.5.0"), (3, "0.6.0"), (4, "0.7.0"), (5, "0.8.0"), (6, LAST_RELEASE)] {
        let mut old = cluster.plan(number);
        old.program = Some(released(version));
        old.start();
        assert!(!old.reap(LIMIT).success());
        assert!(old.log().contains(&format!("runs relais {version}, which can't read")), "{}", old.log());
    }
    assert_eq!(cluster.nodes[0].read("/v1/nodes").unwrap()["nodes"].as_array().unwrap().len(), 1);
}

#[test]
#[ignore = "needs the released programs"]
fn an_old_version_is_refused_at_a_restart() {
    let mut cluster = Cluster::start(3, Options::default());
    let number = cluster.others(cluster.dispatcher().0)[0];
    let node = &mut cluster.nodes[number];
    assert!(node.stop(LIMIT).success());
    node.program = Some(released(LAST_RELEASE));
    node.start();
    assert!(!node.reap(LIMIT).success());
    assert!(node.log().contains("go back to the newer version"), "{}", node.log());

    // A node that was off while the upgrade was finished has no such mark in its data directory.
    let file = node.data_dir.join("node.json");
    let mut state: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    state["format"] = json!(5);
    std::fs::write(&file, state.to_string()).unwrap();
    std::fs::remove_dir_all(node.journal().join("current")).unwrap();
    node.start();
    cluster.until("the reason in the old node's log", |cluster| {
        cluster.nodes[number].log().contains(&format!("runs relais {LAST_RELEASE}, which can't read")).then_some(())
    });
}

#[test]
#[ignore = "needs the released programs"]
fn a_waiting_job_keeps_the_meaning_that_it_was_accepted_with() {
    let payload = json!({"env": {"PASSWORD": {"secret": "db"}}});
    let opened = json!({"env": {"PASSWORD": "the value"}});
    for version in ["0.1.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", LAST_RELEASE] {
        let expected = if version == "0.1.0" { &payload } else { &opened };
        let mut cluster = Cluster::start(1, Options { programs: vec![(0, released(version))], ..Options::default() });
        let set =
            |cluster: &Cluster| cluster.retry_until_accepted("PUT", "/v1/secrets/db", &json!({"value": "the value"}));
        if version != "0.1.0" {
            set(&cluster);
        }
        let spec = json!({"kind": "external", "payload": payload});
        drop(cluster.submit_all(std::slice::from_ref(&spec)));
        cluster.nodes[0].stop(LIMIT);
        cluster.nodes[0].program = None;
        cluster.nodes[0].start();
        cluster.await_whole();
        cluster.until("the end of the upgrade", |cluster| {
            cluster.nodes[0].relais(&["cluster", "upgrade", "--finish"]).status.success().then_some(())
        });
        set(&cluster);
        let lease = || cluster.retry_until_accepted("POST", "/v1/leases", &json!({"wait": "25s", "lease": "5m"}));
        assert_eq!(&lease()[0]["job"]["payload"], expected, "a job of {version}");
        drop(cluster.submit_all(&[json!({"kind": "external", "payload": {}, "secrets": {"PASSWORD": "db"}})]));
        assert_eq!(lease()[0]["job"]["secrets"], opened["env"], "a new job after {version}");
    }
}
