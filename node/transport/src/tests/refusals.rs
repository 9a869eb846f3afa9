//! Connections that must be refused, with errors that name both nodes.

use super::test_cluster::{Cluster, LIMIT, Node, eventually};
use crate::handshake::Hello;
use crate::*;
use relais_protocol::ids::{ClusterId, NodeId};
use std::sync::Arc;

const DAY_MS: i64 = 86_400_000;

/// Lets `low` dial `high`. Waits until both have counted the refusal, and checks that they are not connected.
async fn expect_refusal(low: &Node, high: &Node, by_dialler: Refusal, by_dialled: Refusal) {
    low.net.set_peers(vec![high.peer()]);
    eventually("the dialling node counts the refusal", || low.refused(by_dialler) > 0).await;
    eventually("the dialled node counts the refusal", || high.refused(by_dialled) > 0).await;
    assert!(low.net.connected().is_empty() && high.net.connected().is_empty());
    assert!(high.seen.changes.lock().is_empty() && low.seen.changes.lock().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_of_another_ca_is_refused() {
    let (ours, theirs) = (Cluster::new(1), Cluster::new(1));
    expect_refusal(&ours.node(1), &theirs.node(2), Refusal::WrongCa, Refusal::WrongCa).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_certificates_are_refused_on_both_sides() {
    let cluster = Cluster::new(1);
    let expired = |node| Node::start(cluster.config(cluster.identity_at(node, -40 * DAY_MS, 30)));
    expect_refusal(&expired(1), &cluster.node(2), Refusal::Expired, Refusal::Expired).await;
    expect_refusal(&cluster.node(1), &expired(2), Refusal::Expired, Refusal::Expired).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_with_the_wrong_node_id_is_refused() {
    let cluster = Cluster::new(1);
    let (low, high) = (cluster.node(1), cluster.node(2));
    low.net.set_peers(vec![Peer { node: NodeId(3), ..high.peer() }]);
    eventually("the dialling node notices the wrong name", || low.refused(Refusal::OtherNode) > 0).await;
    assert!(low.net.connected().is_empty() && high.net.connected().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hello_that_does_not_match_its_certificate_is_refused() {
    let cluster = Cluster::new(1);
    let node = cluster.node(2);
    let endpoint = Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
    for (claim, refusal) in [
        (Hello { node: NodeId(7), ..claim_of(&cluster, 1) }, Refusal::OtherNode),
        (Hello { cluster: ClusterId(9).to_string(), ..claim_of(&cluster, 1) }, Refusal::OtherCluster),
        (Hello { versions: VersionRange { min: 7, max: 9 }, ..claim_of(&cluster, 1) }, Refusal::Version),
    ] {
        let identity = cluster.identity(1);
        let tls = quic::client(tls::client(&identity, &cluster.clock, tls::ALPN_PEER).unwrap());
        let name = tls::name_of(cluster.id, node.id);
        let connection = endpoint.connect_with(tls, node.net.local_addr(), &name).unwrap().await.unwrap();
        let refused = handshake::send_hello(&connection, &claim).await.unwrap_err();
        assert_eq!(refused.refusal, refusal, "{refused}");
        assert!(refused.reason.contains("(n1,") && refused.reason.contains("(n2,"), "{refused}");
        connection.closed().await;
    }
    assert!(node.net.connected().is_empty());
}

fn claim_of(cluster: &Cluster, node: u32) -> Hello {
    hello_of(&cluster.config(cluster.identity(node)), "127.0.0.1:1".parse().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_without_a_common_protocol_version_are_refused() {
    let cluster = Cluster::new(1);
    let mut newer = cluster.config(cluster.identity(2));
    newer.versions = VersionRange { min: 3, max: 4 };
    newer.software = "0.9.0".to_owned();
    expect_refusal(&cluster.node(1), &Node::start(newer.clone()), Refusal::Version, Refusal::Version).await;
    let own = claim_of(&cluster, 1);
    let theirs = hello_of(&newer, newer.listen);
    let refused = own.check(&theirs, (cluster.id, NodeId(2)), newer.listen).unwrap_err().to_string();
    let own_version = concat!("relais ", env!("CARGO_PKG_VERSION"), ", protocol 1-2");
    assert!(refused.contains(own_version) && refused.contains("relais 0.9.0, protocol 3-4"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_use_the_newest_common_protocol_version() {
    let cluster = Cluster::new(1);
    let mut newer = cluster.config(cluster.identity(2));
    newer.versions = VersionRange { min: 2, max: 3 };
    let (old, new) = (cluster.node(1), Node::start(newer));
    old.net.set_peers(vec![new.peer()]);
    eventually("connected", || old.net.connected() == [new.id] && new.net.connected() == [old.id]).await;
    assert_eq!(old.net.peer(new.id).unwrap().version, 2);
    assert_eq!(new.net.peer(old.id).unwrap().version, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_without_a_certificate_is_refused() {
    let cluster = Cluster::new(1);
    let node = cluster.node(2);
    let mut roots = rustls::RootCertStore::empty();
    roots.add(cluster.ca.certificate().clone()).unwrap();
    let mut config =
        rustls::ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
    config.alpn_protocols = vec![tls::ALPN_PEER.to_vec()];
    let endpoint = Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
    let client = quic::client(config.try_into().unwrap());
    let name = tls::name_of(cluster.id, node.id);
    let connection = endpoint.connect_with(client, node.net.local_addr(), &name).unwrap().await.unwrap();
    let refused =
        tokio::time::timeout(LIMIT, handshake::send_hello(&connection, &claim_of(&cluster, 1))).await.unwrap();
    assert!(refused.is_err());
    eventually("the refusal is counted", || node.refused(Refusal::NoCertificate) == 1).await;
    assert!(node.net.connected().is_empty() && node.seen.changes.lock().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_for_a_port_in_use_names_the_flag_to_change() {
    let cluster = Cluster::new(1);
    let node = cluster.node(1);
    let mut config = cluster.config(cluster.identity(2));
    config.listen = node.net.local_addr();
    let error = Net::start(config, node.seen.clone()).err().unwrap().to_string();
    assert!(error.contains("--listen") && error.contains(&node.net.local_addr().to_string()), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_node_loses_its_connections_and_gets_no_new_one() {
    let cluster = Cluster::new(1);
    let nodes = cluster.connected(3).await;
    let (judge, removed, unaware) = (&nodes[0], &nodes[1], &nodes[2]);
    judge.net.refuse_removed(&[removed.id].into());
    judge.net.set_peers(vec![unaware.peer()]);
    assert!(judge.net.is_removed(removed.id) && !judge.net.is_removed(unaware.id));
    let told = |node: &Node| node.seen.refused_by.lock().contains(&(judge.id, Refusal::Removed));
    eventually("the removed node learns why its connection was closed", || told(removed)).await;
    // It dials again.
    eventually("the judge refuses a new connection", || judge.refused(Refusal::Removed) > 0).await;
    eventually("its node counts the refusal", || removed.refused(Refusal::Removed) > 0).await;
    assert_eq!(judge.net.connected(), [unaware.id]);
    assert_eq!(removed.net.connected(), [unaware.id]);
    assert!(!told(unaware));
}
