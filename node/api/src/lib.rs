//! The HTTP API of a node: JSON requests and responses on top of a [`Backend`].
//!
//! ```text
//!   request ─► Host, Origin ─► route ───► token ───────► body ────────► handler ─► response
//!              403             404, 405   401, 403, 429  408, 413, 415
//! ```
//!
//! | module | contents |
//! |---|---|
//! | `http` | requests, routes, responses and problem documents |
//! | `server` | the listening socket, and the steps above before the handler |
//! | `auth`, `queue_access` | API tokens, their limits, and the checks of `Host` and `Origin` |
//! | `resources::sign_on` | logins of people through OpenID Connect |
//! | `audit` | who changed what |
//! | `read`, `commit` | access to the ledger for all handlers |
//! | `premises` | what must still be true when a request is committed |
//! | `resources` | the handlers, by the first part of the path |
//! | `large_work` | the threads for large bodies and answers |
//! | `forwarding` | requests to nodes without a ledger |
//! | `routes`, `schema` | the table of all routes with their handlers, and the description of the API |
//!
//! Handlers don't decide what happens to jobs: they commit records through the backend, and show what is in the ledger.

pub mod backend;
pub mod error_line;
pub mod exposition;
pub mod large_work;
mod resources;
pub mod samples;

mod audit;
mod auth;
mod commit;
mod forwarding;
mod http;
mod page;
mod premises;
mod queue_access;
mod read;
pub mod reason;
mod routes;
mod schema;
mod server;
mod type_schema;
mod waiters;

pub use resources::apply::offline::check_documents;
pub use resources::definitions::scoping::keep_definitions_scoped;
pub use resources::jobs::batch::{parse_job_spec, parse_job_specs};
pub use resources::jobs::webhook::message as webhook_message;
pub use resources::nodes::drill::DURATION_MS_MAX as DRILL_MS_MAX;
pub use server::CertificateFiles;

use crate::backend::Backend;
use crate::http::request::Request;
use crate::http::response::HandlerResult;
use futures::FutureExt;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::time::Instant;

/// The configuration of the HTTP API.
#[derive(Clone, Debug)]
pub struct HttpConfig {
    /// The address to listen on. Port 0 selects a free port.
    pub addr: SocketAddr,
    /// The certificate for HTTPS. Until the files exist, there is only plain HTTP.
    pub certificate: CertificateFiles,
    /// Allows requests from other machines without a token while the cluster has no tokens.
    pub insecure: bool,
    /// The names that the `Host` header may have, besides `localhost` and IP addresses; without a port.
    pub names: Vec<String>,
    /// The scheme, host and port of the advertised URL. Behind a proxy, that is the `Origin` of the web page.
    pub origin: Option<String>,
}

/// Why the HTTP API can't be served.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// Another process uses the address.
    #[error("{0} is in use by another process; stop that process, or choose another address with --http")]
    InUse(SocketAddr),
    /// Binding the socket failed.
    #[error("can't listen on {0}: {1}; choose another address with --http")]
    Bind(SocketAddr, io::Error),
}

/// The HTTP API of a node, with the state that its handlers share.
pub struct Api {
    backend: Arc<dyn Backend>,
    config: HttpConfig,
    tokens: auth::TokenCache,
    catch_up: auth::CatchUp,
    policy: auth::logins::PolicyCache,
    provider: resources::sign_on::ProviderAccess,
    local_access: parking_lot::Mutex<Option<auth::LocalAccess>>,
    invalid_tokens: parking_lot::Mutex<auth::InvalidTokens>,
    plain_clients: parking_lot::Mutex<auth::PlainClients>,
    /// Whether a request has come through a proxy.
    has_proxy: AtomicBool,
    waiters: waiters::Waiters,
    versions: Arc<relais_workflow::Versions>,
    uses: Arc<resources::definitions::uses::Uses>,
    events: resources::events::EventFeed,
    request_metrics: resources::metrics::RequestMetrics,
    body_memory: http::body::BodyMemory,
    response_memory: http::response_memory::ResponseMemory,
    refusals: audit::Refusals,
    /// Held by the long read whose turn it is.
    long_reads: Arc<tokio::sync::Mutex<()>>,
}

/// Checks whether the API may listen on `addr`. Other addresses than loopback need an API token or `insecure`.
///
/// # Errors
/// Returns the reason, and what to do.
pub fn may_bind(addr: SocketAddr, tokens_exist: bool, insecure: bool) -> Result<(), String> {
    if addr.ip().to_canonical().is_loopback() || tokens_exist {
        return Ok(());
    }
    if insecure {
        tracing::warn!(%addr, "anyone who can reach the HTTP API can use it: there is no API token, and \
                               --insecure-http is set");
        return Ok(());
    }
    Err(format!(
        "the HTTP API can't listen on {addr} without an API token, because anyone could run commands on this machine. \
         Start the node on 127.0.0.1, create a token with `relais token create --role admin`, then restart it on \
         {addr}. To allow access without a token, use --insecure-http"
    ))
}

