//! The cluster's certificate authority, its replacement, and the certificates of all nodes.

use crate::http::problem::Problem;
use crate::http::response::{HandlerResult, Response};
use crate::read::NodeNames;
use crate::schema::{self, Time};
use crate::{Api, premises};
use relais_protocol::message::NodeCertificates;
use serde::Serialize;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
#[schema(as = Certificates)]
pub(crate) struct CertificatesView {
    authority: AuthorityView,
    /// The CA rotation in progress, or null if there is none.
    rotation: Option<RotationView>,
    nodes: Vec<NodeView>,
}

/// The cluster's certificate authority (CA).
#[derive(Serialize, ToSchema)]
#[schema(as = CertificateAuthority)]
struct AuthorityView {
    /// The CA certificate, in PEM format.
    certificate: String,
    expires_at: Time,
}

/// The progress of a CA rotation.
#[derive(Serialize, ToSchema)]
#[schema(as = AuthorityRotation)]
struct RotationView {
    #[schema(value_type = schema::RotationStep)]
    step: &'static str,
    /// The nodes that haven't completed this step yet, for example because they are offline.
    waiting_for: Vec<String>,
}

/// When a node's certificates expire. The times are null if the node isn't responding.
#[derive(Serialize, ToSchema)]
#[schema(as = NodeCertificates)]
struct NodeView {
    name: String,
    expires_at: Option<Time>,
    /// When the certificate for the node's HTTP API expires.
    http_expires_at: Option<Time>,
}

/// `GET /v1/cluster/certificates`.
pub(crate) async fn show(api: &Api) -> HandlerResult {
    let status = api.backend.certificates().await;
    let names = NodeNames::of(&api.backend.ledger());
    let node = |name: String, own: Option<NodeCertificates>| NodeView {
        name,
        expires_at: own.as_ref().map(|own| Time(own.node.0)),
        http_expires_at: own.and_then(|own| own.http).map(|(expires_at, _)| Time(expires_at)),
    };
    Response::json(&CertificatesView {
        authority: AuthorityView { certificate: status.authority, expires_at: Time(status.authority_expires_at) },
        rotation: status.rotation.map(|rotation| RotationView {
            step: rotation.step.as_str(),
            waiting_for: rotation.waiting_for.into_iter().map(|node| names.name(node)).collect(),
        }),
        nodes: status.nodes.into_iter().map(|(id, own)| node(names.name(id), own)).collect(),
    })
}

/// `POST /v1/cluster:rotate-ca`. If the authority is being replaced already, nothing changes.
pub(crate) async fn rotate(api: &Api) -> HandlerResult {
    let refused = |why| Problem::of_operation(&why, format!("the CA was not rotated: {why}"));
    premises::confirm(api, refused).await?;
    api.backend.rotate_ca().await.map_err(refused)?;
    show(api).await
}
