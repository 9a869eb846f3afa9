//! What a worker-only node and its join token can and can't do through the ordinary commands.

use super::worker_only::{add, plan_worker};
use super::worker_rights::{require_tokens, status_at_worker, with_worker};
use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn a_request_through_a_worker_has_the_rights_of_its_token() {
    let mut cluster = with_worker();
    let (job, admin) = (json!({"kind": "noop", "payload": {}}), json!({"role": "admin"}));
    assert_eq!(status_at_worker(&cluster, "POST", "/v1/jobs", &job), 201);
    assert_eq!(status_at_worker(&cluster, "POST", "/v1/tokens", &admin), 401, "not even the first token");

    require_tokens(&mut cluster);
    let rescue = |number: usize| {
        let node = &cluster.nodes[number];
        node.relais(&["token", "create", "--role", "admin", "--data-dir", node.data_dir.to_str().expect("a path")])
    };
    assert!(rescue(0).status.success());
    assert!(String::from_utf8_lossy(&rescue(1).stderr).contains("run this command on a voter"));

    assert_eq!(status_at_worker(&cluster, "POST", "/v1/tokens", &admin), 201);
    assert_eq!(status_at_worker(&cluster, "POST", "/v1/jobs:batch?atomic=true", &json!([job])), 200);
    assert_eq!(status_at_worker(&cluster, "DELETE", "/v1/nodes/n1?dry_run=true", &Value::Null), 409, "the last voter");

    let reader = cluster.retry_until_accepted("POST", "/v1/tokens", &json!({"role": "read", "name": "viewer"}));
    cluster.nodes[1].token = reader["token"].as_str().map(str::to_owned);
    assert_eq!(status_at_worker(&cluster, "GET", "/v1/jobs", &Value::Null), 200);
    assert_eq!(status_at_worker(&cluster, "POST", "/v1/jobs", &job), 403);
    let audit = cluster.nodes[0].read("/v1/audit").expect("the audit trail");
    assert_eq!([&audit["entries"][0]["token"], &audit["entries"][0]["result"]], ["viewer", "refused"], "{audit}");
}

/// Everything that an attempt stores goes through the voter's checks.
#[test]
fn a_limited_worker_scans_copies_keeps_files_and_leaves() {
    let mut cluster = Cluster::start(1, Options::default());
    let token =
        cluster.nodes[0].relais(&["token", "create", "--worker-only", "--reserved", "--queue", "etl", "-o", "json"]);
    let token: Value = serde_json::from_slice(&token.stdout).expect("a token");
    let mut worker = cluster.plan(1);
    worker.join = token["join"].as_str().zip(token["token"].as_str()).map(|(at, token)| (at.into(), token.into()));
    worker.set_worker_only();
    add(&mut cluster, worker);
    let row = cluster.nodes[0].read("/v1/nodes/n2").expect("the node");
    assert_eq!([&row["reserved"], &row["queues"]], [&json!(true), &json!(["etl"])]);
    assert_eq!(status_at_worker(&cluster, "GET", "/v1/jobs", &Value::Null), 401);

    let share = cluster.folder().join("share");
    std::fs::create_dir_all(share.join("in")).expect("a directory");
    let path = format!("path={}", share.display());
    assert!(
        cluster.nodes[0].relais(&["connections", "set", "plant", "file", &path, "--node", "node=n2"]).status.success()
    );
    let workflow = json!({
        "on": {"files": {"connection": "plant", "path": "in/", "every": "1s", "quiet": "1s"}},
        "params": {"file": {}},
        "defaults": {"queue": "etl"},
        "steps": {
            "fetch": {"copy": {
                "from": {"connection": "plant", "path": "in/", "modified": {"since": "last_success"}},
                "to": {"path": "new/"},
                "cursor": {"name": "arrivals", "commit": "run"},
            }},
            "list": {
                "needs": ["fetch"],
                "requires": {"labels": {"node": "n2"}},
                "run": "ls new > listed; echo 1 > $RELAIS_CHECKPOINT_FILE",
                "keep": ["listed"],
            },
        },
    });
    cluster.retry_until_accepted("PUT", "/v1/workflows/intake", &workflow);

    for (before, name) in ["a.csv", "b.csv"].into_iter().enumerate() {
        std::fs::write(share.join("in").join(name), "id\n").expect("a file");
        let run = cluster.until("a run for the file", |cluster| {
            let runs = cluster.nodes[0].read("/v1/runs")?["runs"].as_array()?.clone();
            (runs.len() == before + 1 && runs[0]["state"] != "running").then(|| runs[0].clone())
        });
        assert_eq!(run["state"], "succeeded", "{run}");
        let step = format!("{}/list", run["id"].as_str().expect("an id"));
        assert_eq!(cluster.nodes[0].relais(&["files", &step, "listed"]).stdout, format!("{name}\n").as_bytes());
    }

    let office = format!("path={}", cluster.folder().display());
    assert!(
        cluster.nodes[0].relais(&["connections", "set", "store", "file", &office, "--queue", "ops"]).status.success()
    );
    cluster.retry_until_accepted("PATCH", "/v1/cluster/settings", &json!({"keep_in": "store"}));
    let large =
        json!({"run": "truncate -s 17M big", "keep": ["big"], "queue": "etl", "requires": cluster.requires_node(1)});
    cluster.retry_until_accepted("PUT", "/v1/workflows/large", &json!({"steps": {"make": large}}));
    let run = cluster.nodes[0].relais(&["run", "large", "--follow"]);
    assert!(format!("{run:?}").contains("can't use the cluster's artifact store"), "{run:?}");

    let waiting = cluster.nodes[0].relais(&["submit", "--require", "node=n2", "--", "true"]);
    assert!(String::from_utf8_lossy(&waiting.stderr).contains("limits it to other queues"), "{waiting:?}");
    assert!(
        cluster.nodes[0]
            .relais(&["connections", "set", "office", "file", &office, "--node", "node=n1"])
            .status
            .success()
    );
    let copy = cluster.nodes[0].relais(&["copy", "plant:in/", "office:out/"]);
    assert!(String::from_utf8_lossy(&copy.stderr).contains("doesn't allow work from the queue `default`"), "{copy:?}");

    let service =
        ["services", "set", "gauge", "--queue", "etl", "--require", "node=n2", "--healthy-for", "1s", "--wait"];
    assert!(cluster.nodes[0].relais(&[&service[..], &["--", "sleep", "600"]].concat()).status.success());
    assert!(cluster.nodes[0].relais(&["services", "delete", "gauge"]).status.success());

    let left = cluster.nodes[1].relais(&["leave", "--yes"]);
    assert!(left.status.success(), "{}", String::from_utf8_lossy(&left.stderr));
    assert!(cluster.nodes[0].read("/v1/audit").expect("the audit trail").to_string().contains("removeNode"));
}

#[test]
fn a_token_for_workers_does_not_replace_a_stopped_voter() {
    let mut cluster = Cluster::start(3, Options::default());
    let mut usurper = plan_worker(&cluster);
    usurper.join = usurper.join.take().map(|(_, token)| (cluster.nodes[0].quic.to_string(), token));
    usurper.name.clone_from(&cluster.nodes[2].name);
    cluster.nodes[2].stop(LIMIT);

    usurper.start();
    assert!(!usurper.reap(LIMIT).success());
    assert!(usurper.log().contains("this join token can't replace"), "{}", usurper.log());

    cluster.nodes[2].start();
    cluster.await_whole();
}
