//! Messages between nodes: heartbeats, elections, orders, reports and forwarded calls. New variants go at the end of an
//! enum. Each message carries the dispatcher term that it belongs to.

use crate::access::secret::{Plaintext, SealedFor};
use crate::cluster::history::Lineage;
use crate::cluster::metadata::ClusterMetadata;
use crate::fields::{Fields, of};
use crate::ids::{DispatcherTerm, Fence, Generation, Incarnation, Index, JobId, LeaseRequestId, NodeId, RaftId};
use crate::jobs::file::FileHash;
use crate::jobs::job_checkpoint::JobCheckpoint;
use crate::jobs::lease::{HeartbeatAnswer, LeaseGrant, LeaseHeartbeat, LeasePoll};
use crate::jobs::patience::Patience;
use crate::jobs::spec::{OnDisconnect, Origin};
use crate::jobs::webhook::DeliveryProgress;
use crate::nodes::network::{Link, NodeAddress};
use crate::nodes::node::NodeFacts;
use crate::record::{Finish, GrownLease, Outcomes, Record};
use crate::time::{Mono, UnixMs};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The largest datagram, in bytes.
pub const DATAGRAM_BYTES_MAX: usize = 1_200;
/// The largest control message, in bytes.
pub const CONTROL_BYTES_MAX: usize = 64 << 10;
/// The largest message with orders, reports or forwarded calls, in bytes. A forwarded submit can have files.
pub const CALL_BYTES_MAX: usize = 26 << 20;

/// A position in the replicated log. Positions are ordered as the journal orders them when it votes: by term, then by the
/// leader, since one term can have several, then by index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct LogPosition {
    /// The term of the entry.
    pub term: u64,
    /// The leader that wrote the entry; 0 if the sender of the position did not say.
    #[serde(default, with = "crate::fields::untagged")]
    pub leader: RaftId,
    /// The index of the entry.
    pub index: u64,
}

impl LogPosition {
    /// Returns a position whose leader is not known.
    #[must_use]
    pub const fn new(term: u64, index: u64) -> Self {
        Self { term, leader: RaftId(0), index }
    }

    /// Returns this position in a form that can be compared with `own`. Without a leader, only term and index count.
    #[must_use]
    pub fn beside(self, own: Self) -> Self {
        if self.leader == RaftId(0) { Self { leader: own.leader, ..self } } else { self }
    }
}

/// A datagram.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Datagram {
    /// A heartbeat.
    Heartbeat(Heartbeat),
    /// A gossip message.
    Gossip(Vec<u8>),
    /// Gossip between two nodes that have no connection. The sender passes it to a voter, and the voter passes it on.
    Relayed {
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
        /// The gossip message.
        bytes: Vec<u8>,
    },
    /// The links of the sender.
    Links(Vec<Link>),
}

/// A heartbeat. The dispatcher sends it to every node, a voter sends it to every voter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The sender.
    pub from: NodeId,
    /// The run of its process.
    pub incarnation: Incarnation,
    /// The highest dispatcher term that it knows.
    pub dispatcher_term: DispatcherTerm,
    /// Whether it is the dispatcher of that term.
    pub dispatcher: bool,
    /// Whether it is shutting down.
    pub goodbye: bool,
    /// Whether it is a voter.
    pub voter: bool,
    /// Whether it is able to become the dispatcher.
    pub ready: bool,
    /// The end of its log.
    pub last_log: LogPosition,
    /// The dispatcher that it has heard within the last lease period.
    pub hears: Option<NodeId>,
}

/// A candidate asks the other voters whether it may stand for election.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreVoteRequest {
    /// The candidate.
    pub candidate: NodeId,
    /// The number of the round, counted by the candidate.
    pub round: u64,
    /// The end of the candidate's log.
    pub last_log: LogPosition,
    /// The highest dispatcher term that the candidate knows. It believes that this term is over.
    pub dispatcher_term: DispatcherTerm,
    /// The journals whose votes the candidate counts, according to its log. The receiver may not know yet that it is a
    /// voter.
    pub journals: BTreeSet<RaftId>,
}

/// The reply to [`PreVoteRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreVoteReply {
    /// The round from the request.
    pub round: u64,
    /// The voter that replies.
    pub from: NodeId,
    /// Its vote.
    pub verdict: Verdict,
    /// How long its journal will still refuse votes because it recently heard the leader, in ms.
    pub refuses_votes_ms: u64,
}

