//! The cluster's certificate authority (CA): each node trusts the CAs that the ledger names, each voter has their keys,
//! and the dispatcher leads the replacement of one CA by another.

use super::{Certificates, text};
use futures::future::join_all;
use relais_api::backend::{CertificateStatus, RotationStatus};
use relais_protocol::authority::{CA_SETTING, CaRotation, RotationStep};
use relais_protocol::ids::NodeId;
use relais_protocol::message::{Call, Control, ControlAnswer, NodeCertificates, Reply};
use relais_protocol::record::{RENEWAL_SINCE, Record};
use relais_protocol::secret::Plaintext;
use relais_transport::identity::{ClusterCa, Validity};
use std::collections::BTreeSet;
use std::time::Duration;

/// Time for a node to tell the state of its certificates.
const STATE_LIMIT: Duration = Duration::from_secs(2);

/// The certificates of all nodes; `None` for those that do not answer.
type States = Vec<(NodeId, Option<NodeCertificates>)>;

/// Returns the nodes that have not done their part of the current step. `new` is the new CA.
fn unfinished(step: RotationStep, new: [u8; 32], states: &States, voters: &BTreeSet<NodeId>) -> Vec<NodeId> {
    let is_done = |node: &NodeId, state: &NodeCertificates| match step {
        RotationStep::Distribute => {
            state.trusted.contains(&new) && (!voters.contains(node) || state.keys.contains(&new))
        }
        RotationStep::Renew => state.node.1 == new && state.http.is_none_or(|(_, issuer)| issuer == new),
        RotationStep::Done => true,
    };
    let left = states.iter().filter(|(node, state)| !state.as_ref().is_some_and(|state| is_done(node, state)));
    left.map(|(node, _)| *node).collect()
}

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
                tracing::info!(
                    step = rotation.step.as_str(),
                    "this node follows the change of the certificate authority"
                );
            }
        }
        drop(guard);
        if self.node.election.view().is_voter && self.lacks_ca_key() {
            for voter in self.voters(0) {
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
                tracing::info!("this node has the key of the certificate authority");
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
                tracing::info!(%node, error, "a new voter will get the key of the certificate authority later");
            }
        };
        join_all(nodes.map(give)).await;
    }

    fn trusts_cas_of_ledger(&self) -> bool {
        let (identity, rotation) = (self.identity(), self.node.ledger.read().ca_rotation());
        rotation.is_none_or(|rotation| {
            identity.ca_pem() == rotation.trusted() && identity.old_ca.is_some() == rotation.replaced().is_some()
        })
    }

    /// Begins to replace the CA, unless that is under way. Only the dispatcher does it.
    ///
    /// # Errors
    /// Returns why it is not possible now, and what to do.
    pub(crate) async fn rotate_here(&self) -> Result<(), String> {
        let _guard = self.rotation.lock().await;
        let rotation = {
            let ledger = self.node.ledger.read();
            ledger.check_rules(RENEWAL_SINCE, self.node.clock.unix())?;
            ledger.ca_rotation()
        };
        match rotation {
            Some(rotation) if rotation.step != RotationStep::Done => Ok(()),
            _ => self.distribute_new_ca(self.identity().ca.certificate_pem()).await,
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
        let record = Record::Setting { key: CA_SETTING.to_owned(), value: rotation.to_string() };
        let stored = self.node.dispatcher.propose(vec![record]).await;
        stored.map_err(|error| {
            format!("the change of the certificate authority was not stored ({error:?}); try again")
        })?;
        tracing::info!(step = rotation.step.as_str(), "the certificate authority is being replaced");
        Ok(())
    }

    /// Begins the next step of the replacement when all nodes have done their part. Only the dispatcher does it.
    pub(super) async fn continue_rotation(&self) {
        let _guard = self.rotation.lock().await;
        let rotation = self.node.ledger.read().ca_rotation().filter(|rotation| rotation.step != RotationStep::Done);
        let Some(rotation) = rotation.filter(|_| self.node.election.view().is_dispatcher) else { return };
        let continued = match rotation.step {
            // Every voter was asked for the key. The one that had it is gone, and nothing depends on that CA yet.
            RotationStep::Distribute if self.lacks_key_of(&rotation.new) => self.distribute_new_ca(rotation.old).await,
            _ if !self.unfinished(&rotation, &self.all().await).is_empty() => Ok(()),
            RotationStep::Distribute => self.store(&CaRotation { step: RotationStep::Renew, ..rotation }).await,
            _ => self.store(&CaRotation { step: RotationStep::Done, ..rotation }).await,
        };
        if let Err(error) = continued {
            tracing::warn!(error, "could not continue to replace the certificate authority; trying again");
        }
    }

    fn lacks_key_of(&self, certificate: &str) -> bool {
        !self.identity().trusted().any(|ca| ca.can_sign() && ca.certificate_pem() == certificate)
    }

    fn unfinished(&self, rotation: &CaRotation, states: &States) -> Vec<NodeId> {
        let new = ClusterCa::from_pem(&rotation.new, None).map_or([0; 32], |ca| ca.sha256());
        unfinished(rotation.step, new, states, &self.node.election.view().voters)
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
        let rotation = self.node.ledger.read().ca_rotation().filter(|rotation| rotation.step != RotationStep::Done);
        CertificateStatus {
            authority: ca.certificate_pem(),
            authority_expires_at: Validity::of(ca.certificate()).map(|validity| validity.until).unwrap_or_default(),
            rotation: rotation.map(|rotation| RotationStatus {
                step: rotation.step,
                waiting_for: self.unfinished(&rotation, &states),
            }),
            nodes: states,
        }
    }

    /// Begins to replace the CA, wherever the dispatcher is.
    pub(crate) async fn rotate(&self) -> Result<(), String> {
        let dispatcher = self.node.election.view().dispatcher.ok_or_else(|| self.client.why_no_dispatcher())?;
        if dispatcher == self.node.id {
            return self.rotate_here().await;
        }
        match self.node.call(dispatcher, &Call::RotateCa, super::ANSWER_LIMIT).await {
            Some(Reply::RotatingCa) => Ok(()),
            Some(Reply::Failed(reason)) => Err(reason),
            _ => Err("the dispatcher did not answer; try again".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use relais_protocol::time::UnixMs;

    #[test]
    fn a_step_ends_when_all_nodes_have_done_their_part() {
        let (old, new) = ([1; 32], [2; 32]);
        let state = |trusted: &[[u8; 32]], keys: &[[u8; 32]], own, http: Option<[u8; 32]>| NodeCertificates {
            node: (UnixMs(0), own),
            http: http.map(|http| (UnixMs(0), http)),
            trusted: trusted.to_vec(),
            keys: keys.to_vec(),
        };
        let left = |step, states: [Option<NodeCertificates>; 3]| {
            let states: States = (1..).map(NodeId).zip(states).collect();
            unfinished(step, new, &states, &[NodeId(1), NodeId(2)].into())
                .into_iter()
                .map(|node| node.0)
                .collect::<Vec<_>>()
        };
        let ready = || Some(state(&[old, new], &[old, new], old, None));
        let without_key = || Some(state(&[old, new], &[old], old, None));
        assert_eq!(left(RotationStep::Distribute, [ready(), ready(), None]), [3], "it does not answer");
        assert_eq!(
            left(RotationStep::Distribute, [ready(), without_key(), without_key()]),
            [2],
            "a voter needs the key"
        );
        assert_eq!(left(RotationStep::Distribute, [ready(), ready(), Some(state(&[old], &[], old, None))]), [3]);
        let renewed = |http| Some(state(&[old, new], &[], new, http));
        assert_eq!(left(RotationStep::Renew, [renewed(None), renewed(Some(new)), renewed(Some(old))]), [3]);
        assert_eq!(left(RotationStep::Renew, [ready(), renewed(None), renewed(None)]), [1]);
    }
}
