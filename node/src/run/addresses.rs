//! The addresses of a node: whether it can listen on them, from where it reaches the cluster, and where the other nodes
//! reach it. Nothing here sends a packet: connecting a UDP socket only selects a route.

use crate::run::StartFailed;
use relais_host::config::{HostPort, JoinAddress, StartConfig};
use relais_protocol::nodes::network::NodeAddress;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};

/// Addresses that are reserved for documentation, so the route to them is the one to other networks.
const OTHER_NETWORKS: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1))];

/// Checks that the ports are free, before anything is written: a failed start must leave nothing behind.
pub(super) fn check_ports(config: &StartConfig) -> Result<(), StartFailed> {
    let unavailable = |kind: &str, addr: SocketAddr, flag: &str, error: io::Error| {
        let next = match error.kind() {
            ErrorKind::AddrNotAvailable => "this address doesn't belong to this machine; choose another one with",
            ErrorKind::PermissionDenied => "this user isn't allowed to use this port; choose port 1024 or higher with",
            _ => "stop the program that is using this address, or choose another address with",
        };
        StartFailed(format!("cannot listen on {kind} {addr} ({error}); {next} {flag}"))
    };
    TcpListener::bind(config.http).map_err(|error| unavailable("TCP", config.http, "--http", error))?;
    UdpSocket::bind(config.listen).map_err(|error| unavailable("UDP", config.listen, "--listen", error))?;
    Ok(())
}

/// Returns the addresses of `target` that this node can reach from its own socket, the last one apart. Joining at another
/// address would succeed, but the node could never connect.
pub(super) fn join_addresses(
    config: &StartConfig,
    target: &HostPort,
) -> Result<(Vec<SocketAddr>, SocketAddr), StartFailed> {
    let unresolved = |error: &dyn std::fmt::Display| {
        StartFailed(format!("the join address `{target}` can't be resolved ({error}); check the host name"))
    };
    let (mut reachable, mut refused) = (Vec::new(), unresolved(&"no addresses found"));
    for addr in target.resolve().map_err(|error| unresolved(&error))? {
        match route(config.listen.ip(), addr) {
            Ok(_) => reachable.push(addr),
            Err(error) => refused = StartFailed(why_unreachable(config.listen, addr, &error)),
        }
    }
    let last = reachable.pop().ok_or(refused)?;
    Ok((reachable, last))
}

fn why_unreachable(listen: SocketAddr, target: SocketAddr, error: &io::Error) -> String {
    let family = |addr: SocketAddr| if addr.is_ipv4() { "IPv4" } else { "IPv6" };
    if can_reach_family(listen.ip(), target.ip()) {
        return format!(
            "this node can't reach the join address {target} from --listen {listen} ({error}); check the network, or \
             listen on all addresses with --listen [::]:{}",
            listen.port()
        );
    }
    format!(
        "the join address {target} is an {} address, but --listen {listen} can only connect to {} addresses; use --listen \
         [::]:{}, which supports both",
        family(target),
        family(listen),
        listen.port()
    )
}

/// Returns whether a socket on `listen` can exchange packets with addresses of this family. Only `::` serves both.
fn can_reach_family(listen: IpAddr, target: IpAddr) -> bool {
    listen.is_ipv4() == target.is_ipv4() || listen == IpAddr::V6(Ipv6Addr::UNSPECIFIED)
}

/// Returns the local address from which a socket on `listen` reaches `target`.
fn route(listen: IpAddr, target: SocketAddr) -> io::Result<IpAddr> {
    if !can_reach_family(listen, target.ip()) {
        return Err(ErrorKind::AddrNotAvailable.into());
    }
    let target = match target.ip() {
        IpAddr::V4(ip) if listen.is_ipv6() => SocketAddr::from((ip.to_ipv6_mapped(), target.port())),
        _ => target,
    };
    let socket = UdpSocket::bind((listen, 0))?;
    socket.connect(target)?;
    Ok(socket.local_addr()?.ip().to_canonical())
}