/// A voter's reply to a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// It also believes that the dispatcher is dead, and its log is not longer.
    Yes,
    /// It still hears the dispatcher.
    DispatcherHeard,
    /// Its own log is longer.
    LogLonger,
    /// It confirmed another candidate a moment ago.
    ConfirmedAnother,
    /// It knows a higher dispatcher term.
    HigherTerm,
    /// The candidate does not count this vote: the node's current journal is not the one that is a voter.
    NoVoter,
}

/// A request on the control stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Control {
    /// Asks whether the sender may stand for election.
    PreVoteRequest(PreVoteRequest),
    /// Tells the node to take over: the dispatcher has stopped accepting records, and the node has all of them.
    StartElection {
        /// The term that ends.
        dispatcher_term: DispatcherTerm,
    },
    /// Asks for the private keys of the cluster's CAs. Only voters get them.
    CaKey,
    /// Asks to sign the public key of a joining node, or of one that renews its certificate. The dispatcher admits a
    /// joining node first.
    Admit(Vec<u8>),
    /// Asks for the addresses of all nodes.
    Peers,
    /// Asks for the last count and hash of the ledger's rows.
    RowHash,
    /// Asks for the wall-clock time.
    Time,
    /// Asks for a certificate for the sender's HTTP API. The signing request (DER) has its names.
    HttpCertificate(Vec<u8>),
    /// Gives the private keys of the cluster's CAs to a node that is about to become a voter.
    StoreCaKeys(Plaintext),
    /// Tells the addresses of the sender and of the journal's members.
    Addresses(Vec<NodeAddress>),
}

/// The reply to a [`Control`] request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ControlAnswer {
    /// To `PreVoteRequest`.
    PreVoteRequest(PreVoteReply),
    /// To `StartElection`: whether the node stands for election.
    ElectionStarted(bool),
    /// To `CaKey`: the keys, PEM.
    CaKey(String),
    /// To `Admit`: the signed certificate.
    Admitted(Vec<u8>),
    /// To `Peers`: id, name and QUIC address of each node.
    Peers(Vec<(NodeId, String, String)>),
    /// The request failed, for this reason.
    Refused(String),
    /// To `RowHash`: the index, the number of rows, and a hash that does not depend on their order.
    RowHash(Option<(Index, u64, u128)>),
    /// To `Time`.
    Time(UnixMs),
    /// To `HttpCertificate`: the certificate, DER.
    HttpCertificate(Vec<u8>),
    /// To `StoreCaKeys`: the keys are on the disk.
    CaKeysStored,
    /// To `Addresses`.
    AddressesNoted,
}

/// Orders from the dispatcher to one worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Orders {
    /// The term of the dispatcher.
    pub dispatcher_term: DispatcherTerm,
    /// The run of the worker's process that the orders are for.
    pub incarnation: Incarnation,
    /// The orders.
    pub orders: Vec<Order>,
}

/// An order to a worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// Start this attempt.
    Start(Box<StartOrder>),
    /// Stop this attempt.
    Stop {
        /// The job.
        job: JobId,
        /// The attempt.
        fence: Fence,
        /// Whether the worker must report how it ended. If not, the dispatcher no longer needs to know.
        report: bool,
    },
}

/// The data that a worker needs to run one attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartOrder {
    /// The job.
    pub job: JobId,
    /// The attempt.
    pub fence: Fence,
    /// The job's kind: selects the executor.
    pub kind: String,
    /// The input of the executor: JSON text.
    pub payload: String,
    /// The time-out, in ms.
    pub timeout_ms: Option<u64>,
    /// The reaction if the dispatcher can't be reached.
    pub on_disconnect: OnDisconnect,
    /// The number of slots that it uses.
    pub slots: u32,
    /// The group, job or node that the job was created for, if it was not submitted directly.
    pub origin: Option<Origin>,
    /// The job's metadata as JSON text, if it may contain a trace context.
    pub traced: Option<String>,
    /// The optional fields of the job, and its limits.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields<of::StartOrder>,
}

/// A worker's reply to [`Orders`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OrdersAnswer {
    /// The worker carries them out.
    Accepted,
    /// The worker knows this higher dispatcher term.
    StaleTerm(DispatcherTerm),
    /// The orders are for another run. This is the current one.
    StaleIncarnation(Incarnation),
    /// The worker has no lease at the moment. Its next report asks for one.
    NoLease,
}

