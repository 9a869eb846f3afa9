//! The interface between the HTTP API and its node.
//!
//! Handlers know jobs, JSON and status codes. They don't know whether the node is the dispatcher, a voter or only a
//! worker: the implementation of [`Backend`] finds the right node for each call.

use crate::exposition::Page;
use crate::samples::Sample;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use parking_lot::RecursiveRwLockReadGuard;
use relais_core::ledger::{Event, Ledger};
use relais_host::encryption::PUBLIC_KEY_BYTES;
use relais_host::failure::{BackupFailed, DispatcherUnavailable, OperationFailed, OutputFailed, ProposeFailed};
use relais_protocol::access::guard::Guard;
use relais_protocol::access::secret::{Plaintext, SealedFor};
use relais_protocol::access::token::TokenRole;
use relais_protocol::cluster::authority::RotationStep;
use relais_protocol::ids::{DispatcherTerm, Fence, Index, JobId, NodeId};
use relais_protocol::jobs::file::JobFile;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::lease::{HeartbeatAnswer, LeaseGrant, LeaseHeartbeat, LeaseRequest};
use relais_protocol::jobs::webhook::DeliveryProgress;
use relais_protocol::message::{Call, DrillFault, JournalSummary, NodeCertificates, Reply};
use relais_protocol::record::{Committed, Record};
use relais_protocol::time::UnixMs;
use relais_worker::output::{Chunk, Search, Searched, Start, View};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The node that answers and the dispatcher that it knows; sent as headers of every response.
#[derive(Clone, Debug, Default)]
pub struct ResponseMetadata {
    /// The highest dispatcher term that this node knows.
    pub dispatcher_term: DispatcherTerm,
    /// The name of this node.
    pub node: String,
    /// The name of the dispatcher, if there is one.
    pub dispatcher: Option<String>,
    /// The time since this node last confirmed that its ledger is current, in ms.
    pub staleness_ms: u64,
}

/// The live status of a node, in addition to its row in the ledger. Unknown values are `None`.
#[derive(Clone, Debug, Default)]
pub struct NodeStatus {
    /// The id of the node.
    pub id: NodeId,
    /// The time since the last message from the node, in ms; `None` for this node itself.
    pub last_heard_ms: Option<u64>,
    /// `true` if the node is the dispatcher.
    pub dispatcher: bool,
    /// `true` if the node is a voter.
    pub voter: bool,
    /// `true` if gossip suspects that the node is down.
    pub suspect: bool,
    /// The reason if the node is limited, for example low disk space.
    pub limited: Option<String>,
    /// The problem with the wall clock of the node, if any.
    pub clock: Option<String>,
    /// The round trip to each voter that the node is known to reach, in µs.
    pub round_trips_us: Vec<(NodeId, u32)>,
    /// CPU usage of the machine, in percent of all cores.
    pub cpu_percent: Option<f32>,
    /// Available memory of the machine.
    pub memory_available_bytes: Option<u64>,
    /// Network bytes that the machine receives per second.
    pub net_in_bytes_per_second: Option<u64>,
    /// Network bytes that the machine sends per second.
    pub net_out_bytes_per_second: Option<u64>,
    /// The last journal index that the node has applied.
    pub journal_index: Option<Index>,
}

