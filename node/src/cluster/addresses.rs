//! Keeps this node connected while addresses change: it tells the transport whom to dial and where, passes addresses on to
//! the other nodes, and stores them for the next start. None of this needs a majority.

mod peers;
mod resolver;

pub(crate) use resolver::resolve_all;

use crate::base::node::Node;
use crate::base::replica::Replica;
use parking_lot::Mutex;
use peers::Situation;
use relais_core::network::AddressBook;
use relais_protocol::ids::{Incarnation, NodeId};
use relais_protocol::message::Control;
use relais_protocol::nodes::network::NodeAddress;
use relais_protocol::time::Mono;
use relais_transport::{ANY_GATEWAY, Net, Peer, address_behind_gateway};
use resolver::Resolver;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Interval between two looks at the addresses.
const INTERVAL: Duration = Duration::from_millis(250);
/// The shortest time between two looks. In a large cluster, many nodes connect at once.
const PAUSE: Duration = Duration::from_millis(20);
/// After this time without a dispatcher, the node looks for its cluster at all addresses that it knows, in ms.
const SEARCH_AFTER_MS: u64 = 1_000;
/// After this time without a dispatcher, the node is no gateway any more, in ms. A usual failover is shorter, and a lease is longer.
const CUT_OFF_AFTER_MS: u64 = 500;
/// How long a resolved name is used while its node is needed and can't be reached, in ms.
const URGENT_NAME_AGE_MS: u64 = 1_000;
/// The same for other nodes that can't be reached, and for those that are connected.
const LOST_NAME_AGE_MS: u64 = 10_000;
const CONNECTED_NAME_AGE_MS: u64 = 300_000;
/// Time for another node to take addresses.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// Follows the addresses of the nodes.
pub(crate) struct Addresses {
    node: Arc<Node>,
    replica: Arc<Replica>,
    resolver: Arc<Resolver>,
    /// What each connected process has been told.
    told: Mutex<BTreeMap<(NodeId, Incarnation), Told>>,
}

enum Told {
    /// A call is under way. The next one waits for it, so that an older address can't overtake a newer one.
    UnderWay,
    These(Arc<Vec<NodeAddress>>),
}

impl Addresses {
    /// Creates the service.
    #[must_use]
    pub(crate) fn new(node: Arc<Node>, replica: Arc<Replica>) -> Arc<Self> {
        Arc::new(Self { resolver: Resolver::new(node.clone()), node, replica, told: Mutex::default() })
    }

    /// Follows the addresses, as long as the node runs.
    pub(crate) async fn run(self: Arc<Self>) {
        let Some(net) = self.node.transport() else { return };
        let mut changed = self.node.network.changed.subscribe();
        let started_at = self.node.clock.mono();
        let mut dispatcher_heard_at = started_at;

        loop {
            let now = self.node.clock.mono();
            let has_dispatcher = self.node.election.view().dispatcher.is_some();
            if has_dispatcher {
                dispatcher_heard_at = now;
            }

            let book = self.update_book(net);
            let members = self.replica.members();
            self.node.state_file.peers(book.others().cloned().collect());
            net.set_peers(self.peers(net, &book, &members, started_at));
            net.set_cut_off(now.since(dispatcher_heard_at) >= CUT_OFF_AFTER_MS);
            let is_lost = now.since(dispatcher_heard_at) >= SEARCH_AFTER_MS;
            net.set_seeds(if is_lost { self.seeds(net, &book, &members) } else { Vec::new() });
            self.tell_peers(net, book.to_tell(&members));

            tokio::select! {
                () = self.node.next_check_if(INTERVAL, |view| view.is_voter || view.dispatcher.is_none()) => {}
                _ = changed.changed() => tokio::time::sleep(PAUSE).await,
            }
        }
    }

    /// Adds the addresses in the ledger to the book, and returns a copy of it.
    fn update_book(&self, net: &Net) -> AddressBook {
        let of_ledger: Vec<NodeAddress> = {
            let ledger = self.node.ledger.read();
            let rows = ledger.nodes().filter_map(|row| Some((row, row.facts.quic.parse().ok()?)));
            rows.map(|(row, addr)| NodeAddress::without_host(row.id, row.name.clone(), addr, row.incarnation)).collect()
        };

        let mut book = self.node.addresses.write();
        of_ledger.into_iter().for_each(|address| book.learn(address));
        book.forget(|node| net.is_removed(node));
        book.clone()
    }

