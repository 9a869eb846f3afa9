//! The cluster's certificate authority (CA): each node trusts the CAs that the ledger names, each voter has their keys,
//! and the dispatcher leads the replacement of one CA by another. [`relais_core::rotation`] decides its steps.

use super::{Certificates, text};
use futures::future::join_all;
use relais_api::backend::{CertificateStatus, RotationStatus};
use relais_core::rotation::{self, Action, Survey};
use relais_host::failure::OperationFailed;
use relais_protocol::access::document::CA_ROTATION;
use relais_protocol::access::secret::Plaintext;
use relais_protocol::cluster::authority::{CaRotation, RotationStep};
use relais_protocol::ids::NodeId;
use relais_protocol::message::{Call, Control, ControlAnswer, NodeCertificates, Reply};
use relais_protocol::record::Record;
use relais_transport::identity::ClusterCa;
use std::time::Duration;

/// Time for a node to tell the state of its certificates.
const STATE_LIMIT: Duration = Duration::from_secs(2);

/// The certificates of all nodes; `None` for those that do not answer.
type States = Vec<(NodeId, Option<NodeCertificates>)>;

impl Certificates {
    /// Trusts the CAs that the ledger names, and gets their keys if this node is a voter.
    pub(super) async fn update_cas(&self) -> Result<(), String> {
        let guard = self.rotation.lock().await;
        if !self.trusts_cas_of_ledger() {
            if self.replica.has_ledger() {
                // After a start, the ledger can be older than the identity.
                self.client.clone().wait_until_fresh().await.map_err(text)?;
            }
            let rotation = self.node.ledger.read().ca_rotation();
            if let Some(rotation) = rotation {
                self.change_identity(|identity| {
                    identity.with_cas(&rotation.trusted(), "")?.with_old_ca(rotation.replaced())
                })
                .await?;
                tracing::info!(step = rotation.step.as_str(), "this node completed a step in the CA rotation");
            }
        }
        drop(guard);
        if self.node.election.view().is_voter && self.lacks_ca_key() {
            for voter in self.voters() {
                if let Ok(ControlAnswer::CaKey(keys)) = self.ask(voter, &Control::CaKey).await {
                    self.store_ca_keys(&keys).await?;
                }
                if !self.lacks_ca_key() {
                    break;
                }
            }
        }
        Ok(())
    }

    fn lacks_ca_key(&self) -> bool {
        self.identity().trusted().any(|ca| !ca.can_sign())
    }

    /// Stores those of the keys that belong to a trusted CA.
    pub(crate) async fn store_ca_keys(&self, keys: &str) -> Result<(), String> {
        if self.lacks_ca_key() {
            self.change_identity(|identity| identity.with_cas(&identity.ca_pem(), keys)).await?;
            if !self.lacks_ca_key() {
                tracing::info!("this node received the CA key");
            }
        }
        Ok(())
    }

    /// Gives the keys of the CAs to nodes that are about to become voters. Otherwise the keys could be lost with one
    /// machine, although the cluster seems to survive that. Nodes that don't get them now ask for them as voters.
    pub(crate) async fn give_ca_keys(&self, nodes: impl Iterator<Item = NodeId>) {
        let request = Control::StoreCaKeys(Plaintext(self.identity().ca_keys_pem()));
        let give = async |node| {
            if let Err(error) = self.ask(node, &request).await {
                tracing::info!(%node, error, "a new voter will receive the CA key later");
            }
        };
        join_all(nodes.map(give)).await;
    }

    fn trusts_cas_of_ledger(&self) -> bool {
        let (identity, stored) = (self.identity(), self.node.ledger.read().ca_rotation());
        rotation::is_followed(stored.as_ref(), &identity.ca_pem(), identity.old_ca.is_some())
    }

    /// Begins to replace the CA, unless that is under way. Only the dispatcher does it.
    ///
    /// # Errors
    /// Returns why it is not possible now, and what to do.
    pub(crate) async fn rotate_here(&self) -> Result<(), String> {
        let _guard = self.rotation.lock().await;
        let stored = self.node.ledger.read().ca_rotation();
        self.perform(rotation::begin(stored, self.identity().ca.certificate_pem())).await
    }

