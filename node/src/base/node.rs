//! The parts that all services of a node share: its identity, its clock, and the handles of its actors, its transport
//! and its journal.
//!
//! ```text
//!   HTTP ──ApiBackend──► services ──► dispatcher actor ──► journal ──► ledger
//!   QUIC ──NodeInbound─►    │  └────► worker actor                       │
//!                           └───────► election thread ◄──── applied ─────┘
//! ```

use crate::base::election::{ElectionHandle, ElectionView};
use crate::base::fitness::OwnFitness;
use crate::base::network::Network;
use crate::base::sign_of_life::SignOfLife;
use crate::base::state_writer::StateWriter;
use crate::base::supervisor::Health;
use ::relais_journal;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use parking_lot::RwLock;
use prometheus::{Histogram, HistogramOpts};
use relais_core::ledger::Event;
use relais_core::network::{AddressBook, RoundTrip};
use relais_dispatcher::DispatcherHandle;
use relais_host::clock::Clock;
use relais_host::config::FAILURE_DOMAIN_LABEL;
use relais_host::data_dir::Folders;
use relais_host::failure::OperationFailed;
use relais_journal::{Journal, RaftJournal, SharedLedger};
use relais_protocol::codec;
use relais_protocol::ids::{Incarnation, Index, NodeId, RaftId};
use relais_protocol::message::{CALL_BYTES_MAX, CONTROL_BYTES_MAX, Call, Control, ControlAnswer, Reply};
use relais_protocol::nodes::node::{NodeFacts, NodeRow};
use relais_protocol::record::{Record, split};
use relais_protocol::time::Mono;
use relais_transport::identity::Identity;
use relais_transport::{CallError, Net, Purpose};
use relais_worker::actor::WorkerHandle;
use relais_worker::executor::{DrainingInstances, HealthyInstances};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Notify, broadcast};

/// A loop that has little to do in the present role of its node runs this many times less often.
const RESTING_FACTOR: u32 = 10;
/// Applied entries that a slow subscriber may be behind before it misses some.
const EVENTS_KEPT: usize = 4_096;
/// The header of a relayed request: receiver, purpose, and time limit in ms.
const RELAY_HEADER_BYTES: usize = 4 + 1 + 4;
/// Upper bounds of the buckets of commit times, in seconds: from a fast local disk to one that is about to fail.
const COMMIT_BOUNDS: [f64; 14] =
    [0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0];

/// The parts that all services of a node share.
pub(crate) struct Node {
    /// The node's id.
    pub id: NodeId,
    /// The node's name.
    pub name: String,
    /// This run of the process.
    pub incarnation: Incarnation,
    pub clock: Clock,
    /// The runtime for the services' tasks.
    pub runtime: Handle,
    pub ledger: Arc<SharedLedger>,
    /// The events of each applied entry.
    pub events: broadcast::Sender<Arc<(Index, Vec<Event>)>>,
    /// The dispatcher actor.
    pub dispatcher: DispatcherHandle,
    /// The worker actor.
    pub worker: WorkerHandle,
    /// The healthy instances of services that run here.
    pub healthy_instances: HealthyInstances,
    pub draining_instances: DrainingInstances,
    /// The election thread.
    pub election: ElectionHandle,
    /// Names and addresses of all nodes.
    pub addresses: RwLock<AddressBook>,
    /// The links between the nodes, and the time limits that follow from them.
    pub network: Network,
    /// Whether this node has joined as worker-only.
    pub is_worker_only: bool,
    /// Whether this node has joined as ephemeral.
    pub is_ephemeral: bool,
    /// The facts that this node reports about itself: slots, labels, addresses.
    pub facts: RwLock<NodeFacts>,
    /// Certificates and keys.
    pub identity: RwLock<Identity>,
    /// The paths in the data directory.
    pub folders: Folders,
    /// Writes the node's state file.
    pub state_file: StateWriter,
    /// When this node last knew a dispatcher.
    pub sign_of_life: SignOfLife,
    /// Actors that died and were restarted.
    pub health: Arc<Health>,
    /// Whether this node is fit.
    pub fitness: OwnFitness,
    /// Counters for the metrics.
    pub counters: Counters,
    /// Notified when nodes may have been removed from the cluster.
    pub removals: Arc<Notify>,
    transport: OnceLock<Net>,
    /// When the transport's thread last made progress, in ms.
    transport_last_active_ms: Arc<AtomicU64>,
    journal: OnceLock<Arc<RaftJournal>>,
    is_serving: AtomicBool,
}

