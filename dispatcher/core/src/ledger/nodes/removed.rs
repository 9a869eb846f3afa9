//! Nodes that were removed from the cluster. A small row remains of each. So every node refuses its certificate, its key
//! can't join again, and its old attempts still show its name.

use crate::ledger::{Event, Ledger, LoadError};
use crate::rows::{Rows, tables};
use relais_protocol::access::document::{DocumentChange, DocumentKind, SECRET_KEY};
use relais_protocol::access::secret::CurrentKey;
use relais_protocol::alerts::alert::Subject;
use relais_protocol::codec;
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::job::{ErrorKind, Job};
use relais_protocol::jobs::state::JobState;
use relais_protocol::nodes::node::RemovedNode;
use relais_protocol::reason::why;
use relais_protocol::record::{Outcome, Refusal};
use std::collections::BTreeMap;
use std::sync::Arc;

/// All removed nodes. Readers can keep a copy at no cost.
pub type RemovedNodes = Arc<BTreeMap<NodeId, RemovedNode>>;

pub(super) fn load(rows: &dyn Rows) -> Result<RemovedNodes, LoadError> {
    tables::load_table(rows, tables::REMOVED_NODE, |row: &RemovedNode| row.id).map(Arc::new)
}

impl Ledger {
    /// Returns the nodes that were removed from the cluster.
    #[must_use]
    pub fn removed_nodes(&self) -> &RemovedNodes {
        &self.nodes.removed
    }

    pub(in crate::ledger) fn remove_node(&mut self, id: NodeId) -> Outcome {
        if self.nodes.removed.contains_key(&id) {
            return Outcome::Done;
        }
        let Some(row) = self.nodes.row(id) else { return Outcome::Refused(Refusal::NoSuchNode) };
        if self.dispatches(id) {
            return Outcome::Refused(Refusal::NodeDispatches);
        }
        let (name, key_hash) = (row.name.clone(), row.key_hash);
        if row.is_ephemeral() {
            self.keep_key_for_secrets();
        }
        self.save_overrides(id);
        self.store_removed_node(RemovedNode { id, name, key_hash, at: self.now(), changed: self.stamp() });
        Outcome::Done
    }

    /// Lets the current key outlast one more removal. An ephemeral node never had it, and since keys are never deleted, a new one
    /// for each such node would pile up.
    fn keep_key_for_secrets(&mut self) {
        let removed = self.nodes.removed.len();
        let Some(key) = self.current_key().filter(|key| key.removed_nodes == removed) else { return };

        let text = CurrentKey { removed_nodes: removed + 1, ..key }.to_string();
        self.change_document(DocumentChange::put(DocumentKind::State.named(SECRET_KEY), text, None));
    }

    /// Removes a node that the other side of a split has removed. The node that merges remains.
    pub(in crate::ledger) fn merge_removed_node(&mut self, row: RemovedNode) {
        self.reserve_node_id(row.id);
        if !self.nodes.removed.contains_key(&row.id) && !self.dispatches(row.id) {
            self.store_removed_node(RemovedNode { changed: self.stamp(), ..row });
        }
    }

    fn dispatches(&self, id: NodeId) -> bool {
        self.dispatcher().is_some_and(|(dispatcher, _)| dispatcher == id)
    }

    /// Replaces the row of a node. Its attempts are lost, and jobs that could only run there fail.
    fn store_removed_node(&mut self, row: RemovedNode) {
        let id = row.id;
        let key = tables::key(tables::REMOVED_NODE, &id.0.to_be_bytes());
        self.overlay.write(key, Some(codec::encode(codec::FORMAT, &row)));
        Arc::make_mut(&mut self.nodes.removed).insert(id, row);
        self.lose_attempts_on(id);
        let bound = self.queues.jobs_bound_to(id);
        for job in bound {
            if let Some(job) = self.take_job(job) {
                self.change_state(job, JobState::Queued);
            }
        }
        if let Some(row) = self.nodes.row(id) {
            let name = row.name.clone();
            self.close_alerts_on_node(&name);
            self.close_alerts_of(&Subject::Node(name), &why::removed());
        }
        self.nodes.remove(id);
        self.events.push(Event::NodeRemoved(id));
    }

    /// Returns the removed node that is the only one on which this job may run.
    pub(in crate::ledger) fn removed_node_of(&self, job: &Job) -> Option<&RemovedNode> {
        if self.nodes.removed.is_empty() {
            return None;
        }
        self.nodes.removed.get(&job.spec.options().requires.node?)
    }

    /// Returns `state`, or `Failed` if the job would wait for a node that was removed.
    pub(in crate::ledger) fn fail_if_node_is_removed(&self, job: &mut Job, state: JobState) -> JobState {
        let waits = matches!(state, JobState::Queued | JobState::Retrying { .. });
        let Some(node) = self.removed_node_of(job).filter(|_| waits) else { return state };
        job.error = Some(self.job_error(ErrorKind::Lost, why::only_node_removed(&node.name)));
        JobState::Failed
    }
}