/// The state of the cluster, as this node sees it.
#[derive(Clone, Debug, Default)]
pub struct ClusterStatus {
    /// The cluster id in hex.
    pub id: String,
    /// The name of the cluster.
    pub name: String,
    /// `running`, `running (limited)`, `no dispatcher` or `offline`.
    pub status: String,
    /// The reason if the status is not `running`; empty otherwise.
    pub reason: String,
    /// Problems that an operator should look at, each with the next step. The cluster can be `running` and have
    /// warnings.
    pub warnings: Vec<String>,
    /// The scheduled backups.
    pub backups: BackupStatus,
    /// `single`, `pair`, `witness` or `quorum`.
    pub mode: String,
    /// The current dispatcher term.
    pub dispatcher_term: DispatcherTerm,
    /// The dispatcher, if there is one.
    pub dispatcher: Option<NodeId>,
    /// The number of nodes that are online.
    pub online: usize,
    /// The number of nodes that have joined and not left.
    pub registered: usize,
    /// `true` if the cluster survives the loss of any one machine; if all nodes share one machine, of any one node.
    pub high_availability: bool,
    /// Whether several nodes are online, and all on one machine.
    pub on_one_machine: bool,
    /// A sentence that says which failures the cluster survives.
    pub survives: String,
    /// The candidates for the next dispatcher in order, each with the reason for its rank.
    pub succession: Vec<(String, String)>,
    /// The status of each node.
    pub nodes: Vec<NodeStatus>,
}

/// The state of the scheduled backups.
#[derive(Clone, Copy, Debug, Default)]
pub struct BackupStatus {
    /// `true` if there is a folder for them.
    pub enabled: bool,
    /// When the last one was written.
    pub last_at: Option<UnixMs>,
    /// `true` if the last one has failed or is too old.
    pub overdue: bool,
}

/// The plan of a manual recovery.
#[derive(Clone, Debug, Default)]
pub struct RecoveryPlan {
    /// The journal contents of all reachable voters, this node's first.
    pub holdings: Vec<JournalSummary>,
    /// The voter with the most complete journal.
    pub best: Option<NodeId>,
    /// Why the recovery is refused, with the next step; `None` if it is possible.
    pub refused: Option<String>,
}

/// How to remove a node from the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RemoveOptions {
    /// Also removes a node that is online and not drained. Its jobs are lost.
    pub force: bool,
    /// Deletes the data of the node. Only the node itself can do that.
    pub purge: bool,
    /// Only checks whether the node can be removed.
    pub dry_run: bool,
}

/// The cluster's certificate authority, and the certificates of all nodes.
#[derive(Clone, Debug, Default)]
pub struct CertificateStatus {
    /// The certificate of the authority that issues certificates (PEM).
    pub authority: String,
    /// When that certificate expires.
    pub authority_expires_at: UnixMs,
    /// The replacement of the authority, if one is under way.
    pub rotation: Option<RotationStatus>,
    /// The certificates of each node; `None` if it does not answer.
    pub nodes: Vec<(NodeId, Option<NodeCertificates>)>,
}

/// The replacement of the certificate authority.
#[derive(Clone, Debug)]
pub struct RotationStatus {
    /// The current step.
    pub step: RotationStep,
    /// The nodes that have not done their part of it.
    pub waiting_for: Vec<NodeId>,
}

/// Output that was read from a copy on another node.
#[derive(Clone, Debug, Default)]
pub struct OutputCopy {
    /// The output.
    pub chunk: Chunk,
    /// The name of the node that keeps the copy.
    pub node: String,
    /// If the attempt was still running when the copy was made: when that was. Later output is missing.
    pub until: Option<UnixMs>,
}

/// The state of an actor or thread of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActorState {
    /// `dispatcher`, `worker`, `election`, `notebook`, `net` or `journal`.
    pub name: String,
    /// The length of its queue: for `net` the number of tasks, for `journal` the number of log entries that are not
    /// applied yet.
    pub depth: u64,
    /// The time since it last ran, in ms; `None` if it runs only when there is work.
    pub idle_ms: Option<u64>,
    /// How often it was restarted after a crash since the process started.
    pub restarts: u64,
    /// The problem, if it is unhealthy.
    pub ailing: Option<String>,
}

/// The readiness of this node to serve requests, by component.
#[derive(Clone, Debug, Default)]
pub struct Readiness {
    /// `true` if the node is ready.
    pub ready: bool,
    /// The components: name, whether it is healthy, and a description of its state.
    pub parts: Vec<(String, bool, String)>,
}

