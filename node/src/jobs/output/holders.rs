//! Which nodes keep copies of a job's output. That follows from the job's id and the list of nodes, so it is stored
//! nowhere.
//!
//! Each job ranks the nodes in its own order (rendezvous hashing). When nodes come or go, most copies are still where
//! the new ranking says. The others are found a little further down.

use crate::base::node::failure_domain;
use relais_core::ledger::Ledger;
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::nodes::node::{NodeRow, NodeState};
use relais_protocol::time::UnixMs;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A node that can keep copies of another node's output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Holder {
    pub(super) node: NodeId,
    /// Whether it fails together with the node that has the output.
    pub(super) shares_fate: bool,
    pub(super) is_online: bool,
}

/// Returns the nodes that can keep copies of the output of `source`. Nodes that have been gone for longer than the
/// setting `replace_after` are left out. So are worker-only nodes, which get no data but that of their own jobs.
pub(super) fn holders(ledger: &Ledger, source: NodeId, now: UnixMs) -> Vec<Holder> {
    let domain = ledger.node(source).map(failure_domain);
    let patience_ms = ledger.settings().replace_after_ms;
    let stays = |row: &&NodeRow| match row.node_state {
        NodeState::Online | NodeState::Suspect | NodeState::Leaving => true,
        NodeState::Offline | NodeState::Left => now.0.saturating_sub(row.since.0) <= patience_ms,
        NodeState::Joining => false,
    };
    let can_hold = |row: &&NodeRow| row.id != source && !row.facts.witness && !row.is_worker_only() && stays(row);
    let holder = |row: &NodeRow| Holder {
        node: row.id,
        shares_fate: domain == Some(failure_domain(row)),
        is_online: row.node_state == NodeState::Online,
    };
    ledger.nodes().filter(can_hold).map(holder).collect()
}

/// Returns the nodes in the order in which they keep copies of this job's output.
pub(super) fn rank(job: JobId, holders: &[Holder]) -> Vec<NodeId> {
    let score = |node: NodeId| xxh3_64_with_seed(&job.0.to_be_bytes(), u64::from(node.0));
    let mut ranked: Vec<(bool, u64, NodeId)> =
        holders.iter().map(|holder| (holder.shares_fate, score(holder.node), holder.node)).collect();
    ranked.sort_unstable();
    ranked.into_iter().map(|(.., node)| node).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOBS: u128 = 10_000;

    fn nodes(ids: impl IntoIterator<Item = u32>) -> Vec<Holder> {
        let holder = |id| Holder { node: NodeId(id), shares_fate: id > 100, is_online: true };
        ids.into_iter().map(holder).collect()
    }

    #[test]
    fn copies_are_spread_evenly_and_away_from_their_source() {
        let all = nodes([1, 2, 3, 4, 101, 102]);
        for node in 1..=4 {
            let first = (0..JOBS).filter(|job| rank(JobId(*job), &all)[0] == NodeId(node)).count() as u128;
            assert!(first.abs_diff(JOBS / 4) < JOBS / 40, "node {node} is the first of {first}");
        }
        assert!((0..JOBS).all(|job| rank(JobId(job), &all)[4..].iter().all(|node| node.0 > 100)));
    }

    #[test]
    fn few_copies_are_elsewhere_after_a_node_has_come_or_gone() {
        let (before, after) = (nodes(1..=9), nodes(2..=10));
        let mut moved = 0;
        for job in (0..JOBS).map(JobId) {
            let (old, new) = (rank(job, &before)[0], rank(job, &after));
            if old != NodeId(1) {
                let place = new.iter().position(|node| *node == old);
                assert!(place <= Some(1), "one node came, so at most one is before the old holder");
                moved += u128::from(place == Some(1));
            }
        }
        assert!((JOBS / 20..JOBS / 5).contains(&moved), "{moved} have another first holder");
    }
}