/// A worker's heartbeat to the dispatcher, with the attempts that ended since the last one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The dispatcher term that the worker obeys.
    pub dispatcher_term: DispatcherTerm,
    /// The node that the worker belongs to.
    pub node: NodeId,
    /// The run of its process.
    pub incarnation: Incarnation,
    /// When the report was sent, on the worker's monotonic clock. The lease counts from here.
    pub sent_at: Mono,
    /// All running attempts. `None` if the report is only about `finished`.
    pub running: Option<Vec<(JobId, Fence)>>,
    /// Attempts that ended and that the dispatcher has not confirmed yet.
    pub finished: Vec<Finish>,
    /// Properties of the node. The dispatcher commits them if they changed.
    pub facts: Option<Box<NodeFacts>>,
    /// Whether the node is shutting down and only finishes its running jobs.
    pub leaving: bool,
    /// Whether the node is stopping now. It has killed the jobs that were still running.
    pub goodbye: bool,
}

/// The dispatcher's reply to a [`Report`]. It is sent after the reported ends are committed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReportAnswer {
    /// The report was accepted, and every attempt's lease ends with the node's. This is the answer while 0.9.0 is involved.
    Taken {
        /// The term of the dispatcher.
        dispatcher_term: DispatcherTerm,
        /// The lease of all reported attempts, in ms from `sent_at`.
        lease_ms: u64,
        /// Attempts whose end is committed, or no longer matters. The worker can forget them.
        settled: Vec<(JobId, Fence)>,
        /// Attempts that must be stopped.
        stop: Vec<(JobId, Fence)>,
    },
    /// The report has another dispatcher term. This is the current one.
    StaleTerm(DispatcherTerm),
    /// This node is not the dispatcher. It believes that this one is.
    NotDispatcher(Option<NodeId>),
    /// The journal does not respond at the moment. Try again.
    Busy,
    /// Like `Taken`, with grown leases. No dispatcher sends it any more, but its encoding is pinned.
    TakenWithLeases {
        /// As in `Taken`.
        dispatcher_term: DispatcherTerm,
        /// As in `Taken`.
        lease_ms: u64,
        /// As in `Taken`.
        settled: Vec<(JobId, Fence)>,
        /// As in `Taken`.
        stop: Vec<(JobId, Fence)>,
        /// The grown leases, which count from `sent_at`, too.
        grown: Vec<GrownLease>,
    },
    /// Like `Taken`, but attempts get [leases of their own](crate::jobs::patience).
    Renewed {
        /// As in `Taken`.
        dispatcher_term: DispatcherTerm,
        /// The node's lease, in ms from `sent_at`.
        lease_ms: u64,
        /// As in `Taken`.
        settled: Vec<(JobId, Fence)>,
        /// As in `Taken`.
        stop: Vec<(JobId, Fence)>,
        /// The settings that determine the attempts' leases.
        patience: Patience,
        /// Those leases count from this long before `sent_at`, in ms, if the dispatcher last heard its majority a while ago.
        backdated_ms: u64,
    },
}

/// [`Call::Propose`] with borrowed records, for sending.
#[derive(Clone, Copy, Debug, Serialize)]
pub enum ProposeCall<'a> {
    /// See [`Call::Propose`].
    Propose(&'a [Record]),
}

