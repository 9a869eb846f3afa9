//! The address that this node advertises. DHCP can change it while the node runs, so it is checked again and again.

use super::addresses;
use crate::base::node::Node;
use relais_core::network::AddressBook;
use relais_host::config::StartConfig;
use relais_host::data_dir::NodeFile;
use relais_protocol::ids::NodeId;
use relais_protocol::nodes::network::{AddressVersion, NodeAddress};
use relais_protocol::nodes::node::NodeFacts;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Interval between two checks.
const INTERVAL: Duration = Duration::from_secs(5);

/// Returns the address of this node, together with those that the last run has stored.
pub(super) fn address_book(config: &StartConfig, id: NodeId, stored: &NodeFile) -> AddressBook {
    let peers: Vec<SocketAddr> = stored.peers.iter().map(|peer| peer.addr).collect();
    let addr = addresses::advertised(config, &peers);
    let host = config.advertise.as_ref().filter(|given| given.is_name()).map(ToString::to_string);
    if host.is_none() && stored.gateway_url.is_none() {
        addresses::warn_of_loopback(addr, &peers);
    }

    let version = AddressVersion { incarnation: stored.incarnation, change: 1 };
    let own = NodeAddress { node: id, name: stored.name.clone(), addr, host, version };
    AddressBook::new(own, stored.peers.clone(), stored.join.clone())
}

/// Puts the advertised address into the node's facts.
pub(super) fn update_facts(facts: &mut NodeFacts, config: &StartConfig, addr: SocketAddr) {
    facts.quic = addr.to_string();
    if config.advertise_http.is_none() && config.http.ip().is_unspecified() {
        // No client can connect to the unspecified address, but the API is also served at the one for nodes.
        facts.http = format!("http://{}", SocketAddr::new(addr.ip(), config.http.port()));
    }
}

/// Advertises the new address whenever this machine gets one, as long as the node runs.
pub(super) async fn follow(node: Arc<Node>, config: Arc<StartConfig>) {
    let is_fixed = config.advertise.as_ref().map_or(!config.listen.ip().is_unspecified(), |given| !given.is_name());
    if is_fixed {
        return;
    }

    loop {
        node.next_tick(INTERVAL).await;
        let (current, peers) = {
            let book = node.addresses.read();
            (book.own().addr, book.others().map(|other| other.addr).collect::<Vec<_>>())
        };

        let settings = config.clone();
        let found = tokio::task::spawn_blocking(move || addresses::replacement(&settings, current, &peers)).await;
        let Ok(Some(new)) = found else { continue };

        tracing::info!(from = %current, to = %new, "this node has a new address");
        node.addresses.write().move_to(new);
        node.network.changed.send_replace(());
        update_facts(&mut node.facts.write(), &config, new);
        node.report_facts();
    }
}
