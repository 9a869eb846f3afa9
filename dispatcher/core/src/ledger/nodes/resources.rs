//! Resources of jobs and nodes. All calculations use integers, so that every replica gets the same result.

use relais_protocol::jobs::spec::Requires;
use relais_protocol::nodes::node::NodeRow;

/// An amount of slots, CPU and memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Resources {
    /// The number of slots.
    pub slots: u32,
    /// CPU time in thousandths of a core.
    pub cpu_millis: u64,
    /// Memory in bytes.
    pub memory_bytes: u64,
}

/// Returns the used share in thousandths.
fn permille(used: u64, all: u64) -> u64 {
    used.saturating_mul(1_000) / all.max(1)
}

impl Resources {
    /// Returns the resources that an attempt needs.
    pub(in crate::ledger) fn required_by(requires: &Requires) -> Self {
        Self {
            slots: requires.slots,
            cpu_millis: requires.cpu_millis.into(),
            memory_bytes: if crate::planted::is_planted("memory-ignored") { 0 } else { requires.memory_bytes },
        }
    }

    /// Returns the total resources of a node.
    pub(in crate::ledger) fn capacity_of(row: &NodeRow) -> Self {
        let facts = &row.facts;
        Self { slots: row.slots(), cpu_millis: facts.cpu_millis.into(), memory_bytes: facts.memory_bytes }
    }

    pub(super) fn add(&mut self, demand: Self) {
        self.slots += demand.slots;
        self.cpu_millis += demand.cpu_millis;
        self.memory_bytes += demand.memory_bytes;
    }

    pub(super) fn subtract(&mut self, other: Self) {
        self.slots = self.slots.saturating_sub(other.slots);
        self.cpu_millis = self.cpu_millis.saturating_sub(other.cpu_millis);
        self.memory_bytes = self.memory_bytes.saturating_sub(other.memory_bytes);
    }

    /// Returns the part of `capacity` that is free if `self` is in use, and 0 where more is used than available.
    pub(super) fn remaining_of(self, mut capacity: Self) -> Self {
        capacity.subtract(self);
        capacity
    }

    /// Returns whether `demand` still fits into `capacity` if `self` is in use. Resources that `demand` does not need
    /// are ignored. This matters after a split: both sides may have filled a node, which can then be over capacity in
    /// one resource and still have some of another.
    pub(in crate::ledger) fn has_room(self, capacity: Self, demand: Self) -> bool {
        let left = self.remaining_of(capacity);
        demand.slots <= left.slots && demand.cpu_millis <= left.cpu_millis && demand.memory_bytes <= left.memory_bytes
    }

    /// Returns how much of `demand` does not fit into `capacity` if `self` is in use: the sum of the shares of its resources.
    pub(super) fn lack(self, capacity: Self, demand: Self) -> u64 {
        let missing = self.remaining_of(capacity).remaining_of(demand);
        permille(missing.slots.into(), demand.slots.into())
            + permille(missing.cpu_millis, demand.cpu_millis)
            + permille(missing.memory_bytes, demand.memory_bytes)
    }

    /// Returns the used share of the scarcest resource, in thousandths.
    pub(in crate::ledger) fn fullness(self, capacity: Self) -> u64 {
        let slots = permille(self.slots.into(), capacity.slots.into());
        let cpu = permille(self.cpu_millis, capacity.cpu_millis);
        slots.max(cpu).max(permille(self.memory_bytes, capacity.memory_bytes))
    }
}