/// A request that this node has authorized and forwards to another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardedRequest {
    /// The HTTP method.
    pub method: String,
    /// Path and query.
    pub target: String,
    /// The request body.
    pub body: Vec<u8>,
    /// Allows sending the request to a second node if the first one does not answer.
    pub repeatable: bool,
    /// The id for a submitted job. It is assigned before forwarding, so that a repeated request creates no second job.
    pub id: Option<JobId>,
    /// The `Idempotency-Key` header.
    pub key: Option<String>,
    /// The `traceparent` and `tracestate` headers.
    pub trace: Option<(String, Option<String>)>,
    /// `true` if the request has `Prefer: return=minimal`.
    pub minimal: bool,
    /// The `Last-Event-ID` header.
    pub last_event_id: Option<String>,
    /// The name and role of the caller's token.
    pub caller: (String, TokenRole),
    /// What else is known of the caller, as JSON. It is sent in a separate frame.
    #[serde(skip)]
    pub caller_details: Vec<u8>,
}

/// Status and headers of the response to a [`ForwardedRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardedHead {
    /// The HTTP status code.
    pub status: u16,
    /// The content type.
    pub content_type: String,
    /// Headers besides the content type.
    pub headers: Vec<(String, String)>,
    /// The maximum age of the data in ms, if it was read without asking the dispatcher.
    pub stale_ms: Option<u64>,
    /// `true` if the body is complete, and not a stream.
    pub whole: bool,
}

/// The response to a [`ForwardedRequest`].
pub struct ForwardedResponse {
    /// Status and headers.
    pub head: ForwardedHead,
    /// The body, in pieces.
    pub body: BoxStream<'static, io::Result<Bytes>>,
}

impl ForwardedResponse {
    /// Keeps `held` alive until the body ends.
    #[must_use]
    pub fn with(self, held: impl Send + 'static) -> Self {
        let body = self.body.inspect(move |_| {
            let _ = &held;
        });
        Self { head: self.head, body: body.boxed() }
    }
}

/// A part of the output of an attempt. Nodes send it to each other, too.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct OutputQuery {
    /// The job.
    pub job: JobId,
    /// The number of the attempt.
    pub attempt: u16,
    /// One stream, or both.
    pub view: View,
    /// Where the part begins.
    pub start: Start,
    /// Its greatest length.
    pub bytes_max: usize,
    /// Whether the pieces must have their times. Between nodes, the kind of request says so.
    #[serde(skip)]
    pub with_times: bool,
}

