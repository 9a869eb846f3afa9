//! Admits new nodes: the journal checks the join token, and the cluster's certificate authority signs the node's key. Nodes
//! that have joined renew their certificates with the same request.

use crate::base::client::DispatcherClient;
use crate::base::node::Node;
use crate::cluster::certificate_request::{CERTIFICATE_DAYS, JoinReply, JoinRequest};
use crate::cluster::removal::Removal;
use crate::cluster::voters::Voters;
use bytes::Bytes;
use relais_host::failure::OperationFailed::{self, Refused, Unavailable};
use relais_host::failure::ProposeFailed;
use relais_journal::Journal;
use relais_protocol::access::token::{Token, TokenRole};
use relais_protocol::codec;
use relais_protocol::feature::too_old;
use relais_protocol::ids::NodeId;
use relais_protocol::message::{Control, ControlAnswer};
use relais_protocol::nodes::node::NodeRow;
use relais_protocol::record::{Join, Outcome, Record, Refusal};
use relais_transport::identity::{ClusterCa, JoinToken, SecretHash, node_of_certificate, public_key_of, sha256};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Admits new nodes.
pub(crate) struct Admission {
    node: Arc<Node>,
    client: Arc<DispatcherClient>,
    voters: Arc<Voters>,
    removal: Arc<Removal>,
}

impl Admission {
    /// Creates the service. It does nothing until its methods are called.
    #[must_use]
    pub(crate) fn new(
        node: Arc<Node>,
        client: Arc<DispatcherClient>,
        voters: Arc<Voters>,
        removal: Arc<Removal>,
    ) -> Arc<Self> {
        Arc::new(Self { node, client, voters, removal })
    }
}

/// Size limit of a join request and of its reply.
const JOIN_BYTES_MAX: usize = 64 << 10;
/// Time for the dispatcher to admit a node.
const ADMIT_LIMIT: Duration = Duration::from_secs(4);

/// Explains why a join was not committed, and what to do.
fn join_not_committed(error: &ProposeFailed) -> OperationFailed {
    let next = match error {
        ProposeFailed::NoDispatcher(_) => {
            return Unavailable(format!("{error}; try again once a dispatcher is elected"));
        }
        ProposeFailed::TimedOut(_) => return Unavailable(format!("{error}; try again")),
        ProposeFailed::DiskFull => "free some space (`relais doctor` shows where), and try again",
        ProposeFailed::Refused(_) => "then try again",
        ProposeFailed::TooLong(_) => "use a shorter --name",
    };
    Refused(format!("{error}; {next}"))
}

/// Explains why the cluster refused a node, and what to do.
fn join_refused(outcome: Option<&Outcome>, name: &str) -> OperationFailed {
    Refused(match outcome {
        Some(Outcome::Refused(Refusal::TokenUnknown)) => {
            "the join token is unknown, revoked or expired; create a new one with `relais token create`, and add \
             `--worker-only` if this node is a remote worker"
                .to_owned()
        }
        Some(Outcome::Refused(Refusal::NameTaken)) => format!(
            "the name `{name}` is taken by another node in this cluster; use a different --name, or, if this is the same \
             node, start it with its old data directory"
        ),
        Some(Outcome::Refused(Refusal::WorkerOnlyToken)) => {
            "this join token admits only worker-only nodes; add --worker-only, or create another token with `relais \
             token create`"
                .to_owned()
        }
        Some(Outcome::Refused(Refusal::EphemeralToken)) => {
            "this join token admits only ephemeral nodes; add --ephemeral, or create another token with `relais token \
             create`"
                .to_owned()
        }
        Some(Outcome::Refused(Refusal::KeyRemoved)) => {
            "this machine is using the key of a node that was removed from the cluster; start the node with an empty --data-dir"
                .to_owned()
        }
        Some(Outcome::Refused(Refusal::NotBootstrapped | Refusal::StaleTerm)) => {
            return "the cluster's dispatcher has just been elected; try again in a moment".into();
        }
        other => {
            format!("the cluster sent an unexpected response ({other:?}); check the dispatcher's log and try again")
        }
    })
}

