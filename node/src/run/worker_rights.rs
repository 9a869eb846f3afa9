//! Decides what a worker-only node may ask of other nodes.
//!
//! Such a node may run on a machine that the cluster's admin doesn't control, so the receiver enforces these rules. The node may
//! run and report on the attempts that were assigned to it, keep its membership alive, and leave. Everything else is rejected.
//! The matches have no wildcard arm, so a new call doesn't compile until it has a rule.
//!
//! The API authenticates the HTTP requests that such a node forwards, and the dispatcher checks who asks for an attempt's input.

mod records;

use crate::base::node::Node;
use relais_core::ledger::Ledger;
use relais_protocol::access::secret::SealedFor;
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::message::{Call, Control, Report};
use relais_workflow::Versions;

/// The answer to everything that is rejected.
pub(super) const REJECTED: &str = "a worker-only node isn't allowed to do this; send the request to a voter";

/// The rights of one worker-only node.
pub(super) struct WorkerRights<'a> {
    /// The node that enforces them.
    pub(super) node: &'a Node,
    pub(super) versions: &'a Versions,
    pub(super) worker: NodeId,
}

impl WorkerRights<'_> {
    /// Returns the part of a call that the worker may make, or `None` if the call is rejected.
    pub(super) fn restrict_call(&self, call: Call) -> Option<Call> {
        match call {
            Call::Propose(records) => self.restrict_records(records).map(Call::Propose),
            // One job that was deleted meanwhile must not cost the others their checkpoints.
            Call::JobCheckpoints(mut checkpoints) => {
                let ledger = self.node.ledger.read();
                checkpoints.retain(|checkpoint| self.was_assigned(&ledger, checkpoint.job, checkpoint.fence));
                Some(Call::JobCheckpoints(checkpoints))
            }
            Call::RemoveNode { node, .. } => (node == self.worker).then_some(call),
            // A checkpoint can contain a secret of its job.
            Call::Seal(ref place, _) => (*place == SealedFor::Job).then_some(call),
            // The dispatcher hands these out per attempt.
            Call::AttemptInput(..) | Call::KeptStore(_) => Some(call),
            // A file or a token is named by its SHA-256, which can't be guessed. A token's hash is no credential.
            Call::FilePiece(..) | Call::TokenLookup { .. } => Some(call),
            // The dispatcher checks the attempts in these, and a piece is named by its file's hash.
            Call::Artifacts(_) => Some(call),
            // These change nothing, and their replies contain neither jobs nor secrets.
            Call::ReadIndex
            | Call::Lineage
            | Call::ClusterMetadata { .. }
            | Call::RemovedNodes
            | Call::Known(_)
            | Call::ConnectionUsers => Some(call),
            Call::Handover(_)
            | Call::Actors
            | Call::Drill { .. }
            | Call::RemoveVoter(..)
            | Call::JournalSummary
            | Call::Recover(_)
            | Call::Progress(_)
            | Call::Lease(_)
            | Call::Withdraw(_)
            | Call::Heartbeat(_)
            | Call::Retire
            | Call::Certificates
            | Call::Checkup
            | Call::Outbox(..)
            | Call::RotateCa
            | Call::ExchangeKeys(_)
            | Call::RotateKey
            | Call::Mask(..)
            | Call::Deliveries(_)
            | Call::Workers
            | Call::SecretsOf(..)
            | Call::StoreOutput(_) => None,
        }
    }

    /// Like [`WorkerRights::restrict_call`], for a request on the control stream.
    pub(super) fn restrict_control(&self, control: Control) -> Option<Control> {
        match control {
            Control::Addresses(mut addresses) => {
                addresses.retain(|address| address.node == self.worker);
                Some(Control::Addresses(addresses))
            }
            // Admission needs a join token or the node's key, and an HTTP certificate omits the names of other nodes.
            Control::Admit(_) | Control::HttpCertificate(_) | Control::Peers | Control::Time => Some(control),
            Control::PreVoteRequest(_)
            | Control::StartElection { .. }
            | Control::CaKey
            | Control::StoreCaKeys(_)
            | Control::RowHash => None,
        }
    }

    /// Removes the results of attempts that weren't assigned to the worker, and returns those attempts. An honest worker has such
    /// results too, for example after their jobs were deleted.
    pub(super) fn remove_foreign_results(&self, report: &mut Report) -> Vec<(JobId, Fence)> {
        let ledger = self.node.ledger.read();
        let foreign = report.finished.extract_if(.., |finish| {
            finish.node != self.worker || !self.was_assigned(&ledger, finish.job, finish.fence)
        });
        foreign.map(|finish| (finish.job, finish.fence)).collect()
    }

    /// Returns whether the worker may store a copy of this job's output. The copy of a deleted job is removed soon anyway.
    pub(super) fn may_store_output_of(&self, job: JobId) -> bool {
        let job = self.node.ledger.read().job(job);
        job.is_none_or(|job| job.attempts.iter().any(|attempt| attempt.node == self.worker))
    }

    /// Returns whether this attempt is running on the worker, or once did.
    fn was_assigned(&self, ledger: &Ledger, job: JobId, fence: Fence) -> bool {
        if let Some((_, node)) = ledger.running_job(job, fence) {
            return node == self.worker;
        }
        let attempts = ledger.job(job).map(|job| job.attempts).unwrap_or_default();
        attempts.iter().any(|attempt| attempt.fence == fence && attempt.node == self.worker)
    }
}
