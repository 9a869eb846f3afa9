//! Slow nodes are not dead: commits continue over a slow network and with a slow disk, and no dispatcher is deposed.

use relais_tests::cluster::wait::until;
use relais_tests::cluster::{Cluster, Options, TestPermit};
use relais_tests::load_generator::{LoadGenerator, LoadReport, Plan};
use relais_tests::network_proxy::Rule;
use serde_json::json;
use std::time::Duration;

/// Half of the round-trip time.
const ONE_WAY: Duration = Duration::from_millis(150);
const JOBS: usize = 30;

/// Submits jobs for a while. There must be no election, and all jobs must succeed. With `handed_over`, a slow
/// dispatcher may hand over its role.
fn commits_go_on(cluster: &Cluster, what: &str, handed_over: bool) {
    let before = cluster.dispatcher();
    let spec = json!({"kind": "noop", "payload": {}});
    let load = LoadGenerator::start(cluster, &[Plan { clients: 4, per_second: 10.0, prefix: "slow", spec }]);
    until("commits", Duration::from_secs(60), || (load.acknowledged() >= JOBS).then_some(()));
    let sent = load.finish();
    cluster.await_all_ended(before.0, Duration::from_secs(60));
    let mut waits: Vec<Duration> =
        sent.iter().filter_map(|sent| sent.acked.as_ref().map(|(at, ..)| *at - sent.at)).collect();
    waits.sort();
    let verdict = LoadReport::of(&sent, &cluster.nodes[before.0].jobs(), &[]);
    println!("{what}: commit p50 {:?}, worst {:?}; {verdict}", waits[waits.len() / 2], waits[waits.len() - 1]);
    verdict.assert_flawless();
    let after = cluster.dispatcher();
    let record = cluster.nodes[after.0].read("/v1/cluster/failovers").unwrap_or_default();
    let records = record["failovers"].as_array().cloned().unwrap_or_default();
    let since: Vec<_> = records.iter().filter(|record| record["epoch"].as_u64() > Some(before.1)).collect();
    let in_good_order = handed_over && !since.is_empty() && since.iter().all(|record| record["cause"] == "handover");
    assert!(after == before || in_good_order, "{what}: there was another election: {since:?}");
}

#[test]
#[ignore = "long: with the timers of production, a busy machine causes elections"]
fn a_round_trip_of_300_ms_causes_no_election() {
    let _turn = TestPermit::exclusive();
    let cluster = Cluster::start(3, Options { proxy: true, ..Options::default() });
    cluster.proxy.as_ref().expect("a network proxy").set_all(Rule::delay(ONE_WAY));
    commits_go_on(&cluster, "300 ms round trip", false);
}

#[test]
#[ignore = "long: with the timers of production, a busy machine causes elections"]
fn a_sync_of_200_ms_on_one_voter_causes_no_election() {
    let _turn = TestPermit::exclusive();
    let env = vec![(2, "RELAIS_TEST_SYNC_DELAY_MS", "200".to_owned())];
    let cluster = Cluster::start(3, Options { env, ..Options::default() });
    commits_go_on(&cluster, "200 ms sync on a voter", false);
}

#[test]
#[ignore = "long: with the timers of production, a busy machine causes elections"]
fn a_sync_of_200_ms_on_the_dispatcher_causes_no_election() {
    let _turn = TestPermit::exclusive();
    let env = vec![(0, "RELAIS_TEST_SYNC_DELAY_MS", "200".to_owned())];
    let cluster = Cluster::start(3, Options { env, ..Options::default() });
    commits_go_on(&cluster, "200 ms sync on the dispatcher", true);
}

#[test]
fn a_submit_that_waits_too_long_for_a_disk_is_told_so() {
    let mut cluster = Cluster::start(3, Options::default());
    let (dispatcher, _) = cluster.dispatcher();
    let followers = cluster.others(dispatcher);
    let slow = &mut cluster.nodes[followers[0]];
    slow.kill();
    slow.env.push(("RELAIS_TEST_SYNC_DELAY_MS".to_owned(), "4000".to_owned()));
    slow.start();
    cluster.await_whole();
    cluster.nodes[followers[1]].kill();
    let cause = format!(
        "the dispatcher n{} did not store the request in time; either the network or a voter's disk",
        dispatcher + 1
    );
    until("an answer that names the cause", Duration::from_secs(60), || {
        let answer = cluster.nodes[dispatcher].ask("POST", "/v1/jobs", r#"{"kind": "noop", "payload": {}}"#)?;
        (answer.status == 503 && answer.text().contains(&cause)).then_some(())
    });
}

#[test]
#[ignore = "long: the elections back off for many seconds"]
fn voters_that_need_half_a_second_for_each_sync_elect_a_dispatcher() {
    let mut cluster = Cluster::start(3, Options::default());
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    for node in &mut cluster.nodes {
        node.env.push(("RELAIS_TEST_SYNC_DELAY_MS".to_owned(), "500".to_owned()));
        node.start();
    }
    until("a dispatcher", Duration::from_secs(180), || cluster.agreed(&[0, 1, 2]));
}