/// The parts of a new [`Node`].
pub(crate) struct NodeParts {
    /// The node's id.
    pub id: NodeId,
    /// The node's name.
    pub name: String,
    /// This run of the process.
    pub incarnation: Incarnation,
    pub clock: Clock,
    /// The runtime for the services' tasks.
    pub runtime: Handle,
    /// The address of this node, and those of the others as of the last run.
    pub addresses: AddressBook,
    /// Whether this node has joined as worker-only.
    pub is_worker_only: bool,
    /// Whether this node has joined as ephemeral.
    pub is_ephemeral: bool,
    /// The facts that this node reports about itself.
    pub facts: NodeFacts,
    /// Certificates and keys.
    pub identity: Identity,
    /// The paths in the data directory.
    pub folders: Folders,
    /// Writes the node's state file.
    pub state_file: StateWriter,
}

/// Counters for the metrics.
#[derive(Debug)]
pub(crate) struct Counters {
    /// Orders that a worker refused because a newer dispatcher had been elected.
    pub stale_orders: AtomicU64,
    /// Requests forwarded to the dispatcher.
    pub forwarded: AtomicU64,
    /// Comparisons of replicas.
    pub comparisons: AtomicU64,
    /// Bytes that the successful copies of this node have written.
    pub copied_bytes: AtomicU64,
    /// Their files.
    pub copied_files: AtomicU64,
    /// Comparisons that found a difference.
    pub disagreements: AtomicU64,
    /// Time from proposing an entry until a majority has it and it is applied here.
    pub commit_seconds: Histogram,
}

impl Default for Counters {
    fn default() -> Self {
        let help =
            "Time taken for an entry proposed by this node to be stored by a majority of voters and applied locally.";
        let options = HistogramOpts::new("relais_journal_commit_seconds", help).buckets(COMMIT_BOUNDS.to_vec());
        Self {
            stale_orders: AtomicU64::default(),
            forwarded: AtomicU64::default(),
            comparisons: AtomicU64::default(),
            copied_bytes: AtomicU64::default(),
            copied_files: AtomicU64::default(),
            disagreements: AtomicU64::default(),
            commit_seconds: Histogram::with_opts(options).expect("a valid name and rising bounds"),
        }
    }
}

impl Node {
    /// A node whose transport and journal have not started yet.
    #[must_use]
    pub(crate) fn new(parts: NodeParts) -> Arc<Self> {
        let (events, _) = broadcast::channel(EVENTS_KEPT);
        let dispatcher = DispatcherHandle::default();
        let election = ElectionHandle::new(parts.id, parts.incarnation, parts.clock.clone());
        let removals = Arc::new(Notify::new());
        let sink = on_applied(parts.id, dispatcher.clone(), election.clone(), removals.clone(), events.clone());
        let ledger = SharedLedger::new(sink);
        ledger.start_metrics_at(parts.clock.unix());
        Arc::new(Self {
            id: parts.id,
            name: parts.name,
            incarnation: parts.incarnation,
            clock: parts.clock,
            runtime: parts.runtime,
            ledger: Arc::new(ledger),
            events,
            dispatcher,
            worker: WorkerHandle::default(),
            healthy_instances: HealthyInstances::default(),
            draining_instances: DrainingInstances::default(),
            election,
            addresses: RwLock::new(parts.addresses),
            network: Network::default(),
            is_worker_only: parts.is_worker_only,
            is_ephemeral: parts.is_ephemeral,
            facts: RwLock::new(parts.facts),
            identity: RwLock::new(parts.identity),
            sign_of_life: SignOfLife::read(parts.folders.sign_of_life()),
            folders: parts.folders,
            state_file: parts.state_file,
            health: Arc::default(),
            fitness: OwnFitness::default(),
            counters: Counters::default(),
            removals,
            transport: OnceLock::new(),
            transport_last_active_ms: Arc::default(),
            journal: OnceLock::new(),
            is_serving: AtomicBool::new(false),
        })
    }

    /// Sets the transport, once it has started.
    pub(crate) fn set_transport(&self, transport: Net) {
        let (turned, clock) = (self.transport_last_active_ms.clone(), self.clock.clone());
        transport.spawn_watchdog(move || turned.store(clock.mono().0, Ordering::Relaxed));
        let _ = self.transport.set(transport);
    }

    /// The transport, once it has started.
    pub(crate) fn transport(&self) -> Option<&Net> {
        self.transport.get()
    }

