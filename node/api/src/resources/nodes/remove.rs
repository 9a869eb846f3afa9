//! `POST /v1/nodes/{name}:remove` and `DELETE /v1/nodes/{name}`: remove a node from the cluster for good.

use crate::backend::RemoveOptions;
use crate::http::problem::Problem;
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::{Api, audit, premises, read};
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
}

pub(crate) async fn remove(api: &Api, request: &Request, name: &str) -> HandlerResult {
    let options = RemoveOptions {
        force: request.query.boolean("force")?,
        purge: request.query.boolean("purge")?,
        dry_run: request.query.boolean("dry_run")?,
    };
    let node = read::find_node(api, name).await?;
    premises::confirm(api, Problem::of_removal).await?;
    if options.dry_run {
        audit::nothing_changed();
    } else if api.backend.response_metadata().node == name {
        api.backend.remove_node(node, RemoveOptions { dry_run: true, ..options }).await.map_err(Problem::of_removal)?;
        audit::add_ahead(api).await;
    }
    let data_dir = api.backend.remove_node(node, options).await.map_err(Problem::of_removal)?;
    let data_dir = data_dir.map(|path| path.display().to_string());
    Response::json(&NodeRemoved { name, id: node.0, data_dir })
}
