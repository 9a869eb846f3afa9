//! Starts the HTTP API, once it is safe to serve.

use super::BOOTSTRAP_LIMIT;
use crate::base::node::Node;
use crate::base::vital;
use crate::run::api_backend::ApiBackend;
use crate::run::services::Services;
use crate::run::{StartFailed, addresses};
use relais_api::CertificateFiles;
use relais_host::config::{HttpTls, StartConfig};
use relais_host::data_dir::{Folders, LocalAccess};
use std::sync::Arc;
use std::time::Duration;

/// Fails early if the operator's own certificate can't be loaded.
pub(super) fn check_certificate(config: &StartConfig) -> Result<(), StartFailed> {
    if let HttpTls::Files { .. } = config.http_tls {
        certificate_files(config).load().map_err(StartFailed)?;
    }
    Ok(())
}

pub(super) fn own_certificate(config: &StartConfig) -> Option<std::path::PathBuf> {
    matches!(config.http_tls, HttpTls::Files { .. }).then(|| certificate_files(config).certificate)
}

/// Before the API serves other machines, it needs a certificate, and must know whether the cluster requires tokens.
pub(super) async fn wait_until_safe(config: &StartConfig, services: &Services) {
    if config.http.ip().is_loopback() {
        return;
    }
    let tokens_arrive = async {
        while !knows_tokens(services).await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    if !config.insecure_http {
        // If no token is known by then, `serve` rejects the address and explains why.
        let _ = tokio::time::timeout(BOOTSTRAP_LIMIT, tokens_arrive).await;
    }
    services.certificates.wait_for_http().await;
}

/// The first token may be in the last entry of the journal, which is applied only after an election.
async fn knows_tokens(services: &Services) -> bool {
    if lacks_metadata(&services.node) {
        return false;
    }

    let is_closed = services.node.ledger.read().needs_token();
    is_closed || !services.replica.has_ledger() || services.client.clone().wait_until_fresh().await.is_ok()
}

/// Whether this node has no cluster metadata yet.
fn lacks_metadata(node: &Node) -> bool {
    node.ledger.read().cluster().is_none()
}

pub(super) fn serve(
    config: &StartConfig,
    services: &Arc<Services>,
    is_new_cluster: bool,
) -> Result<actix_web::dev::ServerHandle, StartFailed> {
    let node = &services.node;
    // A node without a journal that finds no dispatcher does not know the tokens. It may serve other machines all the
    // same, because it asks another node about each token.
    let has_tokens = !is_new_cluster && lacks_metadata(node) || node.ledger.read().needs_token();
    relais_api::may_bind(config.http, has_tokens, config.insecure_http).map_err(StartFailed)?;
    let http_config = relais_api::HttpConfig {
        addr: config.http,
        certificate: certificate_files(config),
        insecure: config.insecure_http,
        names: host_names(config),
        origin: config.advertise_http.as_deref().and_then(origin_of),
    };
    let api = {
        // The tasks that follow the ledger's events for clients run where the events come from.
        let _within = node.runtime.enter();
        relais_api::Api::new(http_config, Arc::new(ApiBackend(services.clone())))
    };
    let (server, addr) = api.serve().map_err(StartFailed::of)?;
    let secret = api.create_local_access(node.folders.path());
    let access = LocalAccess { http: addresses::on_this_machine(addr), secret };
    if let Err(error) = access.write(&node.folders) {
        tracing::warn!(%error, "`relais token create --data-dir` will not work until the next start");
    }
    services.forwarding.set_api(&api);
    services.outboxes.set_api(&api);
    vital::spawn(&node.runtime, "scopes", relais_api::keep_definitions_scoped(Arc::downgrade(&api)));
    let handle = server.handle();
    let serving = actix_rt::spawn(server);
    actix_rt::spawn(async move {
        let ended = serving.await;
        if !matches!(ended, Ok(Ok(()))) {
            tracing::error!(?ended, "the HTTP server failed");
            vital::died("HTTP server");
        }
    });
    Ok(handle)
}

/// Returns the files of the certificate for HTTPS.
fn certificate_files(config: &StartConfig) -> CertificateFiles {
    match &config.http_tls {
        HttpTls::Cluster => {
            let identity = Folders::of(config.data_dir.clone()).identity();
            CertificateFiles { certificate: identity.join("http.pem"), key: identity.join("http-key.pem") }
        }
        HttpTls::Files { certificate, key } => CertificateFiles { certificate: certificate.clone(), key: key.clone() },
    }
}

/// Returns the host of the advertised URL, which clients may send in the `Host` header.
fn host_names(config: &StartConfig) -> Vec<String> {
    let url = config.advertise_http.as_deref().unwrap_or_default();
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let host = rest.split(['/', ':']).next().unwrap_or_default();
    if host.is_empty() { Vec::new() } else { vec![host.to_owned()] }
}

/// Returns what browsers send as the `Origin` of a page at this URL.
fn origin_of(url: &str) -> Option<String> {
    Some(reqwest::Url::parse(url).ok()?.origin())
        .filter(|origin| origin.is_tuple())
        .map(|origin| origin.ascii_serialization())
}
