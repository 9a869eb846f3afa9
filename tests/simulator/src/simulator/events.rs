//! The events of a simulation, and the messages between its nodes.

use super::raft::RaftMessage;
use relais_core::election::Cause;
use relais_protocol::cluster::history::Lineage;
use relais_protocol::ids::{Fence, Generation, Incarnation, Index, JobId, LeaseRequestId, NodeId, RaftId};
use relais_protocol::jobs::lease::{HeartbeatAnswer, LeaseGrant, LeaseHeartbeat, LeasePoll};
use relais_protocol::message::{Heartbeat, Orders, OrdersAnswer, PreVoteReply, PreVoteRequest, Report, ReportAnswer};
use relais_protocol::nodes::network::{Link, NodeAddress};
use relais_protocol::record::{Committed, Record};
use relais_protocol::time::Mono;

/// An event in the queue of the simulation.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// An event inside one run of a node's process. It is ignored once that run has ended.
    Process(NodeId, Incarnation, ProcessEvent),
    /// A message from the first node arrives at the second one, at whatever process runs there by then.
    Deliver(NodeId, NodeId, Message),
    /// The process of a job exits.
    ChildExits(NodeId, JobId, Fence, u32),
    /// The lease that a node's process supervisor knows expires.
    SpawnerLeaseExpires(NodeId, u64),
    /// A client takes its next step.
    Client(usize),
    /// A new node starts for the first time.
    Join(NodeId),
    /// A client gets the answer to one of its calls.
    Answer(usize, u64, Option<Committed>),
    /// A fault of the plan begins.
    FaultBegins(usize),
    /// A fault of the plan ends.
    FaultEnds(usize),
    /// A node that is down starts again.
    Start(NodeId),
    /// The machine of a node is lost for good.
    Gone(NodeId),
    /// Something happens to the network of a plan that has one.
    Network(NetworkEvent),
    /// All faults end.
    Heal,
    /// The schedules, the groups and the operator take their next step.
    WorkloadTick,
    /// An external worker gets a message, or takes its next step.
    ExternalWorker(usize, u64, Option<WorkerMessage>),
}

impl Event {
    /// Returns a number for the event and one for its node, for the hash of the trace.
    pub(crate) fn kind(&self) -> (u64, u64) {
        match self {
            Self::Process(node, _, event) => (event.kind(), u64::from(node.0)),
            Self::Deliver(_, to, message) => (60 + message.kind(), u64::from(to.0)),
            Self::ChildExits(node, ..) => (1, u64::from(node.0)),
            Self::SpawnerLeaseExpires(node, _) => (2, u64::from(node.0)),
            Self::Client(client) => (3, *client as u64),
            Self::Answer(client, ..) => (4, *client as u64),
            Self::FaultBegins(fault) => (5, *fault as u64),
            Self::FaultEnds(fault) => (6, *fault as u64),
            Self::Start(node) => (7, u64::from(node.0)),
            Self::Gone(node) => (8, u64::from(node.0)),
            Self::Heal => (9, 0),
            Self::Join(node) => (10, u64::from(node.0)),
            Self::WorkloadTick => (11, 0),
            Self::ExternalWorker(worker, ..) => (12, *worker as u64),
            Self::Network(_) => (13, 0),
        }
    }
}

/// An event of a planned network.
#[derive(Clone, Copy, Debug)]
pub(crate) enum NetworkEvent {
    /// The handshake ends with which the first node has dialled the second one.
    Dialled(NodeId, NodeId),
    /// The way from the first node to the second one breaks.
    Breaks(NodeId, NodeId),
    /// A node starts again at another address.
    Moves(NodeId),
    /// The status is read, and a node is lost.
    Loss,
    /// The next look at the cluster after that loss.
    AfterLoss,
}

/// An event inside one run of a node's process. A paused process gets it when it resumes.
#[derive(Clone, Debug)]
pub(crate) enum ProcessEvent {
    /// A timer fires.
    Tick(Timer),
    /// A message of another node arrives.
    Message(NodeId, Message),
    /// The log is synced up to this index.
    Synced(u64),
    /// A call was not answered in time.
    CallTimedOut(u64),
    /// A probe found the port of this node closed.
    PortClosed(NodeId),
    /// The process supervisor of this node has announced its death.
    PeerDied(NodeId, Incarnation),
    /// An attempt that ran here ended.
    JobEnded(JobId, Fence),
    /// The leader that this batch was proposed to is gone, and the time to wait for its outcome is over.
    BatchAbandoned(u64),
    /// The node tries a held request again.
    RetryRequest(u64),
    /// The time for a handover is over, whether it succeeded or not.
    HandoverEnds,
    /// The time for running jobs to finish is over, and the node says goodbye.
    SayGoodbye,
    /// The process exits.
    Exit,
    /// An event that exists only in a pair.
    Pair(PairEvent),
}