    /// When the transport's thread last made progress.
    pub(crate) fn transport_last_active_at(&self) -> Mono {
        Mono(self.transport_last_active_ms.load(Ordering::Relaxed))
    }

    /// Sets the journal, once it has started.
    pub(crate) fn set_journal(&self, journal: Arc<RaftJournal>) {
        let _ = self.journal.set(journal);
    }

    /// The journal, once it has started.
    pub(crate) fn journal(&self) -> Option<Arc<RaftJournal>> {
        self.journal.get().cloned()
    }

    /// The id of this node's journal. It changes when the journal is forked or reset.
    pub(crate) fn raft_id(&self) -> RaftId {
        self.journal.get().map(|journal| journal.status().borrow().id).unwrap_or_default()
    }

    /// The URL of the cluster, if this node reaches it over HTTPS.
    pub(crate) fn gateway_url(&self) -> Option<&str> {
        self.transport()?.gateway_url()
    }

    /// The address of another node: the one at which this node has dialled it, or else the one that it advertises.
    pub(crate) fn address_of(&self, node: NodeId) -> Option<SocketAddr> {
        let dialled = self.transport().and_then(|net| net.dialled_address(node));
        dialled.or_else(|| self.addresses.read().of(node).map(|address| address.addr))
    }

    /// The other nodes: id, name, QUIC address.
    pub(crate) fn peers(&self) -> Vec<(NodeId, String, String)> {
        self.addresses.read().others().map(|other| (other.node, other.name.clone(), other.addr.to_string())).collect()
    }

    /// Returns the round trip that counts for a request to a node: that to the node, or to a voter that it may have to ask.
    pub(crate) fn round_trip_to(&self, node: NodeId) -> RoundTrip {
        let links = self.network.links.read();
        let relayed = links.of(node).unwrap_or_default().iter().map(RoundTrip::of);
        relayed.chain([links.longest_to([&node]), self.network.round_trip()]).max().unwrap_or_default()
    }

    /// Returns the time limit for a request to a node that moves this many bytes, and takes `local` at most on a local
    /// network.
    pub(crate) fn limit_to(&self, node: NodeId, local: Duration, bytes: usize) -> Duration {
        let round_trip = self.round_trip_to(node);
        local + Duration::from_millis(round_trip.allowance_ms() + round_trip.transfer_ms(bytes))
    }

    /// The name of a node; its id if the name is not known.
    pub(crate) fn name_of(&self, node: NodeId) -> String {
        self.known_name_of(node).unwrap_or_else(|| node.to_string())
    }

    pub(crate) fn known_name_of(&self, node: NodeId) -> Option<String> {
        if node == self.id {
            return Some(self.name.clone());
        }
        let row = self.ledger.read().node(node).map(|row| row.name.clone());
        row.or_else(|| self.addresses.read().of(node).map(|address| address.name.clone()))
            .or_else(|| self.ledger.read().removed_nodes().get(&node).map(|removed| removed.name.clone()))
    }

    /// Lets the dispatcher know that this node serves. Only then does it count as online.
    pub(crate) fn begin_to_serve(&self) {
        self.is_serving.store(true, Ordering::Release);
        self.report_facts();
    }

    /// Passes the node's facts to the worker, which reports them to the dispatcher.
    pub(crate) fn report_facts(&self) {
        if self.is_serving.load(Ordering::Acquire) {
            // Under the lock, so that older facts can't overtake newer ones.
            let own = self.facts.write();
            self.worker.input(relais_worker::core::Input::Facts(own.clone()));
        }
    }

    /// Waits for the next multiple of `interval`; longer on a node without a vote, where little depends on it.
    pub(crate) async fn next_check(&self, interval: Duration) {
        self.next_check_if(interval, |view| !view.is_non_voter()).await;
    }

    /// Waits for the next multiple of `interval` if a loop is needed. Otherwise waits longer, but only until the
    /// dispatcher or the voters change.
    pub(crate) async fn next_check_if(&self, interval: Duration, is_needed: impl Fn(&ElectionView) -> bool) {
        let mut roles = self.election.roles_changed.subscribe();
        if is_needed(&self.election.view()) {
            return self.next_tick(interval).await;
        }
        tokio::select! {
            () = self.next_tick(interval * RESTING_FACTOR) => {}
            _ = roles.changed() => {}
        }
    }

    /// Waits for the next multiple of `interval` since the process started. So all loops with one interval wake at the
    /// same time, which costs an idle machine one wake-up in place of many.
    pub(crate) async fn next_tick(&self, interval: Duration) {
        tokio::time::sleep(until_tick(self.clock.mono(), interval)).await;
    }

