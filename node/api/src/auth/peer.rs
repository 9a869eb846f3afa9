//! Where a request comes from. A proxy on the node's machine connects over loopback, but its clients are elsewhere.

use super::LocalUser;
use actix_web::http::header::HeaderMap;
use std::net::IpAddr;

/// The headers with which proxies say that they pass a request on. Their values are not used: any client can send them.
const PROXY_HEADERS: [&str; 11] = [
    "forwarded",
    "forwarded-for",
    "via",
    "x-real-ip",
    "x-client-ip",
    "x-cluster-client-ip",
    "client-ip",
    "true-client-ip",
    "cf-connecting-ip",
    "fastly-client-ip",
    "fly-client-ip",
];
/// How the names of more such headers begin.
const PROXY_PREFIXES: [&str; 3] = ["x-forwarded", "x-original-", "x-envoy-"];

/// The other end of a request's connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer {
    pub(crate) address: IpAddr,
    /// Whether it passes on the request of somebody else.
    pub(crate) is_proxy: bool,
    pub(crate) user: LocalUser,
}

impl Peer {
    /// The peer of a request with these headers.
    pub(crate) fn of(address: IpAddr, user: LocalUser, headers: &HeaderMap) -> Self {
        let is_of_proxy =
            |name: &str| PROXY_HEADERS.contains(&name) || PROXY_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
        Self { address: address.to_canonical(), is_proxy: headers.keys().any(|name| is_of_proxy(name.as_str())), user }
    }

    /// Returns whether the client itself is on the node's machine.
    pub(crate) fn is_local(self) -> bool {
        self.address.is_loopback() && !self.is_proxy
    }
}
