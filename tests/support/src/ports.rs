//! Hands out loopback ports that no other test program will use.
//!
//! A test can't reserve a port by binding it, because its node must bind that port, sometimes again after a restart. Instead,
//! each program claims blocks of ports by binding an abstract socket named after the block. The kernel releases the claim on exit.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{self, UnixDatagram};
use std::sync::Mutex;
use tokio::net::TcpSocket;

/// Lower than the ports that the kernel picks for outgoing connections.
const PORTS: Range<u16> = 11_000..31_000;
const BLOCK_SIZE: u16 = 100;
const CLAIMS_MAX: usize = 150;

#[derive(Default)]
struct Reservations {
    claims: Vec<UnixDatagram>,
    unused: Range<u16>,
}

impl Reservations {
    fn take(&mut self, count: u16) -> Range<u16> {
        loop {
            if self.unused.len() < count.into() {
                self.claim_block();
            }
            let ports = self.unused.start..self.unused.start + count;
            self.unused.start = ports.end;
            // A program other than a test may be using a port.
            if ports.clone().all(is_free) {
                return ports;
            }
        }
    }

    fn claim_block(&mut self) {
        let claim = |first: u16| {
            let name = net::SocketAddr::from_abstract_name(format!("relais-test-ports-{first}")).ok()?;
            Some((UnixDatagram::bind_addr(&name).ok()?, first))
        };
        // A long test run would otherwise use up all ports. By then, the tests that had its oldest block have finished.
        if self.claims.len() == CLAIMS_MAX {
            self.claims.remove(0);
        }
        let (claim, first) = PORTS.step_by(BLOCK_SIZE.into()).find_map(claim).expect("all test ports are reserved");
        self.claims.push(claim);
        self.unused = first..first + BLOCK_SIZE;
    }
}

fn is_free(port: u16) -> bool {
    let address = loopback(port);
    // This socket doesn't listen, so it can't block the server if a forked child briefly inherits it.
    let tcp = TcpSocket::new_v4().and_then(|socket| socket.set_reuseaddr(true).and_then(|()| socket.bind(address)));
    tcp.is_ok() && UdpSocket::bind(address).is_ok()
}

#[must_use]
pub fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Reserves consecutive ports, for both TCP and UDP.
#[must_use]
pub fn free_ports(count: u16) -> Range<u16> {
    static RESERVED: Mutex<Reservations> = Mutex::new(Reservations { claims: Vec::new(), unused: 0..0 });
    assert!(count <= BLOCK_SIZE);
    RESERVED.lock().expect("no earlier panic").take(count)
}

#[must_use]
pub fn free_address() -> SocketAddr {
    loopback(free_ports(1).start)
}

#[test]
fn two_programs_never_get_the_same_port() {
    let mut programs = [Reservations::default(), Reservations::default()];
    let mut ports = std::collections::BTreeSet::new();
    for turn in 0..4 * usize::from(BLOCK_SIZE) {
        assert!(ports.insert(programs[turn % 2].take(1).start));
    }
}
