//! Knows which [units](relais_protocol::nodes::units) the running attempts have, and gives out the free ones.
//!
//! If the cluster has a pool with the name of a resource, all nodes share its units. Otherwise each node has its own.

use crate::planted::is_planted;
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::jobs::spec::Requires;
use relais_protocol::nodes::node::NodeRow;
use relais_protocol::nodes::units::Units;
use std::collections::{BTreeMap, BTreeSet};

/// The units of one resource that an attempt has.
struct Held {
    units: Vec<String>,
    is_instance: bool,
}

/// The pools, and the units that are in use. This is an index of the running attempts.
#[derive(Default)]
pub(super) struct UnitTable {
    pub(super) pools: Units,
    /// By resource.
    held: BTreeMap<String, BTreeMap<(NodeId, JobId), Held>>,
    /// The units that are kept free in the current placement: resource, node and number.
    pub(super) kept_free: Vec<(String, NodeId, u32)>,
}

impl UnitTable {
    pub(super) fn occupy(&mut self, node: NodeId, job: JobId, units: &Units, is_instance: bool) {
        for (name, units) in units {
            self.held.entry(name.clone()).or_default().insert((node, job), Held { units: units.clone(), is_instance });
        }
    }

    pub(super) fn release(&mut self, node: NodeId, job: JobId) {
        self.held.retain(|_, held| {
            held.remove(&(node, job));
            !held.is_empty()
        });
    }

    /// Returns all units of a resource that an attempt on this node can get.
    pub(super) fn all<'a>(&'a self, row: &'a NodeRow, name: &str) -> &'a [String] {
        self.pools.get(name).or_else(|| row.facts.fields.units()?.get(name)).map_or(&[], Vec::as_slice)
    }

    /// Returns the attempts that have some of those.
    fn holders(&self, node: NodeId, name: &str) -> impl Iterator<Item = &Held> {
        let is_shared = self.pools.contains_key(name) && !is_planted("pool-for-each-node");
        let (first, last) = if is_shared { (NodeId(0), NodeId(u32::MAX)) } else { (node, node) };
        let range = (first, JobId(0))..=(last, JobId(u128::MAX));
        self.held.get(name).into_iter().flat_map(move |held| held.range(range.clone())).map(|(_, held)| held)
    }

    /// Returns how many of them are in use.
    pub(super) fn used(&self, node: NodeId, name: &str) -> u32 {
        self.holders(node, name).map(|held| held.units.len() as u32).sum()
    }

    /// Returns how many of them are not. After a pool has shrunk, units that it no longer has count as used, too.
    pub(super) fn unused(&self, row: &NodeRow, name: &str) -> u32 {
        (self.all(row, name).len() as u32).saturating_sub(self.used(row.id, name))
    }

    /// Returns how many of them a job can get now.
    fn free(&self, row: &NodeRow, name: &str) -> u32 {
        let is_shared = self.pools.contains_key(name);
        let kept = self.kept_free.iter().filter(|(kept, node, _)| kept == name && (is_shared || *node == row.id));
        self.unused(row, name).saturating_sub(kept.map(|(.., amount)| amount).sum())
    }

    /// Returns how many units a job lacks on a node now.
    pub(super) fn lack(&self, row: &NodeRow, requires: &Requires) -> u32 {
        requires.resources().map(|(name, amount)| amount.saturating_sub(self.free(row, name))).sum()
    }

    /// Returns whether an idle node has enough units.
    pub(super) fn has_enough(&self, row: &NodeRow, requires: &Requires) -> bool {
        requires.resources().all(|(name, amount)| amount as usize <= self.all(row, name).len())
    }

    /// Returns whether a node has enough units once its jobs have ended. The instances of services don't end.
    pub(super) fn will_have_enough(&self, row: &NodeRow, requires: &Requires) -> bool {
        requires.resources().all(|(name, amount)| {
            let of_services = self.holders(row.id, name).filter(|held| held.is_instance).map(|held| held.units.len());
            amount as usize + of_services.sum::<usize>() <= self.all(row, name).len()
        })
    }

    /// Returns the first free units for a job that has room on this node.
    pub(super) fn choose(&self, row: &NodeRow, requires: &Requires) -> Units {
        let first_free = |(name, amount): (&str, u32)| {
            let taken: BTreeSet<&String> = self.holders(row.id, name).flat_map(|held| &held.units).collect();
            let free = self.all(row, name).iter().filter(|unit| !taken.contains(unit));
            (name.to_owned(), free.take(amount as usize).cloned().collect())
        };
        requires.resources().map(first_free).collect()
    }
}
