//! Opens a WebSocket to a gateway, through the proxy in `HTTPS_PROXY`, and explains why that has failed.

use super::greeting::{self, Challenge};
use super::{carrier, trust};
use crate::identity::Identity;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use relais_host::entropy;
use relais_protocol::ids::NodeId;
use relais_protocol::nodes::network::GATEWAY_PATH;
use reqwest::header::{CONNECTION, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION, UPGRADE};
use reqwest::{Client, Response, StatusCode, Upgraded};
use std::error::Error;
use std::io;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tokio_websockets::{ClientBuilder, WebSocketStream};

const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// The reasons why no WebSocket was opened.
#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    /// No server has answered, or the proxy has refused.
    #[error("{0}; {advice}", advice = proxy_advice())]
    Unreachable(String),
    /// The outer TLS has failed.
    #[error(
        "{0}. If the server uses a private CA, install the CA certificate on this machine, or point SSL_CERT_FILE at it. If \
         the server is a node, check that the token is current and belongs to its cluster"
    )]
    Tls(rustls::Error),
    /// A node has got a plain request.
    #[error(
        "a proxy or load balancer is blocking WebSockets; configure it to forward the Upgrade and Connection headers"
    )]
    NotUpgraded,
    /// A node does not know the path.
    #[error(
        "a node responded with status {0}; check the URL's path, and make sure that the node runs relais 0.8.0 or later"
    )]
    Refused(StatusCode),
    /// Another server has answered.
    #[error(
        "a server that is not a relais node responded with status {0}; check the URL, and make sure that the load \
         balancer can reach the nodes"
    )]
    NoNode(StatusCode),
    /// The WebSocket has ended during the greeting.
    #[error(
        "the WebSocket failed while connecting ({0}); check that the cluster has a dispatcher, and that the URL points to voters"
    )]
    Broken(#[from] io::Error),
}

impl GatewayError {
    /// Returns whether the address is right, so that trying again can help. A load balancer may have chosen a dead node.
    #[must_use]
    pub fn is_passing(&self) -> bool {
        match self {
            Self::NoNode(status) => status.is_server_error(),
            Self::Broken(_) => true,
            Self::Unreachable(_) | Self::Tls(_) | Self::NotUpgraded | Self::Refused(_) => false,
        }
    }

    fn of_request(error: &(dyn Error + 'static)) -> Self {
        if let Some(tls) = error.downcast_ref::<rustls::Error>() {
            return Self::Tls(tls.clone());
        }
        // An IO error does not name the error inside it as its source.
        match (error.downcast_ref::<io::Error>().and_then(io::Error::get_ref), error.source()) {
            (Some(inside), _) => Self::of_request(inside),
            (None, Some(source)) => Self::of_request(source),
            (None, None) => Self::Unreachable(error.to_string()),
        }
    }

    fn of_response(response: &Response) -> Self {
        match response.status() {
            StatusCode::UPGRADE_REQUIRED => Self::NotUpgraded,
            status if response.headers().contains_key("relais-node") => Self::Refused(status),
            status => Self::NoNode(status),
        }
    }
}

/// The variable may hold a password, so its value is never shown.
fn proxy_advice() -> &'static str {
    let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    if ["HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"].into_iter().any(is_set) {
        "check the URL and NO_PROXY, and make sure that the proxy allows this host and port. HTTPS_PROXY must look \
         like http://USER:PASSWORD@HOST:3128, with special characters in the password escaped, such as %40 for @. Only \
         Basic authentication is supported, not NTLM or Kerberos"
    } else {
        "check the URL. If this machine needs a proxy, set HTTPS_PROXY"
    }
}

/// A WebSocket after its greeting.
pub(crate) struct Opened {
    pub(super) websocket: WebSocketStream<Upgraded>,
    pub(crate) gateway: NodeId,
    /// The time to open it, which is about five round trips.
    pub(super) took: Duration,
}

/// Opens a WebSocket to the node behind `url`. `cluster_cas` are the hashes of the cluster's authorities.
pub(crate) async fn open(
    url: &str,
    cluster_cas: Vec<[u8; 32]>,
    own: Option<&Identity>,
) -> Result<Opened, GatewayError> {
    // The store is read for each attempt, so that a new authority needs no restart.
    let tls = tokio::task::spawn_blocking(|| trust::client_config(cluster_cas)).await.map_err(io::Error::from)?;
    let client = Client::builder()
        .tls_backend_preconfigured(tls.map_err(io::Error::other)?)
        .redirect(reqwest::redirect::Policy::none())
        .user_agent(concat!("relais/", env!("CARGO_PKG_VERSION")))
        .build()
        .map_err(|error| GatewayError::of_request(&error))?;

    let opened = timeout(OPEN_TIMEOUT, upgrade_and_greet(&client, url, own)).await;
    opened.map_err(|_| GatewayError::Unreachable("timed out".to_owned()))?
}

async fn upgrade_and_greet(client: &Client, url: &str, own: Option<&Identity>) -> Result<Opened, GatewayError> {
    let began = Instant::now();
    let request = client
        .get(format!("{url}{GATEWAY_PATH}"))
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, "websocket")
        .header(SEC_WEBSOCKET_VERSION, "13")
        .header(SEC_WEBSOCKET_KEY, STANDARD.encode(entropy::random_u128().to_be_bytes()));
    let response = request.send().await.map_err(|error| GatewayError::of_request(&error))?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(GatewayError::of_response(&response));
    }

    let stream = response.upgrade().await.map_err(io::Error::other)?;
    let mut websocket = ClientBuilder::new().limits(carrier::limits()).take_over(stream);
    let challenge: Challenge = greeting::receive(&mut websocket).await?;
    let proof = own.map(|own| challenge.sign(own)).transpose()?;
    greeting::send(&mut websocket, &proof).await?;

    Ok(Opened { websocket, gateway: challenge.gateway, took: began.elapsed() })
}