/// Checks the name in --advertise, for a new node. Later a node starts without it, since its name server may be down.
pub(super) fn check_advertise(config: &StartConfig) -> Result<(), StartFailed> {
    match &config.advertise {
        Some(given) if given.resolve().unwrap_or_default().is_empty() => {
            Err(StartFailed(format!("the --advertise address `{given}` can't be resolved; check the host name")))
        }
        _ => Ok(()),
    }
}

/// Returns the IP address for other nodes: the one of --advertise, or the listen address, or the local address on the
/// route to the cluster. `peers` are the other nodes that are known from the last run.
pub(super) fn advertised(config: &StartConfig, peers: &[SocketAddr]) -> SocketAddr {
    let listen = config.listen;
    let Some(given) = &config.advertise else { return derived(config, peers) };

    let resolved = given.resolve().unwrap_or_default();
    if let Some(served) = resolved.iter().find(|addr| can_reach_family(listen.ip(), addr.ip())) {
        return *served;
    }
    if let Some(advertised) = resolved.first() {
        tracing::warn!(%advertised, %listen, "--advertise and --listen use different IP versions; other nodes can only \
            connect if something forwards the packets");
        return *advertised;
    }
    tracing::warn!(%given, "the --advertise address can't be resolved right now, so this machine's own address \
        is being advertised as well");
    derived(config, peers)
}

/// Returns the address to advertise in place of `current`, if that does not lead to this node any more.
pub(super) fn replacement(config: &StartConfig, current: SocketAddr, peers: &[SocketAddr]) -> Option<SocketAddr> {
    let new = match &config.advertise {
        Some(given) => {
            let resolved = given.resolve().ok().filter(|resolved| !resolved.contains(&current))?;
            resolved.into_iter().find(|addr| can_reach_family(config.listen.ip(), addr.ip()))?
        }
        // Loopback is also what a node gets that starts before its network.
        None if is_on_this_machine(current) && !current.ip().is_loopback() => return None,
        None => Some(derived(config, peers)).filter(|addr| !addr.ip().is_loopback())?,
    };
    (new != current).then_some(new)
}

/// Returns the listen address, or the local address on the route to the cluster.
fn derived(config: &StartConfig, peers: &[SocketAddr]) -> SocketAddr {
    let listen = config.listen;
    if !listen.ip().is_unspecified() {
        return listen;
    }
    let mut targets = match config.join.as_ref().map(|join| &join.addr) {
        Some(JoinAddress::Udp(address)) => address.resolve().unwrap_or_default(),
        Some(JoinAddress::Https(_)) | None => Vec::new(),
    };
    targets.extend(peers);
    // A node on this machine does not show which address the other machines use.
    targets.sort_by_key(|target| target.ip().is_loopback());
    targets.extend(OTHER_NETWORKS.map(|ip| SocketAddr::new(ip, listen.port())));
    let ip = targets.iter().find_map(|target| route(listen.ip(), *target).ok());
    let loopback = if listen.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
    SocketAddr::new(ip.unwrap_or(loopback), listen.port())
}

/// Checks the addresses that the nodes of the cluster advertise. A new node dials them: the cluster does not know its
/// address yet. `joined_at` is the address at which one of them answered.
///
/// # Errors
/// If this node can connect to none of them.
pub(super) fn check_peers(listen: SocketAddr, joined_at: SocketAddr, peers: &[NodeAddress]) -> Result<(), StartFailed> {
    let problems: Vec<String> = peers.iter().filter_map(|peer| problem_of(listen, joined_at, peer)).collect();
    if !peers.is_empty() && problems.len() == peers.len() {
        return Err(StartFailed(format!("this node could not connect to the cluster: {}", problems.join("; "))));
    }
    problems.iter().for_each(|problem| tracing::warn!("{problem}"));
    Ok(())
}

/// Explains why a new node can't connect to this one, and what to do.
fn problem_of(listen: SocketAddr, joined_at: SocketAddr, peer: &NodeAddress) -> Option<String> {
    let NodeAddress { name, addr, host, .. } = peer;
    // Its name may stand for another address here than on its own machine.
    if host.is_some() {
        return None;
    }
    if let Err(error) = route(listen.ip(), *addr) {
        return Some(match can_reach_family(listen.ip(), addr.ip()) {
            true => format!("node `{name}` advertises {addr}, which can't be reached from --listen {listen} ({error})"),
            false => format!(
                "node `{name}` advertises {addr}, which can't be reached from --listen {listen}; use --listen [::]:{}, \
                 which supports both IPv4 and IPv6",
                listen.port()
            ),
        });
    }
    (addr.ip().is_loopback() && !is_on_this_machine(joined_at)).then(|| {
        format!(
            "node `{name}` advertises {addr}, which is only reachable from its own machine; restart that node with \
             --advertise set to its network address, then start this node again"
        )
    })
}

