//! Exports and merges the rows of nodes after a split.

use crate::ledger::merge::join::join_nodes;
use crate::ledger::merge::{ChunkBuilder, parse_key};
use crate::ledger::{Event, Ledger};
use relais_protocol::cluster::history::Stamp;
use relais_protocol::cluster::merge::{MergeRow, Merged, renamed};
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::jobs::state::JobState;
use relais_protocol::nodes::node::{NodeRow, NodeState};

impl Ledger {
    /// Returns whether a takeover or a recovery has left this node behind, and its changes are still to be merged.
    #[must_use]
    pub fn awaits_merge_with(&self, row: &NodeRow) -> bool {
        let is_survivor = self.lineage().last().is_some_and(|history| history.node == row.id);
        if !self.is_merge_pending() || is_survivor || row.is_worker_only() || row.node_state == NodeState::Joining {
            return false;
        }

        // A takeover clears the numbers of the other journals. But a merge that was interrupted may have brought one back.
        let is_pair = || self.nodes().filter(|other| !other.is_worker_only()).count() == 2;
        row.facts.journal == 0 || (row.node_state == NodeState::Offline && is_pair())
    }

    pub(in crate::ledger) fn merge_node(&mut self, row: NodeRow, since: Stamp, merged: &mut Merged) {
        let id = row.id;
        if self.nodes.removed.contains_key(&id) {
            return;
        }
        self.reserve_node_id(id);
        let joined = match self.nodes.row(id) {
            Some(own) => {
                let joined = join_nodes(own, &row);
                if (NodeRow { changed: own.changed, ..joined.clone() }) == *own {
                    return;
                }
                let is_set_twice = own.set != row.set && own.set.changed > since && row.set.changed > since;
                merged.conflicts += u32::from(is_set_twice || own.changed > since && own.facts != row.facts);
                joined
            }
            None => row,
        };
        let has_restarted = self.nodes.row(id).is_some_and(|own| own.incarnation < joined.incarnation);
        let has_left = joined.node_state == NodeState::Left;
        self.nodes.insert(NodeRow { changed: self.stamp(), ..joined });
        if has_restarted || has_left {
            self.lose_attempts_on(id);
        }
        self.resolve_name_conflict(id, merged);
        self.events.push(Event::Node(id));
    }

    /// Renames a node if both sides admitted a node with the same name. The one with the higher id gets a new name.
    fn resolve_name_conflict(&mut self, id: NodeId, merged: &mut Merged) {
        let Some(name) = self.nodes.row(id).map(|row| row.name.clone()) else { return };
        let namesake = self.nodes.rows().find(|row| row.id != id && row.name == name).map(|row| row.id);
        let Some(other) = namesake else { return };
        let (later, stamp) = (id.max(other), self.stamp());
        if let Some(row) = self.nodes.change(later, stamp) {
            row.name = renamed(&row.name, later);
        }
        merged.conflicts += 1;
        self.events.push(Event::Node(later));
    }

    /// Takes over a running attempt of the other side. Returns `false` if its node has left or restarted.
    pub(in crate::ledger) fn adopt_attempt(&mut self, id: JobId, node: NodeId) -> bool {
        let Some(JobState::Running { incarnation, .. }) = self.jobs.read(&self.overlay, id).map(|job| job.state) else {
            return true;
        };
        if node == NodeId::EXTERNAL_WORKER {
            // The dispatcher grants it a lease, as after a failover.
            return true;
        }
        let Some(row) = self.nodes.row(node) else { return false };
        if row.incarnation > incarnation || row.node_state == NodeState::Left {
            return false;
        }
        if row.node_state == NodeState::Offline {
            // The dispatcher grants the node a lease. If it does not report within that time, the attempt is lost.
            let stamp = self.stamp();
            if let Some(row) = self.nodes.change(node, stamp) {
                row.node_state = NodeState::Suspect;
            }
            self.events.push(Event::Node(node));
        }
        true
    }

    pub(in crate::ledger) fn export_removed_nodes(
        &self,
        since: Stamp,
        after: Option<&[u8]>,
        chunk: &mut ChunkBuilder,
    ) -> bool {
        let after = parse_key(after).map(|bytes| NodeId(u32::from_be_bytes(bytes)));
        let mut rows = self.nodes.removed.values().filter(|row| Some(row.id) > after && row.changed > since);
        rows.all(|row| chunk.push(row.id.0.to_be_bytes().to_vec(), MergeRow::RemovedNode(row.clone())))
    }

    pub(in crate::ledger) fn export_nodes(&self, since: Stamp, after: Option<&[u8]>, chunk: &mut ChunkBuilder) -> bool {
        let after = parse_key(after).map(|bytes| NodeId(u32::from_be_bytes(bytes)));
        let rows = self.nodes.rows().filter(|row| Some(row.id) > after && row.changed > since);
        rows.into_iter().all(|row| chunk.push(row.id.0.to_be_bytes().to_vec(), MergeRow::Node(Box::new(row.clone()))))
    }
}
