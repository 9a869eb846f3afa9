//! Jobs share units, and no unit is used twice.

use crate::jobs::workflows::{get, relais, send};
use relais_tests::cluster::{Cluster, Options};
use relais_tests::tier;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

/// Holds a lock for its unit while it works. The kernel releases the lock when the processes have ended.
const USE_UNIT: &str =
    r#"exec 9> "$0/$1.lock"; flock --nonblock 9 || echo "$1" >> "$0/twice"; echo "$1" >> "$0/used"; sleep 0.02"#;

fn job(cluster: &Cluster, resource: &str, unit: &str) -> Value {
    let script = format!("set -- {unit}; {USE_UNIT}");
    json!({"kind": "exec", "payload": {"command": ["sh", "-c", script, cluster.folder()]},
        "requires": {"resources": {resource: 1}}, "retry": {"max_lost": 20}})
}

fn lines(cluster: &Cluster, file: &str) -> Vec<String> {
    std::fs::read_to_string(cluster.folder().join(file)).unwrap_or_default().lines().map(str::to_owned).collect()
}

fn assert_each_used_alone(cluster: &Cluster, units: &[&str]) {
    assert_eq!(lines(cluster, "twice"), [""; 0]);
    assert_eq!(Vec::from_iter(BTreeSet::from_iter(lines(cluster, "used"))), units);
}

#[test]
fn jobs_share_four_units_on_two_nodes_through_failovers() {
    let env = (0..2).map(|number| (number, "RELAIS_RESOURCES", "gpu=0,1".to_owned())).collect();
    let mut cluster = Cluster::start(3, Options { env, ..Options::default() });
    let (failovers, each) = tier::size((2, 80), (5, 200));
    let spec = job(&cluster, "gpu", "$RELAIS_NODE-$RELAIS_RESOURCE_GPU-$CUDA_VISIBLE_DEVICES");
    for round in 0..failovers {
        cluster.fail_over_after(|cluster| {
            drop(cluster.submit_all(&vec![spec.clone(); each]));
            cluster.until("jobs at work", |cluster| (lines(cluster, "used").len() > round * each + 10).then_some(()));
        });
    }
    cluster.await_succeeded(failovers * each, Duration::from_secs(180));
    assert_each_used_alone(&cluster, &["n1-0-0", "n1-1-1", "n2-0-0", "n2-1-1"]);
}

#[test]
fn a_job_waits_for_a_pool_that_all_nodes_share() {
    let cluster = Cluster::start(3, Options::default());
    let ids = cluster.submit_all(&vec![job(&cluster, "licence", "$RELAIS_RESOURCE_LICENCE"); 40]);
    let said = relais(&cluster, 0, &["explain", &ids[0]]);
    assert!(said.contains("licence") && said.contains("no online node"), "{said}");
    relais(&cluster, 0, &["cluster", "set", "resources=licence=2"]);
    cluster.await_succeeded(ids.len(), Duration::from_secs(60));
    assert_each_used_alone(&cluster, &["0", "1"]);
    let steps = json!({"a": {"run": "test $RELAIS_RESOURCE_LICENCE = 0,1", "requires": {"resources": {"licence": 2}}}});
    send(&cluster, "PUT", "workflows/w", &json!({"steps": steps}));
    relais(&cluster, 0, &["run", "w", "--wait"]);
    assert_eq!(get(&cluster, &format!("jobs/{}", ids[0]))["requires"]["resources"], json!({"licence": 1}));
}
