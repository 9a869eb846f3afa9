//! Parses addresses. Only [`HostPort::resolve`] uses the system's resolver.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::str::FromStr;

/// A host name or IP address, with a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    host: String,
    port: u16,
}

/// The value of `--join`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinAddress {
    /// The QUIC address of a node.
    Udp(HostPort),
    /// A URL that leads to the HTTP port of a node, without a slash at its end.
    Https(String),
}

impl fmt::Display for JoinAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Udp(address) => address.fmt(f),
            Self::Https(url) => url.fmt(f),
        }
    }
}

/// The reason why a text is not a valid address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAddress {
    /// The port is missing, or not a number from 1 to 65535.
    #[error("has a missing or invalid port; use HOST:PORT, such as 10.0.0.5:7800")]
    Port,
    /// The host is missing or has invalid characters.
    #[error("has a missing or invalid host; use HOST:PORT, such as 10.0.0.5:7800")]
    Host,
    /// It is a host name, but only an IP address can be listened on.
    #[error("is not an IP address with a port; use IP:PORT, such as 127.0.0.1:7700")]
    NotNumeric,
}

impl HostPort {
    /// Returns the host, without brackets.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the port, which is never 0.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns whether the host is a name, and not an IP address.
    #[must_use]
    pub fn is_name(&self) -> bool {
        self.host.parse::<IpAddr>().is_err()
    }

    /// Returns all socket addresses of this host. Blocks on the system's resolver, unless the host is an IP address.
    ///
    /// # Errors
    /// If the host can't be resolved.
    pub fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        (self.host.as_str(), self.port).to_socket_addrs().map(Iterator::collect)
    }
}

impl FromStr for HostPort {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        let (host, port) = text.rsplit_once(':').ok_or(InvalidAddress::Port)?;
        let port: u16 = port.parse().map_err(|_| InvalidAddress::Port)?;
        if port == 0 {
            return Err(InvalidAddress::Port);
        }
        let bare = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            Some(inner) => inner.parse::<Ipv6Addr>().map(|_| inner).map_err(|_| InvalidAddress::Host)?,
            None => host,
        };
        let is_valid = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
        if bare.is_empty() || (bare == host && !host.chars().all(is_valid)) {
            return Err(InvalidAddress::Host);
        }
        Ok(Self { host: bare.to_owned(), port })
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// Parses an address to listen on: an IP address with a port, `localhost:PORT`, or `:PORT` for all addresses. Port 0
/// means any free port.
///
/// # Errors
/// If it is none of these.
pub(crate) fn parse_listen(text: &str) -> Result<SocketAddr, InvalidAddress> {
    if let Ok(address) = text.parse() {
        return Ok(address);
    }
    let (host, port) = text.rsplit_once(':').ok_or(InvalidAddress::Port)?;
    let port = port.parse().map_err(|_| InvalidAddress::Port)?;
    match host {
        "" => Ok(SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), port)),
        "localhost" => Ok(SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port)),
        _ => Err(InvalidAddress::NotNumeric),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_parsed_and_formatted() {
        for text in ["10.0.0.5:7800", "node-1.example:1", "[::1]:7800"] {
            assert_eq!(text.parse::<HostPort>().unwrap().to_string(), text);
        }
        let bad = [
            ("10.0.0.5", InvalidAddress::Port),
            ("10.0.0.5:0", InvalidAddress::Port),
            ("10.0.0.5:99999", InvalidAddress::Port),
            (":7800", InvalidAddress::Host),
            ("::1:7800", InvalidAddress::Host),
            ("a b:7800", InvalidAddress::Host),
            ("[nope]:7800", InvalidAddress::Host),
        ];
        for (text, error) in bad {
            assert_eq!(text.parse::<HostPort>(), Err(error), "{text}");
        }
    }

    #[test]
    fn only_ip_addresses_can_be_listened_on() {
        assert_eq!(parse_listen(":7700").unwrap().to_string(), "0.0.0.0:7700");
        assert_eq!(parse_listen("localhost:7700").unwrap().to_string(), "127.0.0.1:7700");
        assert_eq!(parse_listen("[::1]:0").unwrap().to_string(), "[::1]:0");
        assert_eq!(parse_listen("example.org:7700"), Err(InvalidAddress::NotNumeric));
        assert_eq!(parse_listen("7700"), Err(InvalidAddress::Port));
    }
}