    /// Commits records, if this node is the dispatcher.
    pub(crate) async fn commit_here(&self, records: Vec<Record>) -> Result<(), String> {
        for part in split(records) {
            self.dispatcher.propose(part).await.map_err(|_| "the dispatcher could not write to the journal")?;
        }
        Ok(())
    }

    /// Returns whether another node only has the rights of a worker. This takes no lock on the ledger, so it never delays a
    /// heartbeat.
    pub(crate) fn distrusts(&self, peer: NodeId) -> bool {
        self.transport().is_none_or(|transport| transport.is_worker_only(peer))
    }

    /// Sends a call to another node. Returns `None` if no answer came.
    pub(crate) async fn call(&self, to: NodeId, call: &Call, limit: Duration) -> Option<Reply> {
        self.request(to, Purpose::Api, codec::encode(codec::FORMAT, call).into(), limit).await
    }

    /// Asks another node for an operation.
    pub(crate) async fn ask(&self, to: NodeId, call: &Call, limit: Duration) -> Result<Reply, OperationFailed> {
        match self.call(to, call, limit).await {
            Some(Reply::Failed(why)) => Err(OperationFailed::Unavailable(why)),
            Some(Reply::Refused(why)) => Err(OperationFailed::Refused(why)),
            Some(reply) => Ok(reply),
            None => Err(self.no_answer(to)),
        }
    }

    /// The failure if a node does not answer as it should.
    pub(crate) fn no_answer(&self, node: NodeId) -> OperationFailed {
        format!("node `{}` did not respond; check `relais cluster status` and try again", self.name_of(node)).into()
    }

    /// Returns the reply to [`Node::ask`].
    pub(crate) fn reply(result: Result<Reply, impl Into<OperationFailed>>) -> Reply {
        result.unwrap_or_else(|failed| match failed.into() {
            OperationFailed::Refused(why) => Reply::Refused(why),
            OperationFailed::Unavailable(why) => Reply::Failed(why),
        })
    }

    /// Sends a request about the cluster itself to a connected node.
    pub(crate) async fn control(
        &self,
        to: NodeId,
        request: &Control,
        limit: Duration,
    ) -> Result<ControlAnswer, CallError> {
        let answer = self.send(to, Purpose::Control, codec::encode(codec::FORMAT, request).into(), limit).await?;
        codec::decode(codec::FORMAT, &answer, CONTROL_BYTES_MAX).map_err(|error| CallError::Lost(error.to_string()))
    }

    /// Sends an encoded call to another node. Returns `None` if no answer came.
    pub(crate) async fn request(&self, to: NodeId, purpose: Purpose, request: Bytes, limit: Duration) -> Option<Reply> {
        let answer = self.send(to, purpose, request, limit).await.ok()?;
        codec::decode(codec::FORMAT, &answer, CALL_BYTES_MAX).ok()
    }

    /// Sends a request to another node, through a voter if there is no connection to it. Nodes without a vote are not
    /// connected to each other: in a cluster of many workers such connections would cost more than the jobs.
    ///
    /// `limit` is the time on a local network. It grows with the distance.
    ///
    /// # Errors
    /// There is no answer.
    pub(crate) async fn send(
        &self,
        to: NodeId,
        purpose: Purpose,
        request: Bytes,
        limit: Duration,
    ) -> Result<Bytes, CallError> {
        let transport = self.transport().ok_or(CallError::NotConnected(to))?;
        let answer_bytes = if purpose == Purpose::Output { purpose.frame_bytes_max() } else { 0 };
        let limit = self.limit_to(to, limit, request.len() + answer_bytes);

        let Some(relay) = self.relay_to(to).filter(|_| can_be_relayed(purpose)) else {
            return transport.call(to, purpose, request, limit).await;
        };
        let mut relayed = BytesMut::with_capacity(RELAY_HEADER_BYTES + request.len());
        relayed.put_u32(to.0);
        relayed.put_u8(purpose as u8);
        relayed.put_u32(u32::try_from(limit.as_millis()).unwrap_or(u32::MAX));
        relayed.put(request);
        transport.call(relay, Purpose::Relay, relayed.freeze(), limit).await
    }