/// The functions of a node that the HTTP API uses.
pub trait Backend: Send + Sync + 'static {
    /// The node that answers and the dispatcher that it knows, for the headers of each response.
    fn response_metadata(&self) -> ResponseMetadata;
    /// Starts a task that the API can't do without. A real node exits if the task dies.
    fn spawn_vital(&self, _part: &'static str, task: BoxFuture<'static, ()>) {
        tokio::spawn(task);
    }
    /// Takes the bytes of the WebSocket of a worker without UDP. A node without a transport closes it.
    fn serve_as_gateway(&self, _stream: tokio::io::DuplexStream) {}
    /// The current wall-clock time.
    fn now(&self) -> UnixMs;
    /// Creates a job id.
    fn new_job_id(&self) -> JobId;
    /// Returns 128 random bits.
    fn random(&self) -> u128;
    /// Locks the ledger of this node for reading. Hold the lock briefly: the node can't apply journal entries
    /// meanwhile.
    fn ledger(&self) -> RecursiveRwLockReadGuard<'_, Ledger>;
    /// Returns whether this node has a ledger. Without one, requests go to another node through [`Backend::forward_request`].
    fn has_ledger(&self) -> bool;
    /// Returns whether this node is worker-only. Other nodes then don't take its word for who a caller is.
    fn is_worker_only(&self) -> bool {
        false
    }
    /// Forwards a request to a node that has a ledger.
    fn forward_request(
        &self,
        request: ForwardedRequest,
    ) -> BoxFuture<'static, Result<ForwardedResponse, DispatcherUnavailable>>;
    /// Asks another node for the status of a token, given the hex of its hash. Returns JSON text.
    fn remote_token_status(&self, hex: String) -> BoxFuture<'static, Result<Vec<u8>, DispatcherUnavailable>>;
    /// Commits records through the dispatcher, wherever it is. If there is no dispatcher, retries for up to 3 s. Up to
    /// [`relais_protocol::record::BATCH_RECORDS_MAX`] records or about [`relais_protocol::record::BATCH_BYTES_MAX`]
    /// bytes become one atomic journal entry; more become several entries. Each entry is under the guard.
    fn propose(&self, guard: Guard, records: Vec<Record>) -> BoxFuture<'static, Result<Committed, ProposeFailed>>;
    /// Requests job leases for an external worker from the dispatcher, wherever it is. Returns as soon as there are
    /// jobs, or after `wait`. Dropping the future withdraws the request and returns jobs that were already granted.
    fn lease(&self, ask: LeaseRequest, wait: Duration) -> BoxFuture<'static, Result<LeaseGrant, ProposeFailed>>;
    /// Renews the lease of an external worker.
    fn heartbeat(&self, heartbeat: LeaseHeartbeat) -> BoxFuture<'static, Result<HeartbeatAnswer, ProposeFailed>>;
    /// How many disks hold an acknowledged change now: `majority` (of the voters) or `single`.
    fn durability(&self) -> &'static str;
    /// Returns the time limit for something that involves the voters, and takes `local` at most on a local network.
    fn limit(&self, local: Duration) -> Duration {
        local
    }
    /// Waits until the ledger of this node has everything that was committed before the call.
    fn wait_until_current(&self) -> BoxFuture<'static, Result<(), DispatcherUnavailable>>;
    /// Waits until the ledger of this node has applied `index`.
    fn wait_until_applied(&self, index: Index) -> BoxFuture<'static, ()>;
    /// Subscribes to the events of journal entries as this node applies them, each with its index. A slow receiver
    /// loses the oldest events.
    fn events(&self) -> tokio::sync::broadcast::Receiver<Arc<(Index, Vec<Event>)>>;
    /// The state of the cluster and its nodes.
    fn cluster_status(&self) -> ClusterStatus;
    /// The certificate of the cluster's authority (PEM).
    fn authority(&self) -> String;
    /// Moves the dispatcher role to `to`, or to the best candidate. Returns the new dispatcher.
    fn hand_over(&self, to: Option<NodeId>) -> BoxFuture<'static, Result<NodeId, OperationFailed>>;
    /// Removes a node from the cluster for good. If it is this one, returns the folder with its data, and ends the process
    /// shortly after.
    fn remove_node(
        &self,
        node: NodeId,
        options: RemoveOptions,
    ) -> BoxFuture<'static, Result<Option<PathBuf>, OperationFailed>>;
    /// Notes that a request used a token that expires soon.
    fn note_expiring_token(&self, _id: u64) {}
    /// The certificate authority, and the certificates of all nodes. Asks each node.
    fn certificates(&self) -> BoxFuture<'static, CertificateStatus>;
    /// Begins to replace the certificate authority, unless that is under way.
    fn rotate_ca(&self) -> BoxFuture<'static, Result<(), OperationFailed>>;
    /// Makes a node inject `fault` into itself for `for_ms`. Returns shortly before the fault begins.
    fn drill(&self, node: NodeId, fault: DrillFault, for_ms: u64) -> BoxFuture<'static, Result<(), OperationFailed>>;
    /// Sends a call about secrets or checkpoints to the dispatcher.
    fn ask_dispatcher(&self, call: Call) -> BoxFuture<'static, Result<Reply, ProposeFailed>>;
    /// Opens a sealed value, or says why that fails. `None` if this node has no keys: only voters do.
    fn open_sealed(&self, place: SealedFor, sealed: String) -> BoxFuture<'static, Option<Result<Plaintext, String>>>;
    /// The contents of this node's journal.
    fn holdings(&self) -> JournalSummary;
    /// The plan of a recovery without the voters in `lost`. Changes nothing.
    fn plan_recovery(&self, lost: BTreeSet<NodeId>) -> BoxFuture<'static, RecoveryPlan>;
    /// Continues without the voters in `lost`, from the most complete journal. Returns the new dispatcher.
    fn recover(&self, lost: BTreeSet<NodeId>) -> BoxFuture<'static, Result<NodeId, OperationFailed>>;
    /// Writes a backup that has every change that was acknowledged before the call, and returns it, encrypted for this
    /// public key.
    fn backup(
        &self,
        _public_key: [u8; PUBLIC_KEY_BYTES],
    ) -> BoxFuture<'static, Result<BoxStream<'static, io::Result<Bytes>>, BackupFailed>> {
        async { Err(BackupFailed::NoAuthority) }.boxed()
    }
    /// Reads an artifact that is too large for the ledger, or says why this node can't.
    fn large_kept_file(
        &self,
        _run: JobId,
        _job: Job,
        _file: JobFile,
    ) -> BoxFuture<'static, Result<BoxStream<'static, io::Result<Bytes>>, String>> {
        async { Err("this node can't reach any storage".to_owned()) }.boxed()
    }
    /// Reads captured output from the node that stores it, at most 1 MiB per call.
    fn output(&self, node: NodeId, query: OutputQuery) -> BoxFuture<'static, Result<Chunk, OutputFailed>>;
    /// Stores output of an external attempt, if possible at the node `at`. Returns the node that has it, and after the last
    /// report the end of the output.
    fn store_output(
        &self,
        _at: Option<NodeId>,
        _report: relais_protocol::jobs::lease::OutputReport,
    ) -> BoxFuture<'static, Result<(NodeId, Vec<u8>), String>> {
        async { Err("this node doesn't store output".to_owned()) }.boxed()
    }
    /// Reads captured output that ran on `node` from a copy. `None` if no node has one.
    fn output_copy(&self, _node: NodeId, _query: OutputQuery) -> BoxFuture<'static, Option<OutputCopy>> {
        async { None }.boxed()
    }
    /// Searches output that ran on `node`, there or in copies. Returns the results of the first targets, or for each why it was
    /// not searched.
    fn search_output(&self, _node: NodeId, search: Search) -> BoxFuture<'static, Vec<Result<Searched, String>>> {
        async move { vec![Err("this node can't search output".to_owned()); search.targets.len()] }.boxed()
    }
    /// The progress of attempts that run on `node`, in the same order. Empty if the node does not answer.
    fn progress(&self, node: NodeId, attempts: Vec<(JobId, Fence)>) -> BoxFuture<'static, Vec<Option<String>>>;
    /// The tries to deliver the webhooks of these jobs, one item each; none if the dispatcher does not answer at once.
    fn deliveries(&self, _jobs: Vec<JobId>) -> BoxFuture<'static, Vec<Option<DeliveryProgress>>> {
        async { Vec::new() }.boxed()
    }
    /// Returns whether a healthy instance of a service runs on this node. A probed instance pauses before it stops.
    fn probe_service(&self, _service: &str) -> bool {
        false
    }
    /// Returns whether this node is ready to serve requests.
    fn readiness(&self) -> Readiness;
    /// The state of a node's actors; `None` if the node does not answer.
    fn actors(&self, _node: NodeId) -> BoxFuture<'static, Option<Vec<ActorState>>> {
        async { None }.boxed()
    }
    /// The history of the cluster as this node has recorded it, from `since` on; oldest first.
    fn samples(&self, _since: UnixMs) -> Vec<Sample> {
        Vec::new()
    }
    /// Adds the metrics of the node to those of the API.
    fn metrics(&self, page: &mut Page);
    /// Creates a join token. Returns its secret, the hash of the secret, and the address to join at.
    fn create_join_token(&self, ends_at: UnixMs) -> Result<(String, [u8; 32], String), String>;
}
