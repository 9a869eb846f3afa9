//! Finds the user behind a loopback connection. Without API tokens, only the node's own people may run commands as the node.

use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket};
use nix::unistd::{Group, Uid, User, geteuid};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;

/// The package's group. A node that runs as root has no dedicated group, so it uses this one.
const PACKAGE_GROUP: &str = "relais";

// The layout of these messages is described in sock_diag(7).
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const REQUEST_BYTES: u32 = 72;
const IPPROTO_TCP: u8 = 6;
const TCP_LISTEN: u8 = 10;
const TYPE_AT: usize = 4;
const STATE_AT: usize = 17;
const UID_AT: usize = 80;
const INODE_AT: usize = 84;

/// The user who owns the client's socket, if the client is on this machine and the kernel knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LocalUser(pub(crate) Option<Uid>);

impl LocalUser {
    pub(crate) fn of(client: SocketAddr, server: SocketAddr) -> Self {
        Self(client.ip().to_canonical().is_loopback().then(|| owner(client, server)).flatten())
    }

    /// Returns whether it is root, the node's user, or a member of the node's group.
    pub(crate) async fn is_trusted(self) -> bool {
        let Some(uid) = self.0 else { return false };
        if uid.is_root() || uid == geteuid() {
            return true;
        }
        // The user database can be on another machine.
        let is_member = move || {
            let (user, group) = (User::from_uid(uid).ok()??, dedicated_group()?);
            Some(user.gid == group.gid || group.mem.contains(&user.name))
        };
        tokio::task::spawn_blocking(is_member).await.is_ok_and(|answer| answer == Some(true))
    }
}

/// Returns the group that is named after the node's user. A shared group such as `users` must not open the node to everybody.
fn dedicated_group() -> Option<Group> {
    let own = User::from_uid(geteuid()).ok()??;
    Group::from_name(if own.uid.is_root() { PACKAGE_GROUP } else { &own.name }).ok()?
}

/// Asks the kernel about one socket. Reading `/proc/net/tcp` would take milliseconds for each connection.
fn owner(client: SocketAddr, server: SocketAddr) -> Option<Uid> {
    let kernel =
        socket(AddressFamily::Netlink, SockType::Datagram, SockFlag::SOCK_CLOEXEC, SockProtocol::NetlinkSockDiag)
            .ok()?;
    send(kernel.as_raw_fd(), &request(client, server), MsgFlags::empty()).ok()?;

    // The kernel has answered by the time that `send` returns.
    let mut buffer = [0; 512];
    let length = recv(kernel.as_raw_fd(), &mut buffer, MsgFlags::MSG_DONTWAIT).ok()?;
    let answer = buffer.get(..length)?;
    let number_at = |at: usize| Some(u32::from_ne_bytes(*answer.get(at..)?.first_chunk()?));

    // A socket that its process has closed has no inode and the uid 0. Without a match, the kernel may describe a listener.
    let is_found = answer.get(TYPE_AT..)?.starts_with(&SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    let is_open = is_found && *answer.get(STATE_AT)? != TCP_LISTEN && number_at(INODE_AT)? != 0;
    number_at(UID_AT).filter(|_| is_open).map(Uid::from_raw)
}

fn request(client: SocketAddr, server: SocketAddr) -> Vec<u8> {
    let padded = |address: SocketAddr| match address.ip().to_canonical() {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(ip) => ip.octets(),
    };
    let family = if client.ip().to_canonical().is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let (sequence_and_sender, all_states, any_interface, no_cookie) = ([0; 8], [0xff; 4], [0; 4], [0xff; 8]);

    let parts: [&[u8]; 12] = [
        &REQUEST_BYTES.to_ne_bytes(),
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &sequence_and_sender,
        &[family as u8, IPPROTO_TCP, 0, 0],
        &all_states,
        &client.port().to_be_bytes(),
        &server.port().to_be_bytes(),
        &padded(client),
        &padded(server),
        &any_interface,
        &no_cookie,
    ];
    parts.concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn only_an_open_socket_has_an_owner() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let stream = TcpStream::connect(server).unwrap();
        let (_accepted, client) = listener.accept().unwrap();
        assert_eq!(LocalUser::of(client, server), LocalUser(Some(geteuid())));

        drop(stream);
        assert_eq!(LocalUser::of(client, server), LocalUser(None));
        assert_eq!(LocalUser::of(server, "127.0.0.1:1".parse().unwrap()), LocalUser(None), "a listener is no client");
    }

    #[tokio::test]
    async fn a_stranger_is_not_trusted() {
        for (uid, is_trusted) in
            [(Some(geteuid()), true), (Some(Uid::from_raw(0)), true), (Some(54_321.into()), false), (None, false)]
        {
            assert_eq!(LocalUser(uid).is_trusted().await, is_trusted, "{uid:?}");
        }
    }
}
