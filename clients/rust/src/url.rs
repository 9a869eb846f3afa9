//! URLs of the API: the addresses of nodes, and paths with query strings.

use reqwest::Url;
use std::fmt;
use std::net::{IpAddr, UdpSocket};
use std::str::FromStr;

/// The base URL of a node's API, without a trailing slash. Users write `HOST:PORT`, or a URL with a path prefix. Without a
/// scheme, it uses HTTPS unless the host is this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address(String);

impl Address {
    /// Returns the URL of `path`, which starts with `/`.
    pub fn url(&self, path: &str) -> String {
        format!("{}{path}", self.0)
    }

    /// Returns the host, without the port.
    pub fn host(&self) -> String {
        Url::parse(&self.0).ok().and_then(|url| url.host_str().map(str::to_owned)).unwrap_or_default()
    }

    /// Returns whether only this machine can reach it.
    pub fn is_loopback(&self) -> bool {
        let host = self.host();
        host == "localhost" || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }

    /// A node that listens on one interface gives that address to its jobs, which have no CA certificate.
    fn is_on_this_machine(&self) -> bool {
        // Connecting a UDP socket sends nothing. It only chooses the source address, which equals a local destination.
        let is_own = |ip: IpAddr| {
            let any = if ip.is_ipv4() { IpAddr::from([0_u8; 4]) } else { IpAddr::from([0_u8; 16]) };
            let source =
                UdpSocket::bind((any, 0)).and_then(|socket| socket.connect((ip, 1)).and_then(|()| socket.local_addr()));
            ip.is_unspecified() || source.is_ok_and(|source| source.ip() == ip)
        };
        self.is_loopback() || self.host().trim_matches(['[', ']']).parse().is_ok_and(is_own)
    }

    /// Returns the port.
    pub fn port(&self) -> Option<u16> {
        Url::parse(&self.0).ok()?.port_or_known_default()
    }

    /// Returns whether requests to it are encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.0.starts_with("https://")
    }
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let invalid = |reason: &str| Err(format!("{reason}; use HOST:PORT, such as 127.0.0.1:7700"));
        let full = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
        let Ok(url) = Url::parse(&full) else {
            return invalid("not a valid address");
        };
        if !["http", "https"].contains(&url.scheme()) {
            return invalid("only http and https are supported");
        }
        if !text.contains("://") && url.port().is_none() && !text.ends_with(":80") {
            return invalid("the port is missing");
        }
        if url.query().is_some() || url.fragment().is_some() || !url.username().is_empty() {
            return invalid("an address can't have a query, a fragment or a user name");
        }

        let address = Self(url.as_str().trim_end_matches('/').to_owned());
        if text.contains("://") || address.is_on_this_machine() {
            Ok(address)
        } else {
            format!("https://{text}").parse()
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.strip_prefix("http://").filter(|_| self.is_loopback()).unwrap_or(&self.0))
    }
}

/// Builds a query string, with its values escaped.
pub struct Query(Url);

impl Default for Query {
    fn default() -> Self {
        Self(Url::parse("http://node/").expect("this text is a URL"))
    }
}

impl Query {
    /// Adds `key=value`.
    pub fn append_pair(&mut self, key: &str, value: &str) {
        self.0.query_pairs_mut().append_pair(key, value);
    }

    /// Returns `path` with this query string.
    pub fn path(&self, path: &str) -> String {
        match self.0.query() {
            Some(query) => format!("{path}?{query}"),
            None => path.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_parsed() {
        let table = [
            ("127.0.0.1:7700", "http://127.0.0.1:7700/v1"),
            ("http://n1/", "http://n1/v1"),
            ("localhost:7700", "http://localhost:7700/v1"),
            ("n1:7700", "https://n1:7700/v1"),
            ("203.0.113.9:7700", "https://203.0.113.9:7700/v1"),
            ("https://x.example/relais/", "https://x.example/relais/v1"),
            (" [::1]:7700", "http://[::1]:7700/v1"),
        ];
        for (text, url) in table {
            let address: Address = text.parse().unwrap();
            assert_eq!(address.url("/v1"), url);
            assert_eq!(address.to_string().parse(), Ok(address));
        }
        let address: Address = "https://[::1]:7700/relais".parse().unwrap();
        assert_eq!((address.host().as_str(), address.is_encrypted()), ("[::1]", true));
        for invalid in ["", "localhost", "ftp://x", "http://", "a b:1", "http://x/?q", "x:99999"] {
            assert!(invalid.parse::<Address>().is_err(), "{invalid}");
        }
    }
}
