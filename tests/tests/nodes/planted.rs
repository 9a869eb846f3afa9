//! Planted bugs are found by checks that healthy clusters pass. Only the program built with these tests has the
//! switches for them, never a shipped one.

use relais_tests::cluster::late_messages::Late;
use relais_tests::cluster::program::has_planted_bugs;
use relais_tests::cluster::wait::look_for;
use relais_tests::cluster::{Cluster, Node, Options, TestPermit};
use relais_tests::load_generator::{LoadGenerator, Plan};
use relais_tests::network_proxy::Rule;
use serde_json::json;
use std::time::Duration;

const TRIES: usize = 6;

/// Starts a cluster without a bug.
fn healthy(options: Options) -> Cluster {
    assert!(has_planted_bugs(), "this needs a program with the feature `planted`: unset RELAIS_BIN");
    Cluster::start(3, options)
}

fn with_proxy() -> Options {
    Options { proxy: true, ..Options::default() }
}

/// Restarts all nodes with a planted bug.
fn plant(cluster: &mut Cluster, bug: &str) {
    for node in &mut cluster.nodes {
        node.env.push(("RELAIS_PLANTED".to_owned(), bug.to_owned()));
        node.kill();
    }
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.await_whole();
}

/// Checks that each store has synced at least as often as it has acknowledged, and returns the violations.
fn unsynced(cluster: &Cluster) -> Vec<String> {
    let spec = json!({"kind": "noop", "payload": {}});
    let load = LoadGenerator::start(cluster, &[Plan { clients: 2, per_second: 50.0, prefix: "sync", spec }]);
    cluster.until("acknowledged jobs", |_| (load.acknowledged() >= 20).then_some(()));
    let _ = load.finish();
    let wrong = cluster.nodes.iter().filter_map(|node| {
        let acknowledged = node.figure("relais_journal_acknowledged_total").expect("a figure");
        // This is read later, so it can only be larger.
        let synced = node.figure("relais_journal_syncs_total").expect("a figure");
        (acknowledged > synced).then(|| format!("{}: {acknowledged} appends acknowledged, {synced} synced", node.name))
    });
    wrong.collect()
}

#[test]
fn a_skipped_sync_is_found() {
    let mut cluster = healthy(Options::default());
    assert_eq!(unsynced(&cluster), Vec::<String>::new());
    plant(&mut cluster, "sync-skipped");
    let found = unsynced(&cluster);
    println!("sync-skipped is found: {found:?}");
    assert!(!found.is_empty(), "the planted bug was not found");
}

/// Returns whether an isolated dispatcher acknowledges a job.
fn acknowledged_alone(cluster: &Cluster) -> bool {
    let proxy = cluster.proxy.as_ref().expect("a network proxy");
    let spec = json!({"kind": "noop", "payload": {}}).to_string();
    // Just after a start, another candidate can depose the dispatcher, even with a message from before the cut. What a
    // deposed node answers shows nothing.
    cluster.until("an answer of an isolated dispatcher", |cluster| {
        let (dispatcher, _) = cluster.dispatcher();
        let node = &cluster.nodes[dispatcher];
        let is_deposal = |line: &&str| {
            line.contains("is no longer the dispatcher") && !line.contains("a majority of the voters was unreachable")
        };
        let deposals = || node.log().lines().filter(is_deposal).count();
        let before = deposals();
        proxy.set_all_of_node(dispatcher, Rule::cut());
        let leads = cluster.view(dispatcher).is_some_and(|view| view.dispatcher == Some(dispatcher));
        let acknowledged = leads.then(|| node.ask("POST", "/v1/jobs", &spec).expect("an answer").status == 201);
        let result = acknowledged.filter(|acknowledged| *acknowledged || deposals() == before);
        proxy.set_all_of_node(dispatcher, Rule::pass());
        result
    })
}

#[test]
fn an_acknowledgement_before_the_commit_is_found() {
    let mut cluster = healthy(with_proxy());
    assert!(!acknowledged_alone(&cluster), "a dispatcher that reached nobody acknowledged a job");
    plant(&mut cluster, "early-acknowledgement");
    assert!(acknowledged_alone(&cluster), "the planted bug was not found");
}

/// Checks that reports of an old epoch are refused, and returns the outcome of each try, until one is refused or
/// `enough` arrived late.
fn late_reports(cluster: &Cluster, enough: usize) -> Vec<Late> {
    let mut tries = Vec::new();
    while tries.len() < TRIES
        && !matches!(tries.last(), Some(Late::Refused(..)))
        && tries.iter().filter(|late| **late == Late::NotRefused).count() < enough
    {
        tries.push(cluster.late_report());
    }
    tries
}

#[test]
#[ignore = "long: two handovers must be over before a held connection times out"]
fn an_ignored_epoch_is_found() {
    let _turn = TestPermit::exclusive();
    let mut cluster = healthy(with_proxy());
    let tries = late_reports(&cluster, TRIES);
    assert!(matches!(tries.last(), Some(Late::Refused(..))), "{tries:?}");
    plant(&mut cluster, "epoch-ignored");
    let tries = late_reports(&cluster, 2);
    println!("epoch-ignored is found: late reports came to {tries:?}");
    assert!(tries.contains(&Late::NotRefused), "no report was made to arrive late: {tries:?}");
    assert!(!tries.iter().any(|late| matches!(late, Late::Refused(..))), "the planted bug was not found: {tries:?}");
}

/// Checks that no node starts an election while a majority hears the dispatcher. Returns how often a single isolated
/// voter did.
fn stands_alone(cluster: &Cluster) -> u64 {
    let (dispatcher, _) = cluster.dispatcher();
    let deaf = cluster.others(dispatcher)[0];
    let stands = || cluster.nodes[deaf].figure("relais_election_stands_total").unwrap_or(0);
    let before = stands();
    cluster.proxy.as_ref().expect("a network proxy").set((dispatcher, deaf), Rule::cut());
    let after = look_for(Duration::from_secs(4), || Some(stands()).filter(|now| *now > before));
    cluster.proxy.as_ref().expect("a network proxy").set((dispatcher, deaf), Rule::pass());
    after.map_or(0, |after| after - before)
}

#[test]
#[ignore = "long: a stall of the machine would justify an election"]
fn a_skipped_confirm_round_is_found() {
    let _turn = TestPermit::exclusive();
    let mut cluster = healthy(with_proxy());
    assert_eq!(stands_alone(&cluster), 0);
    plant(&mut cluster, "confirm-round-skipped");
    let found = stands_alone(&cluster);
    println!("confirm-round-skipped is found: a voter that alone heard nothing stood {found} times");
    assert!(found > 0, "the planted bug was not found");
}
