//! Webhooks: each end is delivered and signed, also if the dispatcher dies before the receiver answers. A receiver that
//! never answers delays no other.

use crate::jobs::webhook_receiver::{Receiver, SECRET, told};
use relais_protocol::time::UnixMs;
use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};
use std::collections::BTreeSet;

fn notice(cluster: &Cluster, node: usize, job: &str) -> Option<Value> {
    Some(cluster.nodes[node].read(&format!("/v1/jobs/{job}"))?["notify"]["webhook"].clone())
}

#[test]
fn webhooks_are_delivered_after_a_failover() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::start(3, Options::default());
    cluster.await_whole();
    // A receiver that never answers comes first, with more webhooks than are sent to one host at a time.
    let never = Receiver::start();
    for _ in 0..20 {
        let _ = cluster.nodes[0].submit(&never.job("/never", &json!({})));
    }
    let good = cluster.nodes[0].submit(&receiver.job("/now", &json!({})));
    let failed = cluster.nodes[1].submit(&receiver.job("/now", &json!({"fail_times": 1})));
    let gone = cluster.nodes[1].submit(&receiver.job("/gone", &json!({})));
    let later: BTreeSet<String> =
        (0..20).map(|number| cluster.nodes[number % 3].submit(&receiver.job("/later", &json!({})))).collect();
    cluster.until("what is taken in at once", |_| {
        let jobs: BTreeSet<String> = receiver.of("/now").iter().map(told).collect();
        (jobs == BTreeSet::from([good.clone(), failed.clone()])).then_some(())
    });
    cluster.until("what comes of it to be known to all nodes", |cluster| {
        (0..3)
            .all(|node| notice(cluster, node, &good).is_some_and(|notice| notice["state"] == "delivered"))
            .then_some(())
    });
    cluster.until("a 410 to be final", |cluster| {
        let notice = notice(cluster, 2, &gone)?;
        (notice["state"] == "given_up" && notice["error"].as_str()?.contains("410")).then_some(())
    });
    assert_eq!(receiver.of("/gone").len(), 1);

    cluster.until("each of the others to be refused once", |_| (receiver.of("/later").len() >= 20).then_some(()));
    let (hit, epoch) = cluster.dispatcher();
    cluster.nodes[hit].kill();
    let _ = cluster.successor(hit, epoch);
    receiver.open();
    let alive = (hit + 1) % 3;
    cluster.until("all of them to be delivered", |cluster| {
        let is_told = |job: &String| notice(cluster, alive, job).is_some_and(|notice| notice["state"] == "delivered");
        later.iter().all(is_told).then_some(())
    });
    assert_eq!(receiver.of("/later").iter().map(told).collect::<BTreeSet<_>>(), later);
    let shown = cluster.nodes[alive].ask("GET", &format!("/v1/jobs/{good}"), "").expect("an answer").text();
    assert!(!shown.contains(SECRET), "{shown}");
}

#[test]
fn a_pending_webhook_shows_its_tries_at_every_node() {
    let receiver = Receiver::start();
    let cluster = Cluster::start(3, Options::default());
    let busy = cluster.nodes[0].submit(&receiver.job("/busy", &json!({})));
    for node in 0..3 {
        let webhook = cluster.until("the first try to be shown", |cluster| {
            notice(cluster, node, &busy).filter(|webhook| webhook["tries"] == 1)
        });
        assert_eq!(webhook["state"], "pending", "{webhook}");
        assert!(webhook["error"].as_str().is_some_and(|error| error.contains("429")), "{webhook}");
        let time = |name: &str| UnixMs::parse_rfc3339(webhook[name].as_str().unwrap_or_default()).expect("a time");
        let pause = time("next_try_at").since(time("since"));
        assert!(pause > 3_500_000, "the receiver wants an hour: {webhook}");
    }
    assert_eq!(receiver.of("/busy").len(), 1);
}