/// A call that is forwarded to another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Call {
    /// Proposes these records. New jobs already have their ids.
    Propose(Vec<Record>),
    /// Asks for the index up to which entries must be applied for a linearizable read.
    ReadIndex,
    /// Looks up an API token by the hex digits of its hash, in `body`. Nodes without a journal replica ask one that has
    /// it. `method` and `target` are unused; they keep the wire format. HTTP requests are forwarded in streams of their
    /// own, not with this call.
    TokenLookup {
        /// Empty.
        method: String,
        /// Empty.
        target: String,
        /// The hex digits of the token's hash.
        body: Vec<u8>,
    },
    /// Hands the dispatcher role to this node, or to the best one.
    Handover(Option<NodeId>),
    /// Asks for the state of the actors.
    Actors,
    /// Injects a fault into the node, for a failover drill.
    Drill {
        /// The fault.
        fault: DrillFault,
        /// How long it lasts, in ms.
        for_ms: u64,
    },
    /// Asks for the histories that led to the ledger's current one.
    Lineage,
    /// Removes a stopping node from the voters of a pair.
    RemoveVoter(NodeId, Incarnation),
    /// Asks for a summary of the journal, for a manual recovery.
    JournalSummary,
    /// Continues without these voters, for a manual recovery. The node that is asked has the most complete journal. The
    /// reply is `HandedOver`.
    Recover(Vec<NodeId>),
    /// Asks for the progress of attempts that run on the node.
    Progress(Vec<(JobId, Fence)>),
    /// An external worker asks for jobs.
    Lease(Box<LeasePoll>),
    /// The client of this lease request has disconnected. Jobs that were leased to it are released.
    Withdraw(LeaseRequestId),
    /// Renews the lease of an external worker.
    Heartbeat(LeaseHeartbeat),
    /// Asks for the cluster metadata, for a node without a journal replica.
    ClusterMetadata {
        /// The [`ClusterMetadata::hash`] of the version that the node has; 0 for none.
        have: u64,
    },
    /// Asks which of these jobs exist.
    Known(Vec<JobId>),
    /// Asks for a piece of a file that a job needs, by its number.
    FilePiece(FileHash, u32),
    /// Removes a node from the cluster. Only the dispatcher does it.
    RemoveNode {
        /// The node.
        node: NodeId,
        /// Whether jobs may run on it.
        force: bool,
        /// Whether only to check that it can be removed.
        dry_run: bool,
    },
    /// Tells a node that it is being removed. It kills its jobs and reports that it has left.
    Retire,
    /// Asks which nodes were removed, for a node without a journal replica.
    RemovedNodes,
    /// Asks for the state of the node's certificates.
    Certificates,
    /// Begins to replace the cluster's certificate authority, unless that is under way.
    RotateCa,
    /// Gives the node these keys for secrets. If the caller is a voter, it gets those of the node.
    ExchangeKeys(Plaintext),
    /// Asks the dispatcher to seal values.
    Seal(SealedFor, Vec<Plaintext>),
    /// Asks the dispatcher to seal all secrets with a new key.
    RotateKey,
    /// Asks the dispatcher for the input of an attempt that runs on the caller, or on an external worker.
    AttemptInput(JobId, Fence),
    /// Asks the dispatcher to mask the secrets of a job in a text of its external worker.
    Mask(JobId, Plaintext),
    /// Passes on the latest checkpoints of jobs.
    JobCheckpoints(Vec<JobCheckpoint>),
    /// Asks the dispatcher how many running jobs use each connection.
    ConnectionUsers,
    /// Asks the dispatcher for the tries to deliver the webhooks of these jobs.
    Deliveries(Vec<JobId>),
    /// Asks the dispatcher for the live external workers.
    Workers,
    /// Asks the dispatcher for the values that the output of an external attempt must not have. The reply is `AttemptInput`.
    SecretsOf(JobId, Fence),
    /// Passes output of an external attempt to the node that stores it.
    StoreOutput(Box<crate::jobs::lease::OutputReport>),
    /// Asks the dispatcher for the stores of large kept files, with their secrets. The reply is `AttemptInput`.
    KeptStore(crate::workflows::artifacts::StoreUse),
    /// Asks about the large artifacts that nodes hold.
    Artifacts(crate::workflows::artifacts::ArtifactCall),
    /// Asks a node for the problems that only it can see.
    Checkup,
    /// Asks a node that can reach a database to work on its outbox. It carries the connection's name, and the task as JSON.
    Outbox(String, Plaintext),
}

/// A fault that a failover drill injects into a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DrillFault {
    /// The process exits at once, as after `kill -9`, and starts again later.
    Kill,
    /// The process stops, as after `SIGSTOP`, and continues later.
    Pause,
    /// The node is cut off from all other nodes for a while. Its HTTP API stays reachable.
    Cut,
    /// The node shuts down cleanly and starts again.
    Restart,
}

