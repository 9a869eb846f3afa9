//! The identity of a node: loaded from its data directory, created with a new cluster, or received from the cluster
//! that it joins.

use crate::base::logging::print_line;
use crate::cluster::certificate_request::{CERTIFICATE_DAYS, JoinRequest};
use crate::run::StartFailed;
use crate::run::addresses::{check_advertise, check_peers, join_addresses};
use crate::run::join_request::{self, Admitted};
use relais_host::clock::Clock;
use relais_host::config::{JoinAddress, JoinTarget, StartConfig};
use relais_host::data_dir::{DataDir, NodeFile, write_atomically};
use relais_host::entropy;
use relais_protocol::fields::field;
use relais_protocol::ids::{ClusterId, Incarnation, NodeId};
use relais_protocol::nodes::network::NodeAddress;
use relais_transport::identity::{ClusterCa, Identity, JoinToken, NodeCert, NodeKey};
use relais_transport::{JoinServer, address_behind_gateway};

/// The file of a key that has no certificate yet.
const NEW_KEY: &str = "new-key.pem";

/// The identity of a node at its start.
pub(super) struct LoadedIdentity {
    /// The identity.
    pub(super) identity: Identity,
    /// Whether this start has created the cluster.
    pub(super) is_new_cluster: bool,
}

/// Loads the identity, or creates a cluster, or joins one.
pub(super) async fn load_or_create(
    config: &StartConfig,
    dir: &mut DataDir,
    clock: &Clock,
) -> Result<LoadedIdentity, StartFailed> {
    let folder = dir.folders().identity();
    let is_over_https = matches!(config.join, Some(JoinTarget { addr: JoinAddress::Https(_), .. }));
    if is_over_https && !config.worker_only && !dir.node().worker_only {
        let reason = "only a worker-only node can join over HTTPS, because voters need UDP; add --worker-only, or give \
                      --join the UDP address of a node, like HOST:7800";
        return Err(StartFailed(reason.to_owned()));
    }

    if Identity::exists(&folder) {
        let identity = Identity::load(&folder).map_err(StartFailed::of)?;
        let known = dir.node().name.clone();
        if config.name_given && known != config.name.as_str() {
            return Err(StartFailed(format!(
                "this data directory belongs to node `{known}`, not to `{}`; omit --name, or use another --data-dir",
                config.name
            )));
        }
        check_role(config, dir)?;
        if let Some(join) = &config.join {
            dir.update(|node| remember_join(node, &join.addr)).map_err(StartFailed::of)?;
        }
        return Ok(LoadedIdentity { identity, is_new_cluster: false });
    }

    check_advertise(config)?;
    if config.join.is_none() {
        if config.worker_only {
            let reason = "a worker-only node can't start a new cluster, because it never votes; start it with --join \
                          ADDR --token T";
            return Err(StartFailed(reason.to_owned()));
        }
        if config.witness {
            let reason =
                "a witness can't start a new cluster, because it never dispatches; start it with --join ADDR --token T";
            return Err(StartFailed(reason.to_owned()));
        }
        // A new cluster has no API token yet. So refuse an unsafe HTTP address now, before anything is created.
        relais_api::may_bind(config.http, false, config.insecure_http).map_err(StartFailed)?;
    }
    match &config.join {
        Some(target) => Ok(LoadedIdentity { identity: join(config, target, dir, clock).await?, is_new_cluster: false }),
        None => Ok(LoadedIdentity { identity: create_cluster(config, dir, clock)?, is_new_cluster: true }),
    }
}

/// Checks that the flags agree with what the node has joined as.
fn check_role(config: &StartConfig, dir: &DataDir) -> Result<(), StartFailed> {
    let (has_joined_as, flag) = match dir.node().worker_only {
        _ if config.ephemeral && !dir.node().ephemeral => ("a permanent node", "--ephemeral"),
        false if config.worker_only => {
            ("a node that can vote and store the cluster's journal and keys", "--worker-only")
        }
        true if config.witness => ("worker-only", "--witness"),
        _ => return Ok(()),
    };
    Err(StartFailed(format!(
        "this node joined as {has_joined_as}; omit {flag}. To change its role, first start the node without that flag. \
         Then run `relais leave --purge` and rejoin with the flag"
    )))
}

fn remember_join(node: &mut NodeFile, address: &JoinAddress) {
    (node.join, node.gateway_url) = match address {
        JoinAddress::Udp(address) => (Some(address.to_string()), None),
        JoinAddress::Https(url) => (None, Some(url.clone())),
    };
}

fn create_cluster(config: &StartConfig, dir: &mut DataDir, clock: &Clock) -> Result<Identity, StartFailed> {
    let (cluster, node) = (ClusterId(entropy::random_u128()), NodeId(1));
    let ca = ClusterCa::create(cluster, clock.unix()).map_err(StartFailed::of)?;
    let key = NodeKey::generate().map_err(StartFailed::of)?;
    let certificate = ca.admit_own(cluster, node, &key, clock.unix(), CERTIFICATE_DAYS).map_err(StartFailed::of)?;
    let identity = Identity::new(ca, certificate, key).map_err(StartFailed::of)?;
    save(&identity, config, dir, Vec::new())?;
    Ok(identity)
}