impl ProcessEvent {
    fn kind(&self) -> u64 {
        match self {
            Self::Pair(_) => 22,
            Self::Exit => 23,
            Self::Synced(_) => 24,
            Self::CallTimedOut(_) => 25,
            Self::PortClosed(_) | Self::PeerDied(..) => 26,
            Self::JobEnded(..) => 27,
            Self::BatchAbandoned(_) => 28,
            Self::RetryRequest(_) => 29,
            Self::HandoverEnds => 30,
            Self::SayGoodbye => 31,
            Self::Tick(timer) => 32 + *timer as u64,
            Self::Message(_, message) => 40 + message.kind(),
        }
    }
}

/// A timer of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timer {
    Heartbeat,
    Election,
    DispatcherCore,
    Worker,
    Voters,
}

impl Timer {
    pub(crate) const ALL: [Self; 5] =
        [Self::Heartbeat, Self::Election, Self::DispatcherCore, Self::Worker, Self::Voters];

    /// Returns the timer's period in ms, which is that of a real node.
    pub(crate) fn every_ms(self) -> u64 {
        match self {
            Self::Heartbeat => 25,
            Self::Election => 10,
            Self::DispatcherCore => 20,
            Self::Worker => 25,
            Self::Voters => 250,
        }
    }
}

/// A message between two nodes. The first number of a call and of its answer is unique in the simulation.
#[derive(Clone, Debug)]
pub(crate) enum Message {
    Heartbeat(Heartbeat),
    PreVoteRequest(PreVoteRequest),
    PreVoteReply(PreVoteReply),
    /// A message between two journals. A node that lost its journal has a new one, with another raft id.
    Raft(RaftId, RaftId, Box<RaftMessage>),
    StartElection,
    Links(Vec<Link>),
    Addresses(Vec<NodeAddress>),
    /// The receiver is being removed, and must end its work.
    Retire,
    Orders(u64, Orders),
    OrdersAnswer(u64, OrdersAnswer),
    Report(u64, Box<Report>),
    ReportAnswer(u64, ReportAnswer),
    Propose(u64, Vec<Record>),
    ProposeAnswer(u64, Option<Committed>),
    ReadIndex(u64),
    ReadIndexAnswer(u64, Option<u64>),
    Pair(PairMessage),
    /// A message from or to an external worker: its number, the call and the message.
    ExternalWorker(usize, u64, WorkerMessage),
}

impl Message {
    /// Returns whether the message is a datagram, which can be lost. Other messages travel in streams and can only be
    /// late.
    pub(crate) fn is_datagram(&self) -> bool {
        matches!(self, Self::Heartbeat(_) | Self::Links(_))
    }

    fn kind(&self) -> u64 {
        match self {
            Self::Heartbeat(_) => 1,
            Self::PreVoteRequest(_) => 2,
            Self::PreVoteReply(_) => 3,
            Self::Raft(..) => 4,
            Self::StartElection => 5,
            Self::Orders(..) => 6,
            Self::OrdersAnswer(..) => 7,
            Self::Report(..) => 8,
            Self::ReportAnswer(..) => 9,
            Self::Propose(..) => 10,
            Self::ProposeAnswer(..) => 11,
            Self::ReadIndex(_) => 12,
            Self::ReadIndexAnswer(..) => 13,
            Self::Pair(_) => 14,
            Self::ExternalWorker(..) => 15,
            Self::Retire => 16,
            Self::Links(_) => 17,
            Self::Addresses(_) => 18,
        }
    }
}

/// The client in whose name attempts commit their epilogues.
pub(crate) const EPILOGUE_CLIENT: usize = 999;
/// Clients with this number or a higher one are external workers.
pub(crate) const FIRST_EXTERNAL_WORKER: usize = 1_000;

/// A message between the node that an external worker uses and the dispatcher.
#[derive(Clone, Debug)]
pub(crate) enum WorkerMessage {
    Ask(LeasePoll),
    LeaseGrant(Option<LeaseGrant>),
    Heartbeat(LeaseHeartbeat),
    HeartbeatAnswer(HeartbeatAnswer),
    Withdraw(LeaseRequestId),
}

/// A message between the two nodes of a pair.
#[derive(Clone, Debug)]
pub(crate) enum PairMessage {
    LineageRequest(u64),
    Lineage(u64, Option<(Vec<Lineage>, Index)>),
    /// The sender stops and asks to be removed from the voters.
    RemoveVoter(Incarnation),
    VoterRemoved,
}

/// An event inside a node of a pair.
#[derive(Clone, Debug)]
pub(crate) enum PairEvent {
    Tick,
    /// The tie-break has answered, with yes if this is true.
    TieBreakAnswered(bool),
    Fork(ForkRequest),
    ResetJournal,
    /// A node that stops asks again to be removed from the voters.
    RetryRemoval,
}

/// A fork of the journal that is in progress.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ForkRequest {
    pub(crate) generation: Generation,
    pub(crate) cause: Cause,
    pub(crate) suspected_at: Mono,
}