fn is_on_this_machine(addr: SocketAddr) -> bool {
    UdpSocket::bind((addr.ip(), 0)).is_ok()
}

/// Returns the address at which this machine reaches a socket that listens on `listen`.
pub(super) fn on_this_machine(listen: SocketAddr) -> SocketAddr {
    let ip = match listen.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, listen.port())
}

/// Warns if the other nodes are on other machines, which can't reach the advertised address.
pub(super) fn warn_of_loopback(advertised: SocketAddr, peers: &[SocketAddr]) {
    if advertised.ip().is_loopback()
        && let Some(peer) = peers.iter().find(|peer| !is_on_this_machine(**peer))
    {
        tracing::warn!(%advertised, %peer, "this node advertises a loopback address, which other machines can't reach; set \
            --listen or --advertise to this machine's network address");
    }
}

/// Returns the address at which programs of this machine reach a socket that listens at `address`.
pub(super) fn from_own_machine(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() { [127, 0, 0, 1].into() } else { std::net::Ipv6Addr::LOCALHOST.into() });
    }
    address
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn an_ipv4_socket_reaches_only_its_own_family() {
        let loopback = |ip: IpAddr| SocketAddr::new(ip, 9);
        let (v4, v6) = (loopback(ip("127.0.0.1")), loopback(ip("::1")));
        for listen in ["0.0.0.0", "127.0.0.1"] {
            assert_eq!(route(ip(listen), v4).unwrap(), v4.ip());
            assert!(route(ip(listen), v6).is_err());
        }
    }

    #[test]
    #[ignore = "needs IPv6"]
    fn the_ipv6_wildcard_reaches_both_families() {
        let (v4, v6) = (SocketAddr::new(ip("127.0.0.1"), 9), SocketAddr::new(ip("::1"), 9));
        assert_eq!(route(ip("::"), v4).unwrap(), v4.ip());
        assert_eq!(route(ip("::"), v6).unwrap(), v6.ip());
        assert_eq!(route(ip("::1"), v6).unwrap(), v6.ip());
        assert!(route(ip("::1"), v4).is_err());
    }

    #[test]
    fn a_cluster_that_advertises_unusable_addresses_is_refused() {
        let peer = |name: &str, addr: &str| {
            NodeAddress::without_host(Default::default(), name.to_owned(), addr.parse().unwrap(), Default::default())
        };
        let (listen, here) = ("0.0.0.0:7800".parse().unwrap(), "127.0.0.1:7800".parse().unwrap());
        let (local, v6) = (peer("n1", "127.0.0.1:7800"), peer("n2", "[::1]:7800"));
        assert!(check_peers(listen, here, &[local.clone(), v6.clone()]).is_ok(), "one is enough");
        let StartFailed(why) = check_peers(listen, here, &[v6]).unwrap_err();
        assert!(why.contains("`n2` advertises [::1]:7800") && why.contains("--listen [::]:7800"), "{why}");
        let elsewhere = "192.0.2.1:7800".parse().unwrap();
        let StartFailed(why) = check_peers(listen, elsewhere, &[local]).unwrap_err();
        assert!(why.contains("only reachable from its own machine") && why.contains("--advertise"), "{why}");
    }

    #[test]
    fn the_cause_names_both_addresses_and_the_way_on() {
        let (listen, target) = ("0.0.0.0:7800".parse().unwrap(), "[::1]:7801".parse().unwrap());
        let why = why_unreachable(listen, target, &ErrorKind::AddrNotAvailable.into());
        assert!(why.contains("[::1]:7801 is an IPv6 address"), "{why}");
        assert!(why.contains("--listen 0.0.0.0:7800") && why.contains("--listen [::]:7800"), "{why}");
    }
}