    fn peers(&self, net: &Net, book: &AddressBook, members: &BTreeSet<NodeId>, started_at: Mono) -> Vec<Peer> {
        let known: Vec<NodeId> = book.others().map(|address| address.node).collect();
        let view = self.node.election.view();
        let age_ms = self.node.clock.mono().since(started_at);
        let mut peers = peers::to_connect(&Situation { me: self.node.id, view: &view, members, known: &known, age_ms });

        // Their addresses are often private ones of another network. Here, such an address may be that of a stranger.
        let worker_only: BTreeSet<NodeId> =
            self.node.ledger.read().nodes().filter(|row| row.is_worker_only()).map(|row| row.id).collect();

        net.note_worker_only(&worker_only);

        for peer in peers.iter_mut().filter(|peer| !worker_only.contains(&peer.node)) {
            let name_age_ms = match (net.is_connected(peer.node), peer.near || peer.urgent) {
                (true, _) => CONNECTED_NAME_AGE_MS,
                (false, true) => URGENT_NAME_AGE_MS,
                (false, false) => LOST_NAME_AGE_MS,
            };
            peer.addrs = book.of(peer.node).map_or_else(Vec::new, |address| self.to_dial(net, address, name_age_ms));
        }
        peers
    }

    /// Returns the addresses at which any node of the cluster may be: that of `--join`, and those of the members that are
    /// not connected.
    fn seeds(&self, net: &Net, book: &AddressBook, members: &BTreeSet<NodeId>) -> Vec<SocketAddr> {
        if net.gateway_url().is_some() {
            return vec![ANY_GATEWAY];
        }

        let of_join = book.join().into_iter().flat_map(|host| self.resolve(net, host, URGENT_NAME_AGE_MS));
        let missing = book.of_members(members).into_iter().filter(|address| !net.is_connected(address.node));
        let of_missing = missing.flat_map(|address| self.to_dial(net, address, URGENT_NAME_AGE_MS));
        of_join.chain(of_missing).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns what the node's name stands for, and its last IP address. Either may be out of date.
    fn to_dial(&self, net: &Net, address: &NodeAddress, name_age_ms: u64) -> Vec<SocketAddr> {
        if net.gateway_url().is_some() {
            return vec![address_behind_gateway(address.node)];
        }

        let mut addrs = address.host.as_ref().map_or_else(Vec::new, |host| self.resolve(net, host, name_age_ms));

        // Many machines resolve their own name to a loopback address, which means nothing elsewhere.
        let is_of_no_use = address.addr.ip().is_loopback() && !addrs.is_empty();
        if !is_of_no_use && !addrs.contains(&address.addr) {
            addrs.push(address.addr);
        }
        addrs
    }

    /// Returns the addresses of a name that this node's socket can send to.
    fn resolve(&self, net: &Net, host: &str, age_ms: u64) -> Vec<SocketAddr> {
        let mut addrs = self.resolver.addresses(host, age_ms);
        addrs.retain(|addr| addr.is_ipv4() || net.local_addr().is_ipv6());
        addrs
    }

    /// Sends these addresses to each connected node that has not got them yet.
    fn tell_peers(self: &Arc<Self>, net: &Net, addresses: Vec<NodeAddress>) {
        let addresses = Arc::new(addresses);
        let process = |node| {
            let peer = net.peer(node)?;
            Some((node, peer.incarnation))
        };
        let processes: BTreeSet<(NodeId, Incarnation)> = net.connected().into_iter().filter_map(process).collect();

        let mut told = self.told.lock();
        told.retain(|process, told| processes.contains(process) || matches!(told, Told::UnderWay));
        for process in processes {
            let is_due = match told.get(&process) {
                None => true,
                Some(Told::UnderWay) => false,
                Some(Told::These(known)) => *known != addresses,
            };
            if is_due {
                told.insert(process, Told::UnderWay);
                self.node.runtime.spawn(self.clone().tell(process, addresses.clone()));
            }
        }
    }

    async fn tell(self: Arc<Self>, process: (NodeId, Incarnation), addresses: Arc<Vec<NodeAddress>>) {
        let answer = self.node.control(process.0, &Control::Addresses(addresses.to_vec()), ANSWER_LIMIT).await;

        let mut told = self.told.lock();
        match answer {
            Ok(_) => told.insert(process, Told::These(addresses)),
            Err(_) => told.remove(&process),
        };
    }
}
