//! Passes messages of other nodes to the services. Those of a worker-only node must first pass its [rights](super::worker_rights).

mod from_workers;

use crate::base::node::{Node, Relayed};
use crate::cluster::certificate_request::JoinReply;
use crate::cluster::replica_check;
use crate::jobs::files;
use crate::operations::drill;
use crate::run::actors::OrdersCall;
use crate::run::services::Services;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use relais_core::dispatcher::Input as DispatcherInput;
use relais_journal::Journal;
use relais_protocol::codec;
use relais_protocol::ids::Incarnation;
use relais_protocol::ids::NodeId;
use relais_protocol::message::{
    CALL_BYTES_MAX, CONTROL_BYTES_MAX, Call, Control, ControlAnswer, DATAGRAM_BYTES_MAX, Datagram, OrdersAnswer, Reply,
};
use relais_protocol::nodes::network::NodeAddress;
use relais_protocol::workflows::artifacts::ArtifactCall;
use relais_transport::{
    DisconnectReason, FrameReceiver, FrameSender, Inbound, JoinOutcome, JournalRequest, PeerInfo, Purpose, Refusal,
    Tunnel,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};

/// The answer of a worker-only node to a node that offers it the journal or keys. No dispatcher should.
const WORKER_ONLY: &str = "this node is worker-only, so it doesn't store the journal or the cluster's keys";

/// [`Inbound`] of a node.
pub(crate) struct NodeInbound(pub Weak<Services>);

fn decode<T: DeserializeOwned>(bytes: &[u8], cap: usize) -> Result<T, String> {
    codec::decode(codec::FORMAT, bytes, cap).map_err(|error| format!("the message can't be decoded: {error}"))
}

fn decode_packed<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    codec::decode_packed(codec::FORMAT, bytes, CALL_BYTES_MAX)
        .map_err(|error| format!("the message can't be decoded: {error}"))
}

fn encode<T: Serialize>(value: &T) -> Result<Bytes, String> {
    Ok(codec::encode(codec::FORMAT, value).into())
}

impl Inbound for NodeInbound {
    fn datagram(&self, from: NodeId, bytes: Bytes) {
        let Some(services) = self.0.upgrade() else { return };
        let is_trusted = !services.node.distrusts(from);
        match decode::<Datagram>(&bytes, DATAGRAM_BYTES_MAX) {
            Ok(Datagram::Heartbeat(heartbeat)) if is_trusted && heartbeat.from == from => {
                services.node.election.heartbeat(heartbeat)
            }
            Ok(Datagram::Links(links)) => {
                services.node.network.links.write().reported(services.node.clock.mono(), from, links)
            }
            Ok(Datagram::Gossip(gossip)) => services.gossip.receive(from, gossip),
            Ok(Datagram::Relayed { from: origin, to, bytes }) if is_trusted && to == services.node.id => {
                services.gossip.receive(origin, bytes)
            }
            Ok(Datagram::Relayed { from: origin, to, .. }) if origin == from => services.relay_datagram(to, bytes),
            Ok(Datagram::Heartbeat(_) | Datagram::Relayed { .. }) | Err(_) => {
                tracing::debug!(%from, "dropped a datagram")
            }
        }
    }

    fn call(&self, from: NodeId, purpose: Purpose, request: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let services = self.0.upgrade();
        async move {
            let services = services.ok_or_else(|| "the node is stopping".to_owned())?;
            if services.node.distrusts(from) {
                return services.on_worker_request(from, purpose, request).await;
            }
            match purpose {
                Purpose::Journal | Purpose::Snapshot if services.node.is_worker_only => Err(WORKER_ONLY.to_owned()),
                Purpose::Journal | Purpose::Snapshot => services.on_journal_call(from, request).await,
                Purpose::Orders => services.on_orders_call(decode_packed(&request)?).await,
                Purpose::Election | Purpose::Control => {
                    encode(&services.on_control(from, decode(&request, CONTROL_BYTES_MAX)?).await)
                }
                Purpose::Records => match decode_packed::<Call>(&request)? {
                    Call::Propose(records) => encode(&services.client.propose_here(records).await),
                    _ => Err("this stream is only for records".to_owned()),
                },
                Purpose::Api => encode(&services.on_call(from, decode::<Call>(&request, CALL_BYTES_MAX)?).await),
                Purpose::Output => services.output.answer(&request).await,
                Purpose::Relay => services.node.relay(Relayed::read(request)?).await,
                Purpose::Gossip => Err("gossip must be sent as datagrams".to_owned()),
            }
        }
        .boxed()
    }