/// Returns the public key of a signing request. The request itself differs each time, because its signature is
/// randomized.
fn public_key(request: &[u8]) -> Vec<u8> {
    use x509_parser::prelude::FromDer;
    match x509_parser::certification_request::X509CertificationRequest::from_der(request) {
        Ok((_, parsed)) => parsed.certification_request_info.subject_pki.raw.to_vec(),
        Err(_) => request.to_vec(),
    }
}

/// Validity of a new cluster's first join token, in ms.
const TOKEN_MS: u64 = 24 * 3_600_000;

impl Admission {
    /// Answers a join request, or forwards it to a node that can.
    pub(crate) async fn answer(self: Arc<Self>, remote: SocketAddr, request: Bytes) -> Bytes {
        let reply = match codec::decode::<JoinRequest>(codec::FORMAT, &request, JOIN_BYTES_MAX) {
            Ok(join) => {
                let can_sign = self.node.identity.read().ca.can_sign();
                let reply = match node_of_certificate(&join.secret) {
                    _ if !can_sign => match self.forward(request).await {
                        Ok(reply) => return reply,
                        Err(failed) => Err(failed),
                    },
                    Some((_, node)) => self.renew(node, &join).await,
                    None => self.clone().admit(&join).await,
                };
                reply.unwrap_or_else(JoinReply::from)
            }
            Err(error) => JoinReply::Refused(format!(
                "the join request can't be decoded ({error}) because the new node runs a different version; install the \
                 cluster's version, relais {}, and try again",
                env!("CARGO_PKG_VERSION")
            )),
        };
        match &reply {
            JoinReply::Admitted { node, .. } => tracing::info!(%remote, %node, "issued a node certificate"),
            JoinReply::Refused(reason) => tracing::warn!(%remote, reason, "refused a join request"),
            JoinReply::Unavailable(reason) => tracing::warn!(%remote, reason, "a join request can't be accepted yet"),
        }
        codec::encode(codec::FORMAT, &reply).into()
    }

    async fn forward(&self, request: Bytes) -> Result<Bytes, OperationFailed> {
        let dispatcher = self.node.election.view().dispatcher;
        let dispatcher =
            dispatcher.ok_or("there is no dispatcher at the moment; try again, or join through another node")?;
        match self.node.control(dispatcher, &Control::Admit(request.to_vec()), ADMIT_LIMIT).await {
            Ok(ControlAnswer::Admitted(reply)) => Ok(reply.into()),
            _ => Err("the dispatcher did not respond; try again".into()),
        }
    }

    /// Waits until this node's ledger has all that the cluster has committed.
    async fn catch_up(&self) -> Result<(), OperationFailed> {
        let fresh = self.client.clone().wait_until_fresh().await;
        fresh.map_err(|error| Unavailable(format!("{error}; try again once a dispatcher is elected")))
    }

    async fn admit(self: Arc<Self>, join: &JoinRequest) -> Result<JoinReply, OperationFailed> {
        self.catch_up().await?;
        if let Some(why) = too_old(&join.version, self.node.ledger.read().rules()) {
            return Err(Refused(format!("this node {why}")));
        }

        let record = Self::record_of(join);
        let mut outcome = self.commit(record.clone()).await?;
        if outcome == Some(Outcome::Refused(Refusal::NameTaken)) {
            self.check_may_replace(join)?;
            self.removal.clone().free_name(&join.name, join.fields.ephemeral().is_some()).await?;
            outcome = self.commit(record).await?;
        }
        let Some(Outcome::Joined { node }) = outcome else { return Err(join_refused(outcome.as_ref(), &join.name)) };
        // The new node must get the CAs that the cluster trusts now.
        self.catch_up().await?;
        self.sign(node, join)
    }