    /// The voter that relays messages to `to`; `None` if this node is connected to it.
    pub(crate) fn relay_to(&self, to: NodeId) -> Option<NodeId> {
        let transport = self.transport().filter(|transport| !transport.is_connected(to))?;
        let view = self.election.view();
        let voters = view.voters.iter().copied().filter(|node| *node != to && *node != self.id);
        let connected: Vec<NodeId> = voters.filter(|node| transport.is_connected(*node)).collect();
        // The same voter each time, and each voter relays to a part of the nodes.
        connected.get(to.0 as usize % connected.len().max(1)).copied()
    }

    /// Relays a request of another node, which sent it with [`Node::send`]. Requests are relayed once at most.
    ///
    /// # Errors
    /// There is no answer, or the request must not be relayed.
    pub(crate) async fn relay(&self, relayed: Relayed) -> Result<Bytes, String> {
        let Relayed { to, purpose, limit, request } = relayed;
        // The receiver would take this node for the caller, and answer with what only this node may know.
        if purpose == Purpose::Api
            && matches!(
                codec::decode(codec::FORMAT, &request, CALL_BYTES_MAX),
                Ok(Call::ExchangeKeys(_) | Call::AttemptInput(..) | Call::SecretsOf(..) | Call::KeptStore(_))
            )
        {
            return Err("requests for secrets are not relayed".to_owned());
        }
        let transport = self.transport().ok_or_else(|| "the transport has not started".to_owned())?;
        transport.call(to, purpose, request, limit).await.map_err(|error| error.to_string())
    }
}

/// A request that a node asks this one to pass on.
pub(crate) struct Relayed {
    to: NodeId,
    pub(crate) purpose: Purpose,
    limit: Duration,
    pub(crate) request: Bytes,
}

impl Relayed {
    /// # Errors
    /// The header is incomplete, or requests for its purpose aren't relayed.
    pub(crate) fn read(mut bytes: Bytes) -> Result<Self, String> {
        if bytes.len() < RELAY_HEADER_BYTES {
            return Err("a relayed request is missing its header".to_owned());
        }
        let (to, purpose, limit_ms) = (NodeId(bytes.get_u32()), bytes.get_u8(), bytes.get_u32());
        let purpose = Purpose::from_byte(purpose).filter(|purpose| can_be_relayed(*purpose));
        let purpose = purpose.ok_or_else(|| "requests of this kind are not relayed".to_owned())?;
        Ok(Self { to, purpose, limit: Duration::from_millis(u64::from(limit_ms)), request: bytes })
    }
}

/// Returns the failure domain of a node: its `failure_domain` label, or else its machine.
pub(crate) fn failure_domain(row: &NodeRow) -> &str {
    let label = row.label(FAILURE_DOMAIN_LABEL);
    let machine = if row.facts.machine.is_empty() { &row.name } else { &row.facts.machine };
    label.unwrap_or(machine)
}

/// The journal, the election and orders need a connection of their own.
fn can_be_relayed(purpose: Purpose) -> bool {
    matches!(purpose, Purpose::Api | Purpose::Output)
}

/// Passes the events of each applied entry to the election, the dispatcher and all subscribers.
fn on_applied(
    id: NodeId,
    dispatcher: DispatcherHandle,
    election: ElectionHandle,
    removals: Arc<Notify>,
    events: broadcast::Sender<Arc<(Index, Vec<Event>)>>,
) -> relais_journal::AppliedSink {
    Box::new(move |index, applied| {
        for event in &applied {
            match event {
                Event::Promoted { dispatcher_term, node, incarnation, .. } => {
                    election.promoted(*dispatcher_term, *node, *incarnation);
                }
                Event::NodeRemoved(_) | Event::Loaded => removals.notify_one(),
                _ => {}
            }
        }
        relais_dispatcher::applied(&dispatcher, id, &applied);
        // It is fine if there are no subscribers.
        let _ = events.send(Arc::new((index, applied)));
    })
}

/// Time until the next multiple of `interval`. One that is closer than half an interval is skipped.
fn until_tick(now: Mono, interval: Duration) -> Duration {
    let interval_ms = (interval.as_millis() as u64).max(1);
    let left = interval_ms - now.0 % interval_ms;
    Duration::from_millis(if left < interval_ms / 2 { left + interval_ms } else { left })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loops_with_one_interval_wake_together() {
        let interval = Duration::from_millis(250);
        let ticks = [0, 1, 125, 126, 249, 250].map(|now| now + until_tick(Mono(now), interval).as_millis() as u64);
        assert_eq!(ticks, [250, 250, 250, 500, 500, 500]);
        assert_eq!(until_tick(Mono(7), Duration::ZERO), Duration::from_millis(1));
    }
}
