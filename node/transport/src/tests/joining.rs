//! Joining: the secret is sent only to a node of the right CA, and joining clients have tight limits.

use super::test_cluster::{Cluster, Node, eventually};
use crate::identity::{ClusterCa, Identity, NodeKey};
use crate::*;
use relais_protocol::ids::NodeId;

#[tokio::test(flavor = "multi_thread")]
async fn a_join_request_with_the_right_ca_hash_is_answered() {
    let cluster = Cluster::new(5);
    let node = cluster.node(1);
    let joined =
        join(node.net.local_addr(), cluster.ca.sha256(), Bytes::from_static(b"secret"), &cluster.clock).await.unwrap();
    assert_eq!(joined.answer, "welcome secret");
    assert_eq!((joined.cluster, joined.server), (cluster.id, NodeId(1)));
    assert_eq!(joined.ca, cluster.ca.certificate().to_vec());
    assert_eq!(*node.seen.joins.lock(), [Bytes::from_static(b"secret")]);
    assert!(node.seen.changes.lock().is_empty(), "a joining node is not a peer yet");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_secret_is_not_sent_to_a_server_of_another_ca() {
    let (cluster, other) = (Cluster::new(5), Cluster::new(5));
    let node = cluster.node(1);
    let refused = join(node.net.local_addr(), other.ca.sha256(), Bytes::from_static(b"secret"), &cluster.clock).await;
    assert!(matches!(refused, Err(JoinError::WrongCa(_))), "{refused:?}");
    assert!(refused.unwrap_err().to_string().contains("the token was not sent"));
    // The client rejects the certificate during the handshake, and the server receives a TLS alert.
    eventually("the server counts the failed handshake", || node.refused(Refusal::WrongCa) > 0).await;
    assert!(node.seen.joins.lock().is_empty());
    assert_eq!(node.net.counters().joins, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_secret_is_not_sent_to_a_server_with_a_copied_ca_certificate() {
    let (cluster, impostor) = (Cluster::new(5), Cluster::new(5));
    // The CA certificate is public. An impostor can send it along with a certificate that it has issued itself.
    let stolen = ClusterCa::from_pem(&cluster.ca.certificate_pem(), None).unwrap();
    let key = NodeKey::generate().unwrap();
    let certificate = impostor.ca.admit_own(cluster.id, NodeId(1), &key, impostor.clock.unix(), 30).unwrap();
    let node = Node::start(impostor.config(Identity::new(stolen, certificate, key).unwrap()));
    let refused = join(node.net.local_addr(), cluster.ca.sha256(), Bytes::from_static(b"secret"), &cluster.clock).await;
    assert!(matches!(refused, Err(JoinError::OldCa(_))), "{refused:?}");
    assert!(node.seen.joins.lock().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_of_a_ca_that_was_replaced_is_out_of_date() {
    let (cluster, old) = (Cluster::new(5), Cluster::new(5));
    let identity = cluster.identity(1).with_old_ca(Some(&old.ca.certificate_pem())).unwrap();
    let node = Node::start(cluster.config(identity));
    let joining = |ca| join(node.net.local_addr(), ca, Bytes::from_static(b"secret"), &cluster.clock);
    let refused = joining(old.ca.sha256()).await.unwrap_err();
    assert!(matches!(refused, JoinError::OldCa(_)), "{refused:?}");
    assert!(refused.to_string().starts_with("the join token is out of date"), "{refused}");
    assert!(node.seen.joins.lock().is_empty());
    assert_eq!(joining(cluster.ca.sha256()).await.unwrap().answer, "welcome secret");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_secret_is_not_sent_to_a_server_with_an_expired_certificate() {
    let cluster = Cluster::new(5);
    let node = Node::start(cluster.config(cluster.identity_at(1, -40 * 86_400_000, 30)));
    let refused = join(node.net.local_addr(), cluster.ca.sha256(), Bytes::from_static(b"secret"), &cluster.clock).await;
    assert!(matches!(refused, Err(JoinError::NotValidNow(_))), "{refused:?}");
    assert!(node.seen.joins.lock().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_with_another_join_protocol_is_reported() {
    let cluster = Cluster::new(5);
    let identity = cluster.identity(1);
    let chain = vec![identity.certificate.0.clone(), identity.ca.certificate().clone()];
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut tls = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, identity.key.to_der())
        .unwrap();
    tls.alpn_protocols = vec![b"relais-join/2".to_vec()];
    let tls = quinn::crypto::rustls::QuicServerConfig::try_from(tls).unwrap();
    let server = quinn::ServerConfig::with_crypto(Arc::new(tls));
    let endpoint = Endpoint::server(server, "127.0.0.1:0".parse().unwrap()).unwrap();
    let addr = endpoint.local_addr().unwrap();
    tokio::spawn(async move {
        while let Some(incoming) = endpoint.accept().await {
            drop(incoming.await);
        }
    });
    let refused = join(addr, cluster.ca.sha256(), Bytes::from_static(b"secret"), &cluster.clock).await;
    assert!(matches!(refused, Err(JoinError::OtherVersion(_))), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_address_is_reported() {
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let refused = join(socket.local_addr().unwrap(), [0; 32], Bytes::new(), &Cluster::new(1).clock).await.unwrap_err();
    assert!(matches!(refused, JoinError::Unreachable { .. }), "{refused}");
    let refused =
        join(socket.local_addr().unwrap(), [0; 32], Bytes::from(vec![0; 16_385]), &Cluster::new(1).clock).await;
    assert!(matches!(refused, Err(JoinError::TooBig(16_385))));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_refuses_the_handshake_is_reported_as_busy() {
    let cluster = Cluster::new(5);
    let config = quic::server(tls::server(&cluster.identity(1), &cluster.clock).unwrap());
    let endpoint = Endpoint::server(config, "127.0.0.1:0".parse().unwrap()).unwrap();
    let addr = endpoint.local_addr().unwrap();
    tokio::spawn(async move {
        while let Some(incoming) = endpoint.accept().await {
            incoming.refuse();
        }
    });
    let refused = join(addr, cluster.ca.sha256(), Bytes::from_static(b"secret"), &cluster.clock).await;
    assert!(matches!(refused, Err(JoinError::Busy(_))), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn admitted_nodes_do_not_count_towards_the_rate_limit() {
    let cluster = Cluster::new(5);
    let node = cluster.node(1);
    for _ in 0..70 {
        join(node.net.local_addr(), cluster.ca.sha256(), Bytes::from_static(b"valid"), &cluster.clock).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn join_requests_are_limited_in_size_time_and_rate() {
    let cluster = Cluster::new(5);
    let node = cluster.node(1);
    let addr = node.net.local_addr();
    let stranger = |endpoint: Endpoint| {
        let config = quic::client(tls::join_client(cluster.ca.sha256(), &cluster.clock).unwrap());
        async move { endpoint.connect_with(config, addr, "join.relais").unwrap().await.unwrap() }
    };
    let endpoint = Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
    // A request over the limit is dropped.
    let connection = stranger(endpoint.clone()).await;
    let (mut send, _recv) = connection.open_bi().await.unwrap();
    let _ = send.write_all(&vec![0; 17 * 1024]).await;
    let _ = send.finish();
    connection.closed().await;
    assert!(node.seen.joins.lock().is_empty());
    // A request that never ends, and one that is never answered, both time out.
    let slow = stranger(endpoint.clone()).await;
    let (mut send, _recv) = slow.open_bi().await.unwrap();
    send.write_all(b"sec").await.unwrap();
    let hung = join(addr, cluster.ca.sha256(), Bytes::from_static(b"hang"), &cluster.clock).await;
    assert!(matches!(hung, Err(JoinError::TimedOut(_) | JoinError::Interrupted { .. })), "{hung:?}");
    slow.closed().await;
    // Too many requests in a short time are refused, and counted.
    let mut turned_away = false;
    for _ in 0..30 {
        let again = join(addr, cluster.ca.sha256(), Bytes::from_static(b"x"), &cluster.clock).await;
        turned_away |= matches!(again, Err(JoinError::Busy(_)));
    }
    assert!(turned_away && node.refused(Refusal::Busy) > 0);
}