impl Api {
    /// Creates the API of the node behind `backend`. Must be called within a tokio runtime.
    #[must_use]
    pub fn new(config: HttpConfig, backend: Arc<dyn Backend>) -> Arc<Self> {
        let waiters = waiters::Waiters::default();
        waiters.follow(&*backend);
        Arc::new(Self {
            events: resources::events::EventFeed::of(&backend),
            backend,
            config,
            tokens: auth::TokenCache::default(),
            catch_up: auth::CatchUp::new(),
            policy: auth::logins::PolicyCache::default(),
            provider: resources::sign_on::ProviderAccess::default(),
            local_access: parking_lot::Mutex::default(),
            invalid_tokens: parking_lot::Mutex::default(),
            plain_clients: parking_lot::Mutex::default(),
            has_proxy: AtomicBool::new(false),
            waiters,
            versions: Arc::default(),
            uses: Arc::default(),
            request_metrics: resources::metrics::RequestMetrics::new(routes::operations().len()),
            body_memory: http::body::BodyMemory::default(),
            response_memory: http::response_memory::ResponseMemory::default(),
            refusals: audit::Refusals::default(),
            long_reads: Arc::default(),
        })
    }

    /// Returns a new secret with which requests may manage tokens, so that the loss of all admin tokens locks nobody
    /// out. Give it only to the owner of the node's data directory.
    #[must_use]
    pub fn create_local_access(&self, data_dir: &Path) -> String {
        let secret = auth::new_secret(&*self.backend);
        let data_dir = std::path::absolute(data_dir).as_deref().unwrap_or(data_dir).display().to_string();
        *self.local_access.lock() = Some(auth::LocalAccess { hash: auth::hash_of(&secret), data_dir });
        secret
    }

    /// Binds the socket and returns the server with the address. The server runs once it is awaited or spawned.
    ///
    /// Call [`may_bind`] first. On any address, requests from other machines need a token unless the configuration is
    /// insecure.
    ///
    /// # Errors
    /// If the address can't be bound.
    pub fn serve(self: &Arc<Self>) -> Result<(actix_web::dev::Server, SocketAddr), ServeError> {
        server::serve(self, self.config.addr)
    }

    /// Returns problems that only this node knows. They don't keep it from serving.
    fn warnings(&self) -> Vec<String> {
        let node = self.backend.response_metadata().node;
        let plain = self.plain_clients.lock().warning(&node, Instant::now());
        plain.into_iter().chain(auth::proxy_warning(self, &node)).collect()
    }
}

/// Like [`call_handler`], on a thread for large requests.
fn call_large_handler(api: Arc<Api>, request: Request) -> impl Future<Output = HandlerResult> {
    large_work::run(async move { call_handler(&api, request).await }.boxed())
}

/// Answers a request, or forwards it if it needs a ledger and this node has none. Checks the limits of the caller's token,
/// and adds changes and refused requests to the audit trail.
async fn call_handler(api: &Arc<Api>, mut request: Request) -> HandlerResult {
    if forwarding::is_needed(api, &request) {
        return match forwarding::forward(api, &request).await {
            // This node can still show its own view of the cluster.
            Err(_) if request.route.path == "/v1/cluster" => {
                resources::cluster::show(api, &request).map(|own| read::outdated::mark(api, own))
            }
            result => result,
        };
    }
    if resources::jobs::short_id::is_in(&request) {
        request.object = Box::pin(resources::jobs::short_id::resolve(api, &request)).await?;
    }
    let allowed = queue_access::check(api, &mut request).await;
    let action = || audit::Action::of(request.route, &request.object);
    let handler = std::pin::pin!(routes::call(api, &request));
    let handler = premises::with(premises::of_access(&request), handler);
    let handler = read::outdated::marked(api, request.route, handler);
    let handler = auth::long_requests::watch(api, &request, queue_access::scope(&request.caller, handler));
    let result = match allowed {
        Err(problem) => Err(problem),
        Ok(()) if request.route.is_audited => {
            audit::record(api, &request.caller, action(), &request.query, handler).await
        }
        Ok(()) => handler.await,
    };
    if result.as_ref().is_err_and(|problem| problem.status() == 403) {
        audit::refused(api, &request.caller, action(), &request.query).await;
    }
    result
}

#[cfg(test)]
mod tests;
