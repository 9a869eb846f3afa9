//! `POST /v1/nodes/{name}:remove` and `DELETE /v1/nodes/{name}`: remove a node from the cluster for good.

use crate::auth::id_text;
use crate::backend::RemoveOptions;
use crate::http::problem::Problem;
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::{Api, audit, premises, read};
use relais_protocol::access::token::Token;
use relais_protocol::ids::NodeId;
use relais_protocol::record::Record;
use serde::Serialize;
use utoipa::ToSchema;

/// The node that was removed.
#[derive(Serialize, ToSchema)]
#[schema(as = NodeRemoved)]
pub(crate) struct NodeRemoved<'a> {
    name: &'a str,
    id: u32,
    /// The node's data directory, if the removed node itself handled the request. Its process exits shortly afterwards.
    data_dir: Option<String>,
    /// The name of the join token that admitted the node, if it was still valid. It has been revoked.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    revoked_token: Option<String>,
}

pub(crate) async fn remove(api: &Api, request: &Request, name: &str) -> HandlerResult {
    let options = RemoveOptions {
        force: request.query.boolean("force")?,
        purge: request.query.boolean("purge")?,
        dry_run: request.query.boolean("dry_run")?,
    };
    let node = read::find_node(api, name).await?;
    premises::confirm(api, Problem::of_removal).await?;
    let mut revoked_token = None;
    if options.dry_run {
        audit::nothing_changed();
    } else if api.backend.response_metadata().node == name {
        api.backend.remove_node(node, RemoveOptions { dry_run: true, ..options }).await.map_err(Problem::of_removal)?;
        audit::add_ahead(api).await;
    } else if let Some(token) = join_token_of(api, node) {
        // The token goes first: after the removal, a repeated request would no longer find it.
        api.backend.remove_node(node, RemoveOptions { dry_run: true, ..options }).await.map_err(Problem::of_removal)?;
        let (target, record) = (format!("{} {}", id_text(token.id), token.name), Record::TokenRevoked { id: token.id });
        audit::propose_own(api, "revokeJoinToken", target, premises::guard(Vec::new()), record).await?;
        revoked_token = Some(token.name);
    }
    let data_dir = api.backend.remove_node(node, options).await.map_err(Problem::of_removal)?;
    let data_dir = data_dir.map(|path| path.display().to_string());
    Response::json(&NodeRemoved { name, id: node.0, data_dir, revoked_token })
}

/// Returns the token with which a node could join again under a new key. An ephemeral node's token belongs to its whole fleet.
fn join_token_of(api: &Api, node: NodeId) -> Option<Token> {
    let ledger = api.backend.ledger();
    let id = *ledger.node(node).filter(|row| !row.is_ephemeral())?.fields.join_token()?;
    let is_valid = |token: &&Token| token.expires_at.is_none_or(|end| end > api.backend.now());
    ledger.tokens().filter(is_valid).find(|token| token.id == id).cloned()
}