    fn stream(&self, from: NodeId, purpose: Purpose, send: FrameSender, recv: FrameReceiver) {
        match self.0.upgrade() {
            Some(services) if purpose == Purpose::Api => {
                drop(services.node.runtime.clone().spawn(services.forwarding.clone().answer(from, send, recv)))
            }
            _ => tracing::debug!(%from, ?purpose, "refused a stream with an unexpected purpose"),
        }
    }

    fn tunnel(&self, from: NodeId, tunnel: Tunnel) {
        let Some(services) = self.0.upgrade() else { return };
        services.node.runtime.spawn(services.tunnels.clone().accept(from, tunnel));
    }

    fn join(&self, remote: SocketAddr, request: Bytes) -> BoxFuture<'static, JoinOutcome> {
        let services = self.0.upgrade();
        async move {
            let Some(services) = services else { return JoinOutcome::default() };
            let answer = services.admission.clone().answer(remote, request).await;
            let reply = codec::decode(codec::FORMAT, &answer, relais_transport::JOIN_ANSWER_BYTES_MAX);
            JoinOutcome { answer, is_admitted: matches!(reply, Ok(JoinReply::Admitted { .. })) }
        }
        .boxed()
    }

    fn identity_refused(&self, by: NodeId, refusal: Refusal, reason: &str) {
        // Believing it would make this node exit.
        let Some(services) = self.0.upgrade().filter(|services| !services.node.distrusts(by)) else { return };
        match refusal {
            Refusal::Removed => services.removal.learned(&format!("according to `{}`", services.node.name_of(by))),
            _ => services.duplicate_guard.original_runs(by, reason),
        }
    }

    fn peer_changed(&self, node: NodeId, connected: bool, detail: PeerInfo) {
        let Some(services) = self.0.upgrade() else { return };
        tracing::info!(%node, name = %detail.name, connected, loss = ?detail.loss, "peer");
        if connected {
            services.note_address(node, &detail);
        } else if matches!(detail.loss, Some(DisconnectReason::Goodbye | DisconnectReason::Restarted)) {
            services.node.election.gone(node);
            services.node.dispatcher.input(DispatcherInput::Gone(node));
        }
        services.node.network.changed.send_replace(());
    }

    fn peer_died(&self, node: NodeId, incarnation: Incarnation) {
        let Some(services) = self.0.upgrade() else { return };
        tracing::warn!(%node, name = services.node.name_of(node), "a node's process died, and its jobs were killed");
        services.node.dispatcher.input(DispatcherInput::Dead(node, incarnation));
    }
}

impl Services {
    async fn on_orders_call(self: Arc<Self>, call: OrdersCall) -> Result<Bytes, String> {
        match call {
            OrdersCall::Orders(orders) => {
                // The worker's lease is from its own side of a split. That side would drop the result of a job that it lacks.
                if self.replica.history.follows().is_some_and(|own| own < orders.dispatcher_term.generation) {
                    return encode(&OrdersAnswer::NoLease);
                }

                let answer = self.node.worker.order(orders).await;
                encode(&answer.ok_or_else(|| "the worker is being restarted".to_owned())?)
            }
            OrdersCall::Report(report) => encode(&self.node.dispatcher.report(*report).await),
        }
    }

    async fn on_control(self: Arc<Self>, from: NodeId, control: Control) -> ControlAnswer {
        match control {
            Control::PreVoteRequest(question) => match self.node.election.pre_vote(question).await {
                Some(answer) => ControlAnswer::PreVoteRequest(answer),
                None => ControlAnswer::Refused("the election thread has exited".to_owned()),
            },
            Control::StartElection { .. } => {
                self.node.election.start_election();
                ControlAnswer::ElectionStarted(true)
            }
            Control::CaKey => self.admission.ca_key_reply(from),
            Control::StoreCaKeys(_) if self.node.is_worker_only => ControlAnswer::Refused(WORKER_ONLY.to_owned()),
            Control::StoreCaKeys(keys) => match self.certificates.store_ca_keys(&keys.0).await {
                Ok(()) => ControlAnswer::CaKeysStored,
                Err(reason) => ControlAnswer::Refused(reason),
            },
            Control::Time => ControlAnswer::Time(self.node.clock.unix()),
            Control::RowHash => ControlAnswer::RowHash(replica_check::last(&self.node)),
            Control::HttpCertificate(request) => self.certificates.http_reply(from, &request),
            Control::Admit(request) => ControlAnswer::Admitted(
                self.admission.clone().answer(SocketAddr::from(([0, 0, 0, 0], 0)), request.into()).await.to_vec(),
            ),
            Control::Peers => ControlAnswer::Peers(self.node.peers()),
            Control::Addresses(addresses) => {
                self.node.addresses.write().told(from, addresses);
                self.node.network.changed.send_replace(());
                ControlAnswer::AddressesNoted
            }
        }
    }

