//! Downloads a backup of the whole cluster. [`relais_host::encryption`] explains its encryption.

use crate::forwarding::{forward, parse_hash};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{Body, HandlerResult, Response};
use crate::{Api, schema};
use actix_web::http::StatusCode;
use relais_host::encryption::encrypt_transfer;
use relais_host::failure::BackupFailed;
use relais_spec::json;
use serde::Deserialize;
use utoipa::ToSchema;

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = BackupSpec)]
pub(crate) struct BackupBody {
    /// The X25519 public key to encrypt the response with.
    #[schema(value_type = schema::PublicKey)]
    public_key: String,
}

impl From<BackupFailed> for Problem {
    fn from(failed: BackupFailed) -> Self {
        match failed {
            BackupFailed::Propose(failed) => failed.into(),
            BackupFailed::Busy => Self::new(
                ProblemKind::Conflict,
                "this node is already writing a backup; wait for that backup to finish, or send the request to another voter",
            ),
            BackupFailed::NoAuthority | BackupFailed::Local(_) => {
                Self::new(ProblemKind::Internal, format!("can't write the backup: {failed}"))
            }
        }
    }
}

/// `POST /v1/backup`.
pub(crate) async fn download(api: &Api, request: &Request) -> HandlerResult {
    let body: BackupBody = json::read(&request.body)?;
    // Some values, such as zero, are no keys: only a key agreement tells.
    let public_key = parse_hash(body.public_key.as_bytes())
        .filter(|key| encrypt_transfer(std::io::sink(), *key).is_ok())
        .ok_or_else(|| Problem::invalid_field("/public_key", "is not a valid public key; send 32 hex-encoded bytes"))?;
    let metadata = api.backend.response_metadata();
    let has_dispatcher = metadata.dispatcher.is_some_and(|dispatcher| dispatcher != metadata.node);
    match api.backend.backup(public_key).await {
        Ok(backup) => Ok(Response::new(StatusCode::OK, "application/octet-stream", Body::Stream(backup))),
        // The dispatcher has everything, and does not forward the request again.
        Err(BackupFailed::NoAuthority) if has_dispatcher => forward(api, request).await,
        Err(failed) => Err(failed.into()),
    }
}
