//! F18: a node with a certificate of another authority or another node, or an expired one.

use super::{Fault, Run, Scenario, Variant};
use crate::cluster::{Node, Options};
use relais_protocol::ids::NodeId;
use relais_protocol::time::UnixMs;
use relais_transport::identity::{ClusterCa, Identity, NodeKey};
use std::path::Path;
use std::time::Duration;

/// How long the refused node tries to connect, outside a long run and in one. It tries many times.
const CONNECT_TIME_QUICK: Duration = Duration::from_secs(1);
const CONNECT_TIME: Duration = Duration::from_secs(5);
const DAY_MS: u64 = 86_400_000;

/// Wrong certificates.
pub(crate) const F18: Fault = Fault {
    id: "F18",
    title: "certificate of a wrong CA, expired, of another node",
    variants: &[
        Variant::new("wrong CA", wrong_ca),
        Variant::new("expired", expired),
        Variant::new("another node", another_node),
    ],
};

/// Returns an identity like `own`, signed by `ca` for `node`, that is valid from `now` for this number of days.
fn issue_certificate(own: &Identity, ca: ClusterCa, node: NodeId, now: UnixMs, days: u32) -> Identity {
    let key = NodeKey::generate().expect("a key");
    let certificate = ca.admit_own(own.cluster, node, &key, now, days).expect("a certificate");
    // With the key of the CA, the node would renew the certificate.
    let ca = ClusterCa::from_pem(&ca.certificate_pem(), None).expect("a CA");
    Identity::new(ca, certificate, key).expect("they belong together")
}

/// Returns the cluster's CA with its key.
fn ca(of: &Identity) -> ClusterCa {
    let key = of.ca.key_pem().expect("a voter holds the CA's key");
    ClusterCa::from_pem(&of.ca.certificate_pem(), Some(&key)).expect("a CA")
}

fn wrong_ca(run: &mut Run) {
    refused(run, "wrong_ca", |own, now| {
        issue_certificate(own, ClusterCa::create(own.cluster, now).expect("a CA"), own.node, now, 30)
    });
}

fn expired(run: &mut Run) {
    refused(run, "expired", |own, now| issue_certificate(own, ca(own), own.node, UnixMs(now.0 - 40 * DAY_MS), 30));
}

fn another_node(run: &mut Run) {
    refused(run, "other_node", |own, now| issue_certificate(own, ca(own), NodeId(own.node.0 + 40), now, 30));
}

/// Moves a node's journal away, or back. A process with another node's certificate does not start on it.
fn journal_aside(node: &Node, back: bool) {
    let (journal, aside) = (node.journal(), node.data_dir.with_extension("journal"));
    if back {
        std::fs::remove_dir_all(&journal).expect("the journal in between can be removed");
        std::fs::rename(aside, journal).expect("the journal can be moved back");
    } else {
        std::fs::rename(journal, aside).expect("the journal can be moved");
    }
}

/// Returns the log lines about this refusal, after the first `skip` bytes.
fn log_lines(log: &str, skip: usize, refusal: &str) -> Vec<String> {
    let mark = format!("reason={refusal}");
    let lines = log.get(skip..).unwrap_or_default().lines();
    lines.filter(|line| line.contains("no connection") && line.contains(&mark)).map(str::to_owned).collect()
}

/// Returns the peer in a log line.
fn peer(line: &str) -> &str {
    line.split("peer=").nth(1).unwrap_or_default().split(" reason=").next().unwrap_or_default()
}

fn refused(run: &mut Run, refusal: &str, make: impl FnOnce(&Identity, UnixMs) -> Identity) {
    let mut scenario = Scenario::start(run, 3, Options::default());
    let (dispatcher, epoch) = scenario.cluster.dispatcher();
    let hit = scenario.cluster.others(dispatcher)[run.number % 2];
    let folder = scenario.cluster.nodes[hit].data_dir.join("identity");
    let own = scenario
        .cluster
        .until("the CA's key on a voter", |_| Identity::load(&folder).ok().filter(|identity| identity.ca.can_sign()));
    // It holds each submit for a while, since it knows no dispatcher.
    scenario.load.avoid(hit);
    scenario.await_acknowledged(20);
    let fault = scenario.inject(hit, |node| node.kill());
    let other = make(&own, scenario.cluster.now());
    replace(&folder, &other);
    if other.node != own.node {
        journal_aside(&scenario.cluster.nodes[hit], false);
    }
    let logs = |scenario: &Scenario| scenario.cluster.nodes.iter().map(|node| node.log()).collect::<Vec<String>>();
    let before: Vec<usize> = logs(&scenario).iter().map(String::len).collect();
    scenario.cluster.nodes[hit].start();
    scenario.cluster.until("the dispatcher's log to tell of the refusal", |cluster| {
        let log = cluster.nodes[dispatcher].log();
        (!log_lines(&log, before[dispatcher], refusal).is_empty()).then_some(())
    });
    scenario.cluster.until("the node to be missed", |cluster| cluster.view(dispatcher).filter(|view| view.online == 2));
    scenario.run_load_for(run.size(CONNECT_TIME_QUICK, CONNECT_TIME));
    let view = scenario.cluster.view(dispatcher).expect("the dispatcher serves");
    assert_eq!(view.online, 2, "the refused node is not online");
    for (number, log) in logs(&scenario).iter().enumerate() {
        let lines = log_lines(log, before[number], refusal);
        let mut peers: Vec<&str> = lines.iter().map(|line| peer(line)).collect();
        peers.sort_unstable();
        let count = peers.len();
        peers.dedup();
        assert_eq!(count, peers.len(), "it is told once a minute for each peer: {lines:#?}");
    }
    let log = scenario.cluster.nodes[dispatcher].log();
    let line = log_lines(&log, before[dispatcher], refusal).remove(0);
    run.note(line.split("WARN ").last().unwrap_or_default());
    scenario.cluster.nodes[hit].kill();
    replace(&folder, &own);
    if other.node != own.node {
        journal_aside(&scenario.cluster.nodes[hit], true);
    }
    scenario.cluster.nodes[hit].start();
    scenario.cluster.await_whole();
    scenario.declare_outage(&fault);
    scenario.load.use_all_nodes();
    scenario.heal();
    assert_eq!(scenario.cluster.dispatcher(), (dispatcher, epoch), "there was no other election");
    scenario.close(run);
}

fn replace(folder: &Path, identity: &Identity) {
    identity.save(folder).expect("the identity can be written");
}