    /// Relays gossip between two nodes without a vote.
    fn relay_datagram(&self, to: NodeId, datagram: Bytes) {
        if let Some(transport) = self.node.transport() {
            transport.send_datagram(to, datagram);
        }
    }

    fn note_address(&self, node: NodeId, detail: &PeerInfo) {
        if let Some(addr) = detail.advertise.first() {
            let address = NodeAddress::without_host(node, detail.name.clone(), *addr, detail.incarnation);
            self.node.addresses.write().learn(address);
        }
    }

    /// Answers a call of another node.
    pub(crate) async fn on_call(self: Arc<Self>, from: NodeId, call: Call) -> Reply {
        let node = &self.node;
        match call {
            Call::Propose(records) => self.client.propose_here(records).await,
            Call::ReadIndex => match self.client.read_index_here().await {
                Some(index) => Reply::ReadIndex(index),
                None => Reply::NotDispatcher(self.node.election.view().dispatcher),
            },
            Call::Handover(to) => Node::reply(self.handover.clone().hand_over_here(to).await.map(Reply::HandedOver)),
            Call::Drill { fault, for_ms } => {
                Node::reply(drill::start(node, fault, for_ms).map(|()| Reply::FaultAccepted))
            }
            Call::Lineage => self.replica.lineage_reply(),
            Call::RemoveVoter(voter, incarnation) => {
                Node::reply(self.voters.remove_voter(voter, incarnation).await.map(|()| Reply::VoterRemoved))
            }
            Call::Recover(lost) => {
                Node::reply(self.recovery.clone().recover(lost.into_iter().collect()).await.map(Reply::HandedOver))
            }
            Call::JournalSummary => Reply::JournalSummary(Box::new(self.recovery.journal_summary())),
            Call::Lease(poll) => self.client.lease_here(*poll).await,
            Call::Withdraw(ask) => {
                self.node.dispatcher.withdraw(ask);
                Reply::Withdrawn
            }
            Call::Heartbeat(heartbeat) => Reply::HeartbeatReply(self.node.dispatcher.heartbeat(heartbeat).await),
            Call::TokenLookup { body, .. } => self.forwarding.token_reply(&body).await,
            Call::Progress(attempts) => Reply::Progress(self.progress.of_own(&attempts).await),
            Call::Deliveries(jobs) => Reply::Deliveries(self.progress.of_own_deliveries(&jobs)),
            Call::Actors => self.status.actors_reply(),
            Call::ClusterMetadata { have } => self.replica.metadata_reply(have),
            Call::Known(jobs) => self.output.known_reply(&jobs).await,
            Call::FilePiece(file, index) => Reply::FilePiece(files::own_piece(node, file, index)),
            Call::RemoveNode { node: other, force, dry_run } => {
                Node::reply(self.removal.clone().remove_here(other, force, dry_run).await)
            }
            Call::ExchangeKeys(_) if node.is_worker_only => Reply::Refused(WORKER_ONLY.to_owned()),
            Call::Artifacts(ArtifactCall::Piece(held, index)) => self.artifacts.serve(held, index).await,
            call @ (Call::ExchangeKeys(_)
            | Call::Seal(..)
            | Call::RotateKey
            | Call::AttemptInput(..)
            | Call::Mask(..)
            | Call::SecretsOf(..)
            | Call::KeptStore(_)
            | Call::Artifacts(_)
            | Call::Workers
            | Call::JobCheckpoints(_)
            | Call::ConnectionUsers) => self.inputs.answer(from, call).await,
            Call::StoreOutput(report) => {
                self.external_output.store_here(*report).await.map_or_else(Reply::Failed, Reply::OutputStored)
            }
            Call::Retire => self.removal.clone().retire_here().await,
            Call::RemovedNodes => self.removal.removed_reply(),
            Call::Certificates => Reply::Certificates(Box::new(self.certificates.own())),
            Call::Checkup => Reply::Checkup(self.checkup.own()),
            Call::Outbox(name, task) => {
                self.outboxes.engines.run(&name, task).await.map_or_else(Reply::Failed, Reply::Outbox)
            }
            Call::RotateCa => Node::reply(self.certificates.rotate_here().await.map(|()| Reply::RotatingCa)),
        }
    }

    /// Answers a journal request of another node. A request for a journal that was moved aside is refused.
    pub(crate) async fn on_journal_call(&self, from: NodeId, request: Bytes) -> Result<Bytes, String> {
        let JournalRequest { from: sender, to, request } = JournalRequest::read(request)?;
        let own = self.node.raft_id();
        if to != own || sender.node() != from {
            return Err(format!("this is journal {own}, but the request from {sender} is addressed to journal {to}"));
        }
        self.node.election.journal_heard(from);
        let journal = self.node.journal().ok_or_else(|| "the journal has not started".to_owned())?;
        Ok(journal.handle_rpc(sender, request).await)
    }
}