async fn join(
    config: &StartConfig,
    target: &JoinTarget,
    dir: &mut DataDir,
    clock: &Clock,
) -> Result<Identity, StartFailed> {
    let token = target.token.as_ref().ok_or_else(|| StartFailed::of(JoinTarget::NEEDS_TOKEN))?;
    let token = JoinToken::parse(token.reveal(), clock.unix()).map_err(StartFailed::of)?;
    let addrs = match &target.addr {
        JoinAddress::Udp(address) => join_addresses(config, address).map(|(others, last)| (others, last.into()))?,
        JoinAddress::Https(url) => (Vec::new(), JoinServer::Https(url.clone())),
    };
    let (key, is_new_key) = key_for_joining(dir)?;
    let mut request = JoinRequest {
        secret: token.secret().to_vec(),
        name: config.name.to_string(),
        signing_request: key.signing_request().map_err(StartFailed::of)?,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        fields: config.worker_only.then_some(field::WorkerOnly(())).into_iter().collect(),
    };
    request.fields.extend(config.ephemeral.then_some(field::Ephemeral(())));
    let admitted = join_request::ask(addrs, token.ca_sha256, &request, clock).await;
    let Admitted { addr, server, node, certificate, ca, peers } = admitted.map_err(|failed| {
        if is_new_key && !failed.may_be_stored {
            remove_joining_key(dir);
        }
        StartFailed(failed.reason)
    })?;
    let certificate = NodeCert::from_pem(&certificate).map_err(StartFailed::of)?;
    let first_ca = ClusterCa::from_pem(&ca, None).map_err(StartFailed::of)?;
    let identity = Identity::new(first_ca, certificate, key).and_then(|identity| identity.with_cas(&ca, ""));
    let identity = identity.map_err(StartFailed::of)?;
    if !identity.trusted().any(|ca| ca.sha256() == token.ca_sha256) {
        let reason = "the cluster's CA is not the one of the token, so nothing was saved; create a new token with \
                      `relais token create`";
        return Err(StartFailed(reason.to_owned()));
    }

    let mut known = addresses_of(peers);
    if !known.iter().any(|peer| peer.node == server) {
        let addr = if let JoinServer::Udp(addr) = addr { addr } else { address_behind_gateway(server) };
        known.push(NodeAddress::without_host(server, server.to_string(), addr, Incarnation(0)));
    }
    known.retain(|peer| peer.node != node);
    // Nothing is saved if this fails. The next start joins as the same node, because it uses the same key.
    if let JoinServer::Udp(addr) = addr {
        check_peers(config.listen, addr, &known)?;
    }
    print_line(&format!("joined the cluster as node {node} `{}`; the cluster's nodes are:", config.name));
    for peer in &known {
        print_line(&format!("  {:<4} {:<20} {}", peer.node, peer.name, peer.text()));
    }
    save(&identity, config, dir, known)?;
    Ok(identity)
}

/// Reads the nodes in the cluster's answer. A host name follows the IP address of its node.
fn addresses_of(peers: Vec<(NodeId, String, String)>) -> Vec<NodeAddress> {
    let mut known: Vec<NodeAddress> = Vec::new();
    for (node, name, text) in peers {
        match (text.parse(), known.last_mut()) {
            (Ok(addr), _) => known.push(NodeAddress::without_host(node, name, addr, Incarnation(0))),
            (Err(_), Some(last)) if last.node == node => last.host = Some(text),
            (Err(_), _) => {}
        }
    }
    known
}

/// Returns the key to join with, and whether it is new. If the answer to a join request was lost, the request can be
/// repeated, because it uses the same key again.
fn key_for_joining(dir: &DataDir) -> Result<(NodeKey, bool), StartFailed> {
    let file = dir.folders().identity().join(NEW_KEY);
    if let Ok(pem) = std::fs::read_to_string(&file) {
        return NodeKey::from_pem(&pem).map(|key| (key, false)).map_err(StartFailed::of);
    }
    let key = NodeKey::generate().map_err(StartFailed::of)?;
    write_atomically(&file, key.to_pem().as_bytes(), 0o600)
        .map_err(|error| StartFailed(format!("cannot write {}: {error}", file.display())))?;
    Ok((key, true))
}

fn remove_joining_key(dir: &DataDir) {
    let _ = std::fs::remove_file(dir.folders().identity().join(NEW_KEY));
}

fn save(
    identity: &Identity,
    config: &StartConfig,
    dir: &mut DataDir,
    peers: Vec<NodeAddress>,
) -> Result<(), StartFailed> {
    dir.update(|node| {
        node.cluster = Some(identity.cluster);
        node.node = Some(identity.node);
        node.name = config.name.to_string();
        node.peers = peers;
        if let Some(join) = &config.join {
            remember_join(node, &join.addr);
        }
        node.worker_only = config.worker_only;
        node.ephemeral = config.ephemeral;
    })
    .map_err(StartFailed::of)?;
    identity.save(&dir.folders().identity()).map_err(StartFailed::of)?;
    // The key is saved with its certificate now. Remove the other copy.
    remove_joining_key(dir);
    Ok(())
}
