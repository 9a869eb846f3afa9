//! The addresses of all nodes. An address can come from the node itself, from another node, from the ledger or from the
//! last run. Each has the version that its node gave it, and the newest one stays.
//!
//! An address only says where to dial. Who answers there is decided by the certificate.

use crate::planted::is_planted;
use relais_protocol::ids::NodeId;
use relais_protocol::nodes::network::NodeAddress;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// A node that does not know the members of the journal takes this many of the oldest nodes for them.
const LIKELY_MEMBERS: usize = 7;

/// The address of this node, and those of the others.
#[derive(Clone, Debug)]
pub struct AddressBook {
    own: NodeAddress,
    others: BTreeMap<NodeId, NodeAddress>,
    /// The `HOST:PORT` of `--join`.
    join: Option<String>,
}

impl AddressBook {
    /// Creates the book from the addresses that the last run has stored.
    #[must_use]
    pub fn new(own: NodeAddress, stored: Vec<NodeAddress>, join: Option<String>) -> Self {
        let mut book = Self { own, others: BTreeMap::new(), join };
        stored.into_iter().for_each(|address| book.learn(address));
        book
    }

    /// Returns the address of this node.
    #[must_use]
    pub fn own(&self) -> &NodeAddress {
        &self.own
    }

    /// Returns the `HOST:PORT` of `--join`, at which any node of the cluster may be.
    #[must_use]
    pub fn join(&self) -> Option<&str> {
        self.join.as_deref()
    }

    /// Returns the address of another node.
    #[must_use]
    pub fn of(&self, node: NodeId) -> Option<&NodeAddress> {
        self.others.get(&node)
    }

    /// Returns the addresses of the other nodes, the oldest node first.
    pub fn others(&self) -> impl ExactSizeIterator<Item = &NodeAddress> {
        self.others.values()
    }

    /// Returns whether another node is known.
    #[must_use]
    pub fn has_others(&self) -> bool {
        !self.others.is_empty()
    }

    /// Notes that this node has got another IP address while it runs.
    pub fn move_to(&mut self, addr: SocketAddr) {
        self.own.addr = addr;
        self.own.version.change += 1;
    }

    /// Stores an address, unless a newer one of its node is known.
    pub fn learn(&mut self, mut address: NodeAddress) {
        if address.node == self.own.node {
            return;
        }

        if let Some(known) = self.others.get(&address.node) {
            if address.version <= known.version || is_planted("stored-address-wins") {
                return;
            }
            // The ledger and a hello know no host names, so they can't tell that a node has given up its own.
            if address.version.change == 0 && address.host.is_none() {
                address.host.clone_from(&known.host);
            }
        }
        self.others.insert(address.node, address);
    }

    /// Stores the addresses that the node `from` has told. About itself it is always right.
    pub fn told(&mut self, from: NodeId, addresses: Vec<NodeAddress>) {
        for address in addresses {
            if address.node == from && !is_planted("stored-address-wins") {
                self.others.remove(&from);
            }
            self.learn(address);
        }
    }

    /// Returns the addresses of the journal's members, without that of this node.
    pub fn of_members(&self, members: &BTreeSet<NodeId>) -> Vec<&NodeAddress> {
        if members.is_empty() {
            return self.others().take(LIKELY_MEMBERS).collect();
        }
        members.iter().filter_map(|node| self.of(*node)).collect()
    }

    /// Returns the addresses that this node tells the others. A node that finds one member is found by all of them, so the
    /// addresses of other workers need not spread.
    #[must_use]
    pub fn to_tell(&self, members: &BTreeSet<NodeId>) -> Vec<NodeAddress> {
        std::iter::once(&self.own).chain(self.of_members(members)).cloned().collect()
    }

    /// Forgets the nodes that were removed from the cluster.
    pub fn forget(&mut self, is_removed: impl Fn(NodeId) -> bool) {
        self.others.retain(|node, _| !is_removed(*node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use relais_protocol::ids::Incarnation;
    use relais_protocol::nodes::network::AddressVersion;

    fn address(node: u32, port: u16, run: u64, change: u32) -> NodeAddress {
        NodeAddress {
            node: NodeId(node),
            name: format!("n{node}"),
            addr: SocketAddr::from(([127, 0, 0, 1], port)),
            host: (change > 0).then(|| format!("n{node}.test:{port}")),
            version: AddressVersion { incarnation: Incarnation(run), change },
        }
    }

    fn book(own: u32, stored: &[NodeAddress]) -> AddressBook {
        AddressBook::new(address(own, 1, 1, 1), stored.to_vec(), None)
    }

    #[test]
    fn an_old_row_of_the_ledger_does_not_undo_a_new_address() {
        let mut book = book(1, &[address(2, 100, 1, 1)]);
        book.told(NodeId(2), vec![address(2, 200, 2, 1)]);
        book.learn(address(2, 100, 1, 0));
        book.learn(address(2, 150, 2, 0));
        assert_eq!(book.of(NodeId(2)), Some(&address(2, 200, 2, 1)));
    }

    #[test]
    fn a_newer_row_of_the_ledger_keeps_the_host_name() {
        let mut book = book(1, &[address(2, 100, 1, 1)]);
        book.learn(address(2, 200, 2, 0));
        let known = book.of(NodeId(2)).unwrap();
        assert_eq!((known.addr.port(), known.text().as_str()), (200, "n2.test:100"));

        book.told(NodeId(2), vec![NodeAddress { host: None, ..address(2, 200, 2, 1) }]);
        assert_eq!(book.of(NodeId(2)).unwrap().text(), "127.0.0.1:200", "the node itself has given it up");
    }

    #[test]
    fn a_new_address_spreads_through_a_third_node() {
        let members = [1, 2, 3].map(NodeId).into();
        let mut moved = book(2, &[]);
        let mut between = book(1, &[moved.own().clone()]);
        let mut last = book(3, &[moved.own().clone()]);

        moved.move_to(SocketAddr::from(([127, 0, 0, 9], 9)));
        between.told(NodeId(2), moved.to_tell(&members));
        last.told(NodeId(1), between.to_tell(&members));
        assert_eq!(last.of(NodeId(2)), Some(moved.own()));
    }

    #[test]
    fn a_node_is_right_about_itself_and_nobody_else_is() {
        let mut book = book(1, &[address(2, 100, 9, 1)]);
        book.told(NodeId(2), vec![address(2, 200, 3, 1), address(1, 300, 9, 1)]);
        assert_eq!(book.of(NodeId(2)), Some(&address(2, 200, 3, 1)));
        assert_eq!((book.own().addr.port(), book.of(NodeId(1))), (1, None));
    }
}
