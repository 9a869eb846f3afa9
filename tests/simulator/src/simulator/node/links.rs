//! Connects the cores for the network: a node measures its links and reports them, passes addresses on, and extends leases.

use super::Node;
use crate::simulator::Simulation;
use crate::simulator::events::Message;
use relais_core::election::Input;
use relais_core::network::{AddressBook, LeaseExtension, Links, Meter, RoundTrip, Sample};
use relais_protocol::ids::{Incarnation, NodeId};
use relais_protocol::nodes::network::{AddressVersion, Link, NodeAddress};
use std::collections::{BTreeMap, BTreeSet};

/// The packets that a connection sends in a second.
const PACKETS_PER_SECOND: u64 = 100;

/// What one run of a node's process knows of the network.
pub(crate) struct NetworkState {
    pub(crate) links: Links,
    pub(crate) book: AddressBook,
    /// The longest round trip to a voter.
    pub(crate) round_trip: RoundTrip,
    meter: Meter,
    extension: LeaseExtension,
    /// The addresses that each connected node has been told.
    told: BTreeMap<NodeId, Vec<NodeAddress>>,
}

impl NetworkState {
    pub(crate) fn new(node: &Node) -> Self {
        Self {
            links: Links::default(),
            book: AddressBook::new(node.address(), node.disk.addresses.clone(), None),
            round_trip: RoundTrip::default(),
            meter: Meter::default(),
            extension: LeaseExtension::default(),
            told: BTreeMap::new(),
        }
    }
}

impl Node {
    /// Returns the address that it advertises.
    pub(crate) fn address(&self) -> NodeAddress {
        let version = AddressVersion { incarnation: Incarnation(self.disk.incarnation), change: 1 };
        NodeAddress { node: self.id, name: format!("n{}", self.id), addr: self.addr, host: self.host.clone(), version }
    }
}

impl Simulation {
    pub(crate) fn on_network_tick(&mut self, id: NodeId) {
        let peers: Vec<NodeId> = self.ids.iter().copied().filter(|other| self.is_connected(id, *other)).collect();
        self.measure_links(id, &peers);
        self.extend_leases(id);
        if self.plan.topology.is_some() {
            self.pass_addresses_on(id, &peers);
            self.dial_peers(id);
        }
    }

    /// Returns how much longer than on a local network this node waits for an answer, in ms.
    pub(crate) fn allowance_ms(&self, id: NodeId) -> u64 {
        self.process(id).map_or(0, |process| process.network.round_trip.allowance_ms())
    }

    fn members_known_to(&self, id: NodeId) -> BTreeSet<NodeId> {
        self.nodes[id.0 as usize - 1].members().all().iter().map(|raft| raft.node()).collect()
    }

    fn measure_links(&mut self, id: NodeId, peers: &[NodeId]) {
        let samples: Vec<Sample> = peers.iter().map(|peer| self.sample(id, *peer)).collect();
        let members = self.members_known_to(id);
        let now = self.now;
        let Some(process) = self.node(id).process.as_deref_mut() else { return };

        let mono = process.mono(now);
        let network = &mut process.network;
        let own = network.meter.measure(mono, &samples);
        let report = network.links.measured(mono, id, own, &members);
        let voters = &process.view.voters;
        let round_trip =
            if voters.is_empty() { network.links.longest_to(peers) } else { network.links.longest_to(voters) };

        if std::mem::replace(&mut network.round_trip, round_trip) != round_trip {
            self.step_election(id, Input::RoundTrip(round_trip));
            self.step_dispatcher(id, relais_core::dispatcher::Input::RoundTrip(round_trip));
            self.step_worker(id, relais_worker::core::Input::Far(round_trip.is_far() || id.0 % 2 == 0), None);
        }
        if let Some(report) = report {
            peers.iter().for_each(|peer| self.send(id, *peer, Message::Links(report.clone())));
        }
    }

    fn sample(&mut self, id: NodeId, peer: NodeId) -> Sample {
        let sent = self.now * PACKETS_PER_SECOND / 1_000;
        Sample {
            to: peer,
            round_trip_us: self.network.round_trip_ms(id, peer) as u32 * 1_000,
            sent,
            lost: sent * self.network.link(id, peer).loss / 100,
            has_dialled_in: self.can_dial(peer, id),
        }
    }

    pub(crate) fn on_links(&mut self, id: NodeId, from: NodeId, links: Vec<Link>) {
        let now = self.now;
        if let Some(process) = self.node(id).process.as_deref_mut() {
            process.network.links.reported(process.mono(now), from, links);
        }
    }

    fn extend_leases(&mut self, id: NodeId) {
        let now = self.now;
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        if !process.election.leads() {
            process.network.extension = LeaseExtension::default();
            return;
        }

        let mono = process.mono(now);
        let NetworkState { extension, links, .. } = &mut process.network;
        if let Some(record) = extension.next(mono, &process.ledger, links, &process.view.voters) {
            self.send_to_node(id, vec![record]);
        }
    }

    fn pass_addresses_on(&mut self, id: NodeId, peers: &[NodeId]) {
        let members = self.members_known_to(id);
        let node = self.node(id);
        let Some(process) = node.process.as_deref_mut() else { return };
        let NetworkState { book, told, .. } = &mut process.network;

        for row in process.ledger.nodes() {
            if let Ok(addr) = row.facts.quic.parse() {
                book.learn(NodeAddress::without_host(row.id, row.name.clone(), addr, row.incarnation));
            }
        }
        node.disk.addresses = book.others().cloned().collect();

        let addresses = book.to_tell(&members);
        let due: Vec<NodeId> = peers.iter().copied().filter(|peer| told.get(peer) != Some(&addresses)).collect();
        *told = peers.iter().map(|peer| (*peer, addresses.clone())).collect();
        for peer in due {
            self.send(id, peer, Message::Addresses(addresses.clone()));
        }
    }

    pub(crate) fn on_addresses(&mut self, id: NodeId, from: NodeId, addresses: Vec<NodeAddress>) {
        if let Some(process) = self.node(id).process.as_deref_mut() {
            process.network.book.told(from, addresses);
        }
    }
}
