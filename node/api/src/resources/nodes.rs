//! Nodes: their rows in the ledger, with the live status that this node knows.

pub(crate) mod drill;
pub(crate) mod remove;
pub(crate) mod update;

use crate::backend::{ActorState, NodeStatus};
use crate::commit::commit_and_wait;
use crate::http::problem::Problem;
use crate::http::request::{Caller, Request};
use crate::http::response::{HandlerResult, Response};
use crate::http::route::Permission;
use crate::{Api, read, schema};
use relais_core::ledger::{Ledger, NodeRow};
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::spec::Labels;
use relais_protocol::nodes::node::{NodeFacts, NodeState};
use relais_protocol::record::Record;
use relais_protocol::time::parse_duration_ms;
use relais_spec::json;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
#[schema(as = Node)]
pub(crate) struct NodeView {
    name: String,
    id: u32,
    #[schema(value_type = schema::NodeRole)]
    role: &'static str,
    #[schema(value_type = schema::NodeStatus)]
    status: &'static str,
    reason: Option<String>,
    /// The queues that the node is suspended from, because their jobs fail on this node but succeed elsewhere. The node receives
    /// only an occasional job from these queues, to test whether it has recovered.
    suspended: Vec<SuspensionView>,
    version: String,
    machine: String,
    pid: u32,
    http: String,
    /// The node's HTTPS address. Null for nodes older than version 0.5.0, which don't support HTTPS.
    https: Option<String>,
    slots: u32,
    running: usize,
    cpu_percent: Option<f32>,
    memory_available_bytes: Option<u64>,
    net_in_bytes_per_second: Option<u64>,
    net_out_bytes_per_second: Option<u64>,
    journal_index: Option<u64>,
    last_heard_ms: Option<u64>,
    #[schema(value_type = schema::Labels)]
    labels: Labels,
    /// `set` (by PATCH), `start` (by a flag) or `derived` (from cores and memory).
    #[schema(value_type = schema::SlotsFrom)]
    slots_from: &'static str,
    /// The job kinds that the node supports in addition to the built-in ones.
    kinds: Vec<String>,
    slots_used: u32,
    /// The number of CPU cores that jobs can reserve.
    cpu: f64,
    cpu_used: f64,
    /// The amount of memory that jobs can reserve.
    memory_bytes: u64,
    memory_used_bytes: u64,
    /// The node's counted resources, by name.
    resources: BTreeMap<String, ResourceView>,
    /// The container images that the node can run. A trailing `*` is a wildcard.
    images: Vec<String>,
    started_with: StartedWith,
    /// Values that were set with PATCH; they override `started_with`.
    set: Option<SetView>,
    voter: bool,
    /// Whether the node joined with `--worker-only`, which means that it never votes.
    worker_only: bool,
    /// Whether the node joined with `--ephemeral`, which means that it is removed when it stops or is lost.
    ephemeral: bool,
    /// Whether the node only runs jobs that request it by name or label. This is set by the node's join token.
    reserved: bool,
    /// The queues that the node is restricted to by its join token. Null means all queues.
    #[schema(value_type = Option<Vec<schema::QueuePattern>>)]
    queues: Option<Vec<String>>,
    /// The round-trip time in ms from this node to each reachable voter, keyed by voter name.
    round_trips_ms: BTreeMap<String, f64>,
    draining: bool,
    /// For a draining node: the deadline after which any remaining attempts are stopped.
    drain_deadline: Option<schema::Time>,
    /// The node's actors and threads. Null in lists, or if the node isn't responding.
    actors: Option<Vec<ActorView>>,
}

/// A node's suspension from one queue.
#[derive(Serialize, ToSchema)]
#[schema(as = NodeSuspension)]
struct SuspensionView {
    queue: String,
    /// When the first of the consecutive failures occurred.
    since: schema::Time,
    /// The number of consecutive failed attempts.
    failures: u32,
    /// The job that failed most recently.
    last_job: schema::Id,
    /// The earliest time at which the node can be tested again with a single job.
    next_probe_at: schema::Time,
}

/// Returns the suspensions for the queues that the caller may read. The token of a worker may list the nodes, but no jobs.
fn suspensions(row: &NodeRow, caller: &Caller) -> Vec<SuspensionView> {
    let mut reader = caller.clone();
    if !reader.narrow_to(Permission::Read) {
        return Vec::new();
    }

    let visible = row.suspensions().filter(|(queue, _)| reader.may_use(queue.as_str()));
    let views = visible.map(|(queue, streak)| SuspensionView {
        queue: queue.to_string(),
        since: schema::Time(streak.since),
        failures: streak.failures,
        last_job: schema::Id(streak.last_job),
        next_probe_at: schema::Time(streak.next_probe_at()),
    });
    views.collect()
}