    /// Taking a stopped node's name removes that node. A token for workers may only do that to a node of the kind that it admits.
    fn check_may_replace(&self, join: &JoinRequest) -> Result<(), OperationFailed> {
        let (ledger, name) = (self.node.ledger.read(), &join.name);
        let secret_hash = SecretHash::of(&join.secret).0;
        let token = ledger.tokens().find(|token| token.hash == secret_hash);
        let Some((token, old)) = token.zip(ledger.nodes().find(|row| row.name == *name)) else {
            return Err(
                "the join token was just removed, or the node that previously had this name is gone; try again".into(),
            );
        };

        let is_alike = old.is_worker_only() && old.limits() == token.fields.worker_limits();
        if token.fields.worker_only().is_none() || is_alike {
            return Ok(());
        }
        Err(Refused(format!(
            "the name `{name}` is taken by a node that this join token can't replace; use a different --name, or ask a \
             cluster admin to run `relais node delete {name}`"
        )))
    }

    fn record_of(request: &JoinRequest) -> Record {
        let join = Box::new(Join {
            name: request.name.clone(),
            secret_hash: SecretHash::of(&request.secret).0,
            key_hash: sha256(&public_key(&request.signing_request)),
        });
        if request.fields.ephemeral().is_some() {
            Record::JoinEphemeral(join)
        } else if request.fields.worker_only().is_some() {
            Record::JoinWorkerOnly(join)
        } else {
            Record::Join(join)
        }
    }

    async fn commit(&self, join: Record) -> Result<Option<Outcome>, OperationFailed> {
        let committed = self.client.clone().propose(vec![join]).await;
        committed
            .map(|committed| committed.outcomes.each.into_iter().next())
            .map_err(|error| join_not_committed(&error))
    }

    /// Renews the certificate of a node, also if it has expired. The node must prove that it has the key by which the
    /// cluster knows it.
    async fn renew(&self, node: NodeId, request: &JoinRequest) -> Result<JoinReply, OperationFailed> {
        self.catch_up().await?;
        let known = self.node.ledger.read().node(node).map(|row| row.key_hash);
        let key = public_key(&request.signing_request);
        match known {
            None => Err(Refused(
                "this node was removed from the cluster; it can join again with an empty --data-dir".to_owned(),
            )),
            Some(hash) if hash == sha256(&key) || hash == [0; 32] && self.certifies(&request.secret, &key) => {
                self.sign(node, request)
            }
            Some(_) => Err(Refused(format!("node {node} is registered in this cluster with a different key"))),
        }
    }

    /// Returns whether a trusted CA has issued this certificate for this key. It stands for the key of the first node,
    /// which is not in the ledger, because that node did not join.
    fn certifies(&self, certificate: &[u8], key: &[u8]) -> bool {
        let identity = self.node.identity.read();
        identity.trusted().any(|ca| ca.has_issued(certificate))
            && public_key_of(certificate).is_ok_and(|certified| certified == key)
    }

    fn sign(&self, node: NodeId, join: &JoinRequest) -> Result<JoinReply, OperationFailed> {
        let ledger = self.node.ledger.read();
        let rotation = ledger.ca_rotation();
        let is_untrusted = ledger.node(node).is_some_and(NodeRow::is_worker_only);
        drop(ledger);

        let identity = self.node.identity.read();
        let admit = if is_untrusted { ClusterCa::admit_worker_only } else { ClusterCa::admit };
        let signed = admit(
            &identity.ca,
            identity.cluster,
            node,
            &join.signing_request,
            self.node.clock.unix(),
            CERTIFICATE_DAYS,
        );
        let certificate = signed.map_err(|error| {
            Refused(format!("the node's key could not be signed ({error}); join through another node"))
        })?;
        Ok(JoinReply::Admitted {
            cluster: identity.cluster,
            node,
            certificate: certificate.to_pem(),
            ca: rotation.map_or_else(|| identity.ca_pem(), |rotation| rotation.trusted()),
            peers: self.known_addresses(),
        })
    }