    async fn perform(&self, action: Action) -> Result<(), String> {
        match action {
            Action::CreateCa(old) => self.distribute_new_ca(old).await,
            Action::Store(rotation) => self.store(&rotation).await,
            Action::Wait | Action::Survey => Ok(()),
        }
    }

    /// Creates a CA that replaces `old`.
    async fn distribute_new_ca(&self, old: String) -> Result<(), String> {
        let ca = ClusterCa::create(self.identity().cluster, self.node.clock.unix()).map_err(text)?;
        let rotation = CaRotation { step: RotationStep::Distribute, new: ca.certificate_pem(), old };
        // The key is on the disk before another node trusts the CA.
        let key = ca.key_pem().unwrap_or_default();
        self.change_identity(|identity| identity.with_cas(&rotation.trusted(), &key)).await?;
        self.store(&rotation).await
    }

    async fn store(&self, rotation: &CaRotation) -> Result<(), String> {
        let record = Record::put_state(CA_ROTATION, rotation.to_string());
        let stored = self.node.dispatcher.propose(vec![record]).await;
        stored.map_err(|error| format!("the CA rotation could not be saved ({error:?}); try again"))?;
        tracing::info!(step = rotation.step.as_str(), "the certificate authority is being replaced");
        Ok(())
    }

    /// Begins the next step of the replacement when all nodes have done their part. Only the dispatcher does it.
    pub(super) async fn continue_rotation(&self) {
        let _guard = self.rotation.lock().await;
        let current = rotation::under_way(self.node.ledger.read().ca_rotation());
        let Some(current) = current.filter(|_| self.node.election.view().is_dispatcher) else { return };
        let has_new_key = self.identity().trusted().any(|ca| ca.can_sign() && ca.certificate_pem() == current.new);
        let mut action = rotation::next(&current, has_new_key, None);
        if action == Action::Survey {
            action = rotation::next(&current, has_new_key, Some(&self.survey(&current, self.all().await)));
        }
        if let Err(error) = self.perform(action).await {
            tracing::warn!(error, "could not continue replacing the certificate authority; trying again");
        }
    }

    fn survey(&self, rotation: &CaRotation, answers: States) -> Survey {
        let new = ClusterCa::from_pem(&rotation.new, None).map_or([0; 32], |ca| ca.sha256());
        Survey { new, answers, voters: self.node.election.view().voters.clone() }
    }

    /// Asks all nodes for the state of their certificates.
    async fn all(&self) -> States {
        let nodes: Vec<NodeId> = self.node.ledger.read().nodes().map(|row| row.id).collect();
        let state = async |node: NodeId| {
            if node == self.node.id {
                return (node, Some(self.own()));
            }
            match self.node.call(node, &Call::Certificates, STATE_LIMIT).await {
                Some(Reply::Certificates(state)) => (node, Some(*state)),
                _ => (node, None),
            }
        };
        join_all(nodes.into_iter().map(state)).await
    }

    /// Returns the CA and the certificates of all nodes.
    pub(crate) async fn status(&self) -> CertificateStatus {
        let (states, ca) = (self.all().await, self.identity().ca.clone());
        let rotation = rotation::under_way(self.node.ledger.read().ca_rotation());
        CertificateStatus {
            authority: ca.certificate_pem(),
            authority_expires_at: self.authority_ends(),
            rotation: rotation.map(|rotation| RotationStatus {
                step: rotation.step,
                waiting_for: self.survey(&rotation, states.clone()).unfinished(rotation.step),
            }),
            nodes: states,
        }
    }

    /// Begins to replace the CA, wherever the dispatcher is.
    pub(crate) async fn rotate(&self) -> Result<(), OperationFailed> {
        let dispatcher = self.node.election.view().dispatcher.ok_or_else(|| self.client.why_no_dispatcher())?;
        if dispatcher == self.node.id {
            return Ok(self.rotate_here().await?);
        }
        self.node.ask(dispatcher, &Call::RotateCa, super::ANSWER_LIMIT).await.map(drop)
    }
}