/// A counted resource on a node.
#[derive(Serialize, ToSchema)]
#[schema(as = NodeResource)]
struct ResourceView {
    units: Vec<String>,
    /// The number of units in use by running jobs.
    used: u32,
}

/// An actor or thread within a node.
#[derive(Serialize, ToSchema)]
#[schema(as = NodeActor)]
struct ActorView {
    #[schema(value_type = schema::ActorName)]
    name: String,
    /// The length of the actor's queue. For `net`, this is the number of tasks. For `journal`, it is the number of log entries that
    /// haven't been applied yet.
    depth: u64,
    /// The time since the actor last ran. Null if it only runs on demand.
    idle_ms: Option<u64>,
    /// How many times the actor has crashed and been restarted since the node started.
    restarts: u64,
    /// The problem, if the actor is unhealthy.
    ailing: Option<String>,
}

impl ActorView {
    fn of(state: ActorState) -> Self {
        let ActorState { name, depth, idle_ms, restarts, ailing } = state;
        Self { name, depth, idle_ms, restarts, ailing }
    }
}

/// The values that the node was started with.
#[derive(Serialize, ToSchema)]
#[schema(as = NodeStarted)]
struct StartedWith {
    slots: u32,
    #[schema(value_type = schema::Labels)]
    labels: Labels,
}

/// The values that were set with PATCH. A label with a null value was removed.
#[derive(Serialize, ToSchema)]
#[schema(as = NodeSet)]
struct SetView {
    slots: Option<u32>,
    labels: BTreeMap<String, Option<String>>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = NodePage)]
pub(crate) struct NodePage {
    nodes: Vec<NodeView>,
}

fn view(ledger: &Ledger, row: &NodeRow, statuses: &[NodeStatus], caller: &Caller) -> NodeView {
    let unknown = NodeStatus::default();
    let live = statuses.iter().find(|status| status.id == row.id);
    let is_self = live.is_some_and(|live| live.last_heard_ms.is_none());
    let live = live.unwrap_or(&unknown);
    let (status, reason) = status(row, live);
    let used = ledger.in_use(row.id);
    let resource = |(name, units): (&String, &Vec<String>)| {
        (name.clone(), ResourceView { units: units.clone(), used: ledger.units_in_use(row.id, name) })
    };
    let round_trip = |(voter, us): &(NodeId, u32)| Some((ledger.node(*voter)?.name.clone(), f64::from(*us) / 1_000.0));
    NodeView {
        name: row.name.clone(),
        id: row.id.0,
        role: match (row.facts.witness, live.dispatcher) {
            (true, _) => "witness",
            (false, true) => "dispatcher+worker",
            (false, false) => "worker",
        },
        status,
        reason,
        suspended: suspensions(row, caller),
        version: row.facts.version.clone(),
        machine: row.facts.machine.clone(),
        pid: row.facts.pid,
        http: row.facts.http.clone(),
        https: https_url(&row.facts),
        slots: row.slots(),
        running: ledger.running_on(row.id).count(),
        cpu_percent: live.cpu_percent,
        memory_available_bytes: live.memory_available_bytes,
        net_in_bytes_per_second: live.net_in_bytes_per_second,
        net_out_bytes_per_second: live.net_out_bytes_per_second,
        journal_index: live.journal_index.map(|index| index.0),
        last_heard_ms: if is_self { Some(0) } else { live.last_heard_ms },
        labels: row.labels(),
        kinds: row.facts.kinds.clone(),
        slots_from: match (row.set.slots, row.facts.slots_derived) {
            (Some(_), _) => "set",
            (None, true) => "derived",
            (None, false) => "start",
        },
        slots_used: used.slots,
        cpu: f64::from(row.facts.cpu_millis) / 1_000.0,
        cpu_used: used.cpu_millis as f64 / 1_000.0,
        memory_bytes: row.facts.memory_bytes,
        memory_used_bytes: used.memory_bytes,
        resources: row.facts.fields.units().into_iter().flatten().map(resource).collect(),
        images: row.facts.fields.images().cloned().unwrap_or_default(),
        started_with: StartedWith { slots: row.facts.slots, labels: row.facts.labels.clone() },
        set: (!row.set.is_void()).then(|| SetView { slots: row.set.slots, labels: row.set.labels.clone() }),
        voter: live.voter,
        worker_only: row.is_worker_only(),
        ephemeral: row.is_ephemeral(),
        reserved: row.is_reserved(),
        queues: row
            .limits()
            .filter(|limits| !limits.queues.is_empty())
            .map(|limits| limits.queues.iter().map(|queue| queue.as_str().to_owned()).collect()),
        round_trips_ms: live.round_trips_us.iter().filter_map(round_trip).collect(),
        draining: row.draining,
        drain_deadline: row.fields.deadline().copied().map(schema::Time),
        actors: None,
    }
}

