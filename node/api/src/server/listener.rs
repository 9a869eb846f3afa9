//! The listening socket and the HTTP server.
//!
//! The same port serves HTTPS and plain HTTP. A client that connects and sends nothing costs only its socket: TLS or HTTP
//! state is created on its first byte, and [`Connection`] enforces the time-outs from the first request on. When there
//! are [`connections_max`] connections, further ones wait in the backlog.

use crate::server::certificate::Certificate;
use crate::server::connection::Connection;
use crate::server::serve_request;
use crate::{Api, ServeError};
use actix_http::error::DispatchError;
use actix_http::{Extensions, HttpService, KeepAlive, Request};
use actix_service::{
    IntoServiceFactory, Service, ServiceFactory, ServiceFactoryExt, fn_factory, fn_service, map_config,
};
use actix_web::dev::{AppConfig, Server};
use actix_web::{App, web};
use nix::sys::socket::{Backlog, listen};
use relais_host::metrics::{RESERVED_FILE_DESCRIPTORS, has_few_cores, open_files_max};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// How long an idle connection stays open.
const KEEP_ALIVE: Duration = Duration::from_secs(75);
/// The time for the first byte of a connection and the TLS handshake, and then for the first request head.
const HEAD_TIME_MAX: Duration = Duration::from_secs(5);
/// How long to wait for the client to close its side.
const DISCONNECT_TIME_MAX: Duration = Duration::from_secs(1);
/// The length of the backlog of connections that are not accepted yet.
const BACKLOG: i32 = 2_048;

/// Binds the socket and returns the server, which runs once it is awaited or spawned.
pub(crate) fn serve(api: &Arc<Api>, addr: SocketAddr) -> Result<(Server, SocketAddr), ServeError> {
    let failed = |error: io::Error| match error.kind() {
        io::ErrorKind::AddrInUse => ServeError::InUse(addr),
        _ => ServeError::Bind(addr, error),
    };
    let listener = TcpListener::bind(addr).map_err(failed)?;
    // The backlog of the standard library is shorter.
    Backlog::new(BACKLOG).and_then(|backlog| listen(&listener, backlog)).map_err(|error| failed(error.into()))?;
    let bound = listener.local_addr().map_err(failed)?;
    let threads = if has_few_cores() { 1 } else { 2 };
    let builder = Server::build()
        .workers(threads)
        .max_concurrent_connections(connections_max() / threads)
        .shutdown_timeout(1)
        .disable_signals();
    let (api, stopping) = (api.clone(), builder.graceful_shutdown_signal());
    let certificate = Arc::new(Certificate::new(api.config.certificate.clone()));
    let builder = builder.listen("api", listener, move || {
        let stopping = stopping.clone();
        let http = HttpService::build()
            .graceful_shutdown_signal(move || {
                let stopping = stopping.clone();
                async move { stopping.notified().await }
            })
            .keep_alive(KeepAlive::Timeout(KEEP_ALIVE))
            .client_request_timeout(HEAD_TIME_MAX)
            // When a client disconnects, its request ends. If it was waiting for a job to lease, another worker gets
            // the job.
            .h1_allow_half_closed(false)
            .client_disconnect_timeout(DISCONNECT_TIME_MAX)
            .on_connect_ext(|connection: &Connection, data: &mut Extensions| {
                data.insert(connection.tracker());
                data.insert(connection.is_encrypted());
                data.insert(connection.local_user());
            });
        let app = App::new().app_data(web::Data::from(api.clone())).default_service(web::to(serve_request));
        let app = IntoServiceFactory::<_, Request>::into_factory(app).map_err(|error| error.error_response());
        let http = Rc::new(http.h1(map_config(app, |()| AppConfig::default())));
        let certificate = certificate.clone();
        fn_factory(move || {
            let (http, certificate) = (http.clone(), certificate.clone());
            async move {
                let http = Rc::new(http.new_service(()).await?);
                Ok::<_, ()>(fn_service(move |io: TcpStream| {
                    let (http, certificate) = (http.clone(), certificate.clone());
                    async move {
                        let peer = io.peer_addr().ok();
                        // Without this, the last part of a long response would wait for the client's delayed
                        // acknowledgement.
                        let _ = io.set_nodelay(true);
                        match timeout(HEAD_TIME_MAX, Connection::accept(io, &certificate)).await {
                            Ok(Ok(connection)) => http.call((connection, peer)).await,
                            Ok(Err(error)) => Err(DispatchError::Io(error)),
                            Err(_) => Err(DispatchError::SlowRequestTimeout),
                        }
                    }
                }))
            }
        })
    });
    Ok((builder.map_err(failed)?.run(), bound))
}

/// The maximum number of connections. If the limit of open files is low, the journal and the connections to
/// other nodes have priority.
fn connections_max() -> usize {
    const USUAL: u64 = 50_000;
    let files = open_files_max().unwrap_or(u64::MAX);
    let connections = files.saturating_sub(RESERVED_FILE_DESCRIPTORS).max(RESERVED_FILE_DESCRIPTORS / 8);
    usize::try_from(connections.min(USUAL)).unwrap_or(USUAL as usize)
}