/// The reply to a [`Call`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// To `Propose`.
    Committed {
        /// The index of the entry.
        index: Index,
        /// The results of the records.
        outcomes: Outcomes,
    },
    /// To `ReadIndex`.
    ReadIndex(Index),
    /// To `TokenLookup`: the token, in `body`. `status` and `content_type` are unused; they keep the wire format.
    TokenLookup {
        /// Always 200.
        status: u16,
        /// Always `application/json`.
        content_type: String,
        /// The role and expiry of the token: JSON text.
        body: Vec<u8>,
    },
    /// To `Handover` and `Recover`: the new dispatcher.
    HandedOver(NodeId),
    /// To `Actors`: JSON text.
    Actors(String),
    /// This node is not the dispatcher. It believes that this one is.
    NotDispatcher(Option<NodeId>),
    /// The records were proposed, but it is unknown whether they were committed.
    Unknown,
    /// The call failed for this reason, but may succeed later.
    Failed(String),
    /// To `Drill`: the fault is about to happen.
    FaultAccepted,
    /// To `Lineage`.
    Lineage {
        /// The histories, oldest first.
        lineage: Vec<Lineage>,
        /// The last applied index.
        applied: Index,
    },
    /// To `RemoveVoter`: the node is no longer a voter.
    VoterRemoved,
    /// To `JournalSummary`.
    JournalSummary(Box<JournalSummary>),
    /// To `Progress`: one for each attempt; `None` if it reported no progress or is not running.
    Progress(Vec<Option<String>>),
    /// To `Lease`.
    LeaseGrant(LeaseGrant),
    /// To `Withdraw`.
    Withdrawn,
    /// To `Heartbeat`.
    HeartbeatReply(HeartbeatAnswer),
    /// To `ClusterMetadata`.
    ClusterMetadata {
        /// The last applied index.
        applied: Index,
        /// The metadata; `None` if the node already has this version.
        news: Option<Box<ClusterMetadata>>,
    },
    /// To `Known`: one for each job.
    Known(Vec<bool>),
    /// To `FilePiece`: the content; `None` if the node does not have it.
    FilePiece(Option<Bytes>),
    /// To `RemoveNode`: the node is removed, or can be.
    NodeRemoved,
    /// To `Retire`: the node runs no jobs any more.
    Retired,
    /// To `RemovedNodes`.
    RemovedNodes(Vec<NodeId>),
    /// To `Certificates`.
    Certificates(Box<NodeCertificates>),
    /// To `RotateCa`.
    RotatingCa,
    /// To `ExchangeKeys`: the caller's keys are on the disk. Empty unless the caller is a voter.
    Keys(Plaintext),
    /// To `Seal`: one for each value.
    Sealed(Vec<String>),
    /// To `RotateKey`: the number of secrets that the new key seals.
    KeyRotated(u32),
    /// To `AttemptInput`: the input, or why the attempt must fail.
    AttemptInput(Result<Box<AttemptInput>, String>),
    /// To `Mask`.
    Masked(String),
    /// To `JobCheckpoints`.
    Heard,
    /// To `ConnectionUsers`.
    ConnectionUsers(Vec<(String, u32)>),
    /// To `Deliveries`: one for each job; `None` if there was no try.
    Deliveries(Vec<Option<DeliveryProgress>>),
    /// Nothing was changed, for this reason, and the same call would be refused again.
    Refused(String),
    /// To `Workers`.
    Workers(Vec<crate::jobs::lease::WorkerGroup>),
    /// To `StoreOutput`: the end of the output, once it has ended.
    OutputStored(Vec<u8>),
    /// To `Artifacts`.
    Artifacts(crate::workflows::artifacts::ArtifactAnswer),
    /// To `Checkup`.
    Checkup(NodeCheckup),
    /// The next rows of an outbox, as JSON.
    Outbox(Plaintext),
}

/// The parts of an attempt that its order does not have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptInput {
    /// The payload with all values in clear; `None` if the stored one has them. For a copy, the task of its engine.
    pub payload: Option<Plaintext>,
    /// The values of the job's named secrets. Those of its field `secrets` come first, in the same order.
    pub secrets: Vec<Plaintext>,
    /// The variables whose values go into files.
    pub file_variables: Vec<String>,
    /// The checkpoint with which the attempt begins.
    pub checkpoint: Option<String>,
    /// Fields that replace those of the order.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields<of::AttemptInput>,
}

/// The state of a node's certificates. Certificate authorities (CAs) are identified by the SHA-256 hash of their
/// certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCertificates {
    /// When the node's certificate expires, and the CA that has issued it.
    pub node: (UnixMs, [u8; 32]),
    /// The same for the certificate of its HTTP API, if it has one.
    pub http: Option<(UnixMs, [u8; 32])>,
    /// The CAs that it trusts.
    pub trusted: Vec<[u8; 32]>,
    /// The CAs whose key it has.
    pub keys: Vec<[u8; 32]>,
}

/// The credentials that will stop working for a node's clients or peers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCheckup {
    /// When the certificate from `--http-tls` expires, if it should have been replaced by now.
    pub own_certificate_ends: Option<UnixMs>,
    /// The same for the certificates that the node renews itself.
    pub cluster_certificate_ends: Option<UnixMs>,
    /// The API tokens that expire soon, and that clients have sent since the last call.
    pub tokens_in_use: Vec<u64>,
}

/// A summary of a node's journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalSummary {
    /// The node.
    pub node: NodeId,
    /// Its name.
    pub name: String,
    /// The id of its journal.
    pub journal: RaftId,
    /// The generation of its history; `None` if the journal is empty.
    pub history: Option<Generation>,
    /// The end of its log.
    pub last_log: LogPosition,
    /// The last index that is known to be committed.
    pub committed: Option<Index>,
    /// The last applied index.
    pub applied: Option<Index>,
    /// The voters.
    pub voters: Vec<NodeId>,
    /// The dispatcher that the node hears.
    pub dispatcher: Option<NodeId>,
    /// The dispatcher term of its ledger.
    pub dispatcher_term: DispatcherTerm,
}
