//! A dispatcher that comes back is a worker and stays one. (F4 tests that late orders and reports of the old dispatcher
//! are refused.) A dispatcher without a majority renews no lease.

use relais_tests::cluster::wait::stays;
use relais_tests::cluster::{Cluster, Options};
use relais_tests::network_proxy::Rule;
use relais_tests::tier;
use serde_json::json;
use std::time::Duration;

/// Checks that `who` stays the dispatcher in this epoch for all nodes.
fn stays_put(cluster: &Cluster, who: usize, epoch: u64) {
    let all: Vec<usize> = (0..cluster.nodes.len()).collect();
    // After three seconds, a role that moves by itself would have moved.
    stays("the role moved", Duration::from_secs(tier::size(1, 3)), || {
        let seen = all.iter().filter_map(|node| cluster.view(*node));
        seen.filter(|view| view.epoch != epoch || view.dispatcher != Some(who)).map(|view| format!("{view:?}")).next()
    });
}

#[test]
fn a_returning_dispatcher_is_a_worker_and_stays_one() {
    let mut cluster = Cluster::start(3, Options::default());
    let (old, epoch) = cluster.dispatcher();
    cluster.nodes[old].kill();
    let (new, after) = cluster.successor(old, epoch);
    cluster.nodes[old].start();
    cluster.await_whole();
    stays_put(&cluster, new, after);
    let role = |node: usize| {
        let nodes = cluster.nodes[new].read("/v1/nodes").expect("the node table");
        let rows = nodes["nodes"].as_array().expect("rows").clone();
        let name = cluster.nodes[node].name.as_str();
        rows.iter().find(|row| row["name"] == name).map(|row| row["role"].as_str().unwrap_or_default().to_owned())
    };
    assert_eq!(role(old).as_deref(), Some("worker"));
    assert_eq!(role(new).as_deref(), Some("dispatcher+worker"));
}

#[test]
fn a_quick_restart_raises_the_epoch_at_most_once() {
    let mut cluster = Cluster::start(3, Options::default());
    let (old, epoch) = cluster.dispatcher();
    // With an entry of the last join that only it has, it would return as the best candidate.
    cluster.until("three equal journals", |cluster| {
        let succession = cluster.nodes[old].read("/v1/cluster")?["succession"].to_string();
        (succession.matches("its journal is up to date").count() == 2).then_some(())
    });

    // It returns before its death is detected. Still, it is a new process and not the dispatcher.
    cluster.nodes[old].kill();
    cluster.nodes[old].start();
    let whole = cluster.until("a dispatcher after the restart", |cluster| {
        cluster.agreed(&[0, 1, 2]).filter(|view| view.epoch > epoch && view.online == 3)
    });
    let new = whole.dispatcher.expect("agreed means that there is one");
    println!("restarted at once: n{} follows n{}, epoch {epoch} to {}", new + 1, old + 1, whole.epoch);
    assert_ne!(new, old, "the restarted node is a worker");
    assert_eq!(whole.epoch, epoch + 1, "one restart, one election");
    stays_put(&cluster, new, whole.epoch);
}

#[test]
fn a_dispatcher_without_a_majority_renews_no_lease() {
    let cluster = Cluster::start(3, Options { proxy: true, shipped_timers: true, ..Options::labelled(3, 4) });
    let (number, _) = cluster.dispatcher();
    let (node, file) = (&cluster.nodes[number], cluster.folder().join("pid"));
    let command = ["sh", "-c", &format!("echo $$ > '{}'; exec sleep 600", file.display())];
    node.set(&json!({"reassign_after": "0s", "max_lease": "0s"}));
    // Without a concurrency key, a job that is bound to its node would need no lease.
    let (requires, concurrency) = (cluster.requires_node(number), json!({"key": "lock", "limit": 1}));
    let _ = node.submit(
        &json!({"kind": "exec", "payload": {"command": command}, "requires": requires, "concurrency": concurrency}),
    );
    let pid: u32 = cluster.until("the job's process", |_| std::fs::read_to_string(&file).ok()?.trim().parse().ok());
    let _ = node.submit(&json!({"kind": "external", "payload": {}}));
    let leases = cluster.retry_until_accepted("POST", "/v1/leases", &json!({"worker": "w", "lease": "10m"}));
    let heartbeat = format!("/v1/leases/{}:heartbeat", leases[0]["lease_id"].as_str().expect("a lease id"));
    cluster.retry_until_accepted("POST", &heartbeat, &json!({}));

    cluster.proxy.as_ref().expect("a network proxy").set_all_of_node(number, Rule::cut());
    cluster.until("a heartbeat of an external worker that is refused", |_| {
        node.ask("POST", &heartbeat, "{}").filter(|answer| answer.status == 503)
    });
    cluster.until("the job on the dispatcher's own node to be killed", |_| {
        (!std::path::Path::new(&format!("/proc/{pid}")).exists()).then_some(())
    });
}
