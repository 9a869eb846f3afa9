//! Rights that need the files and keys of real nodes: the data directory in place of an admin token, and sealed values
//! in the clone of a job.

use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};

#[test]
fn only_the_owner_of_the_data_directory_replaces_an_expired_admin_token() {
    let cluster = Cluster::start(1, Options::default());
    let node = &cluster.nodes[0];
    cluster.retry_until_accepted("POST", "/v1/tokens", &json!({"role": "admin", "name": "old", "ttl": "1ms"}));
    let list =
        cluster.until("the end of the token", |_| Some(node.relais(&["token", "ls"])).filter(|ls| ls.status.success()));
    assert!(String::from_utf8_lossy(&list.stdout).contains("old"), "{list:?}");
    assert_eq!(node.ask("POST", "/v1/tokens", r#"{"role": "admin"}"#).expect("an answer").status, 401);

    let made = node.relais(&["token", "create", "--role", "admin", "-o", "quiet"]);
    assert!(made.status.success(), "{made:?}");
    let bearer = format!("Bearer {}", String::from_utf8_lossy(&made.stdout).trim());
    assert_eq!(
        node.client().send("GET", "/v1/audit", &[("Authorization", &bearer)], b"").expect("an answer").status,
        200
    );
}

#[test]
fn a_clone_keeps_sealed_values_also_at_a_node_without_keys() {
    let cluster = Cluster::start(2, Options::default());
    cluster.retry_until_accepted("PATCH", "/v1/cluster/settings", &json!({"voters": 1}));
    cluster.until("one voter and a standby", |cluster| {
        let nodes = cluster.nodes[1].read("/v1/nodes")?;
        (nodes["nodes"].as_array()?.iter().filter(|row| row["voter"] == true).count() == 1).then_some(())
    });
    let job = json!({"kind": "exec", "delay": "1h",
        "files": [{"path": "x.sh", "content": "test \"$A $B\" = 'old new'"}],
        "payload": {"command": ["sh", "x.sh"], "env": {"A": "old", "B": "old"}}});
    let job = cluster.retry_until_accepted("POST", "/v1/jobs", &job);
    let target = format!("/v1/jobs/{}:clone", job["id"].as_str().expect("an id"));
    for node in &cluster.nodes {
        let changes = json!({"payload": {"env": {"A": "(left out)", "B": "new"}}});
        let copy: Value = cluster.until("the clone", |_| {
            node.ask("POST", &target, &changes.to_string())
                .filter(|answer| answer.status != 503)
                .map(|answer| answer.json())
        });
        cluster.await_state(copy["id"].as_str().unwrap_or_else(|| panic!("{copy}")), "succeeded");
    }
}
