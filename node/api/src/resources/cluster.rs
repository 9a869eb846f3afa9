//! The cluster as a whole: its status, and moving the dispatcher role.

pub(crate) mod backup;
pub(crate) mod certificates;
pub(crate) mod failovers;
pub(crate) mod recover;
pub(crate) mod settings;
pub(crate) mod upgrade;

use crate::http::problem::Problem;
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::read::NodeNames;
use crate::{Api, schema};
use actix_web::http::StatusCode;
use relais_spec::json;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
#[schema(as = Cluster)]
pub(crate) struct ClusterView {
    id: String,
    name: String,
    #[schema(value_type = schema::ClusterStatus)]
    status: String,
    reason: String,
    warnings: Vec<String>,
    backups: BackupsView,
    upgrade: upgrade::UpgradeView,
    #[schema(value_type = schema::ClusterMode)]
    mode: String,
    epoch: u64,
    generation: u64,
    dispatcher: Option<String>,
    nodes: NodeCount,
    high_availability: bool,
    /// Whether several nodes are online and all of them run on the same machine. If so, `high_availability` covers the loss of a
    /// node, but not of the machine.
    on_one_machine: bool,
    /// Whether the whole cluster is paused, so that no job starts.
    paused: bool,
    survives: String,
    succession: Vec<Successor>,
}

#[derive(Serialize, ToSchema)]
struct NodeCount {
    online: usize,
    registered: usize,
}

/// The status of scheduled backups.
#[derive(Serialize, ToSchema)]
#[schema(as = ScheduledBackups)]
struct BackupsView {
    /// Whether a backup directory is configured.
    enabled: bool,
    /// When the last backup was written.
    last_at: Option<schema::Time>,
    /// Whether the last backup failed or is too old. If so, `warnings` contains the reason.
    overdue: bool,
}

#[derive(Serialize, ToSchema)]
struct Successor {
    name: String,
    why: String,
}

/// `GET /v1/cluster`. Never waits for the dispatcher, because the response should show whether there is one.
pub(crate) fn show(api: &Api, request: &Request) -> HandlerResult {
    request.query.is_local_read()?;
    let status = api.backend.cluster_status();
    let warnings = [status.warnings, api.warnings()].concat();
    let names = NodeNames::of(&api.backend.ledger());
    let upgrade = upgrade::UpgradeView::of(&api.backend.ledger());
    let paused = api.backend.ledger().settings().paused;
    Response::json(&ClusterView {
        id: status.id,
        name: status.name,
        status: status.status,
        reason: status.reason,
        warnings,
        upgrade,
        backups: BackupsView {
            enabled: status.backups.enabled,
            last_at: status.backups.last_at.map(schema::Time),
            overdue: status.backups.overdue,
        },
        mode: status.mode,
        epoch: status.dispatcher_term.epoch.0,
        generation: status.dispatcher_term.generation.0,
        dispatcher: status.dispatcher.map(|node| names.name(node)),
        nodes: NodeCount { online: status.online, registered: status.registered },
        high_availability: status.high_availability,
        on_one_machine: status.on_one_machine,
        paused,
        survives: status.survives,
        succession: status.succession.into_iter().map(|(name, why)| Successor { name, why }).collect(),
    })
}

/// `GET /v1/cluster/ca`. A certificate is no secret, and clients need it before they can send a token.
pub(crate) fn authority(api: &Api) -> HandlerResult {
    Ok(Response::text(StatusCode::OK, api.backend.authority()))
}

/// The new dispatcher.
#[derive(Serialize, ToSchema)]
pub(crate) struct HandedOver {
    dispatcher: String,
    epoch: u64,
    generation: u64,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = HandoverSpec)]
pub(crate) struct HandoverBody {
    #[schema(value_type = Option<schema::NodeName>)]
    to: Option<String>,
}

/// `POST /v1/cluster:handover`.
pub(crate) async fn hand_over(api: &Api, request: &Request) -> HandlerResult {
    let body: HandoverBody = json::read_optional(&request.body)?;
    let to = body.to.map(|name| NodeNames::of(&api.backend.ledger()).id_at("/to", &name)).transpose()?;
    let node = api.backend.hand_over(to).await.map_err(|why| {
        Problem::of_operation(
            &why,
            format!("the dispatcher role was not moved: {why}. GET /v1/cluster shows the candidates"),
        )
    })?;
    let name = NodeNames::of(&api.backend.ledger()).name(node);
    let dispatcher_term = api.backend.response_metadata().dispatcher_term;
    Response::json(&HandedOver {
        dispatcher: name,
        epoch: dispatcher_term.epoch.0,
        generation: dispatcher_term.generation.0,
    })
}