/// The node's port serves both schemes.
fn https_url(facts: &NodeFacts) -> Option<String> {
    let (_, address) = facts.http.split_once("://")?;
    Some(format!("https://{address}"))
}

fn status(row: &NodeRow, live: &NodeStatus) -> (&'static str, Option<String>) {
    let reason = |text: &str| Some(text.to_owned());
    match row.node_state {
        NodeState::Left => ("left", reason("it has left the cluster")),
        NodeState::Leaving => ("draining", reason("it is shutting down, and waiting for its running jobs to finish")),
        NodeState::Offline if row.is_ephemeral() => {
            ("offline", reason("it is ephemeral, and will be removed unless it reconnects soon"))
        }
        NodeState::Offline => {
            ("offline", reason("it is down, or has been unreachable for longer than `reassign_after`"))
        }
        NodeState::Joining => ("joining", reason("it has joined, but hasn't reported its status yet")),
        _ if live.limited.is_some() => ("limited", live.limited.clone()),
        NodeState::Suspect => ("suspect", reason("it is unreachable; its jobs keep running until their leases end")),
        NodeState::Online if live.suspect => {
            ("suspect", reason("it isn't responding to health probes from other nodes"))
        }
        NodeState::Online if row.draining => ("draining", reason("it was asked to stop accepting new jobs")),
        NodeState::Online => ("online", live.clock.clone()),
    }
}

/// `GET /v1/nodes`.
pub(crate) async fn list(api: &Api, request: &Request) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let statuses = api.backend.cluster_status().nodes;
    let ledger = api.backend.ledger();
    let nodes = NodePage { nodes: ledger.nodes().map(|row| view(&ledger, row, &statuses, &request.caller)).collect() };
    drop(ledger);
    Ok(Response::json(&nodes)?.with_staleness(freshness.stale_ms))
}

/// `GET /v1/nodes/{name}`.
pub(crate) async fn one(api: &Api, request: &Request, name: &str) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    show(api, request, name)
        .await
        .map_err(|problem| freshness.not_found(problem))
        .map(|response| response.with_staleness(freshness.stale_ms))
}

pub(crate) async fn show(api: &Api, request: &Request, name: &str) -> HandlerResult {
    let statuses = api.backend.cluster_status().nodes;
    let (id, mut node) = {
        let ledger = api.backend.ledger();
        let row = ledger.nodes().find(|row| row.name == name).ok_or_else(|| Problem::no_such_node(name))?;
        (row.id, view(&ledger, row, &statuses, &request.caller))
    };
    let actors = api.backend.actors(id).await;
    node.actors = actors.map(|actors| actors.into_iter().map(ActorView::of).collect());
    Response::json(&node)
}

#[derive(Default, Deserialize, ToSchema)]
#[serde(expecting = "an object")]
pub(crate) struct DrainBody {
    /// How long to wait for running attempts. After that, they are stopped and count as lost.
    #[schema(value_type = Option<schema::Duration>)]
    #[serde(default, deserialize_with = "relais_spec::number::text")]
    deadline: Option<String>,
}

/// `POST /v1/nodes/{name}:drain`.
pub(crate) async fn drain(api: &Api, request: &Request) -> HandlerResult {
    let Some(deadline) = json::read_optional::<DrainBody>(&request.body)?.deadline else {
        return change(api, request, |node| Record::Drain { node, on: true }).await;
    };
    let ms = parse_duration_ms(&deadline).map_err(|why| Problem::invalid_field("/deadline", why))?;
    change(api, request, |node| Record::DrainWithin(node, ms)).await
}

/// `POST /v1/nodes/{name}:undrain`.
pub(crate) async fn undrain(api: &Api, request: &Request) -> HandlerResult {
    change(api, request, |node| Record::Drain { node, on: false }).await
}

async fn change(api: &Api, request: &Request, record: impl FnOnce(NodeId) -> Record) -> HandlerResult {
    let name = &request.object;
    let node = read::find_node(api, name).await?;
    commit_and_wait(api, record(node)).await?;
    show(api, request, name).await
}