    fn known_addresses(&self) -> Vec<(NodeId, String, String)> {
        let worker_only: Vec<NodeId> =
            self.node.ledger.read().nodes().filter(|row| row.is_worker_only()).map(|row| row.id).collect();
        let book = self.node.addresses.read();

        let mut known = Vec::new();
        for address in std::iter::once(book.own()).chain(book.others()) {
            // The new node could not find the cluster through a worker-only node.
            if worker_only.contains(&address.node) {
                continue;
            }
            let texts = std::iter::once(address.addr.to_string()).chain(address.host.clone());
            known.extend(texts.map(|text| (address.node, address.name.clone(), text)));
        }
        known
    }

    /// Returns the CA keys for a voter.
    pub(crate) fn ca_key_reply(&self, from: NodeId) -> ControlAnswer {
        let votes =
            self.node.journal().is_some_and(|j| j.status().borrow().voters.iter().any(|raft| raft.node() == from));
        match self.node.identity.read().ca_keys_pem() {
            keys if votes && !keys.is_empty() => ControlAnswer::CaKey(keys),
            _ => ControlAnswer::Refused(
                "either the requesting node is not a voter, or the node it asked doesn't have the CA key".to_owned(),
            ),
        }
    }

    /// Creates a join token. Returns its text, the hash for the journal, and the address to join.
    pub(crate) fn new_token(
        &self,
        ends_at: relais_protocol::time::UnixMs,
    ) -> Result<(String, [u8; 32], String), String> {
        // The CA of this node's certificate: the new node checks it when it connects.
        let ca = self.node.identity.read().issuer().sha256();
        let token = JoinToken::create(ca, ends_at).map_err(|error| error.to_string())?;
        Ok((token.text(), token.secret_hash().0, self.address_to_join()))
    }

    /// Returns the address of this node. A worker-only node may be behind NAT, so it names that of the dispatcher.
    fn address_to_join(&self) -> String {
        let dispatcher = self.node.election.view().dispatcher;
        let book = self.node.addresses.read();
        match dispatcher.and_then(|node| book.of(node)) {
            Some(address) if self.node.is_worker_only => address.text(),
            _ => book.own().text(),
        }
    }

    /// Creates the first join token of a new cluster. Returns its text, and the address to join.
    ///
    /// # Errors
    /// The token can't be created.
    pub(crate) async fn first_token(self: Arc<Self>) -> Result<(String, String), String> {
        let now = self.node.clock.unix();
        let (text, hash, at) = self.new_token(now.plus(TOKEN_MS))?;
        let token = Token {
            id: relais_host::entropy::random_u64(),
            name: "start".to_owned(),
            role: TokenRole::Join,
            hash,
            created_at: now,
            expires_at: Some(now.plus(TOKEN_MS)),
            fields: Default::default(),
        };
        loop {
            self.voters.clone().bootstrap().await;
            let record = Record::TokenCreated(Box::new(token.clone()));
            let is_bootstrapped = self.node.ledger.read().cluster().is_some();
            if is_bootstrapped && self.client.clone().propose(vec![record]).await.is_ok() {
                return Ok((text, at));
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_say_what_to_do() {
        let refused = |refusal| join_refused(Some(&Outcome::Refused(refusal)), "n2");
        let table = [
            (refused(Refusal::TokenUnknown), "`relais token create`", false),
            (refused(Refusal::NameTaken), "a different --name", false),
            (refused(Refusal::WorkerOnlyToken), "add --worker-only", false),
            (refused(Refusal::EphemeralToken), "add --ephemeral", false),
            (refused(Refusal::KeyRemoved), "empty --data-dir", false),
            (refused(Refusal::NotBootstrapped), "try again in a moment", true),
            (join_not_committed(&ProposeFailed::DiskFull), "free some space", false),
            (
                join_not_committed(&ProposeFailed::NoDispatcher("why".to_owned())),
                "try again once a dispatcher is elected",
                true,
            ),
        ];
        for (failed, next, passes) in table {
            assert!(failed.to_string().contains(next), "{failed}");
            assert_eq!(matches!(failed, Unavailable(_)), passes, "{failed}");
        }
    }
}
