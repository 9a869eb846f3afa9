//! Checks whether any process listens at a UDP port. If none does, the kernel of that machine answers a packet with an
//! ICMP error, which a connected socket reports as "connection refused".
//!
//! [`Probe::Refused`] suggests that the process is dead, though a firewall can send the same error.
//! [`Probe::NoAnswer`] proves nothing: the process may be
//! alive (it ignores the packet), the machine may be down, or a firewall may drop the answer.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::net::UdpSocket;

/// Linux sends a host about one ICMP error per second, in reply to whichever packet happens to arrive next. QUIC keeps sending to
/// a dead peer, so a single probe would usually lose that race.
const RESEND_INTERVAL: Duration = Duration::from_millis(20);

/// The result of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// The remote kernel reports that the port is closed.
    Refused,
    /// No answer arrived in time.
    NoAnswer,
}

/// Probes whether a UDP port is closed.
#[derive(Clone, Copy, Debug)]
pub struct ClosedPortProbe {
    wait: Duration,
}

impl ClosedPortProbe {
    /// Creates a probe that waits this long for the kernel's answer.
    #[must_use]
    pub fn new(wait: Duration) -> Self {
        Self { wait }
    }

    /// Probes `addr`. Returns [`Probe::NoAnswer`] if the probe can't be sent.
    pub async fn probe(&self, addr: SocketAddr) -> Probe {
        match tokio::time::timeout(self.wait, refused(addr)).await {
            Ok(Ok(true)) => Probe::Refused,
            Ok(Ok(false) | Err(_)) | Err(_) => Probe::NoAnswer,
        }
    }
}

async fn refused(addr: SocketAddr) -> io::Result<bool> {
    let any = if addr.is_ipv4() { IpAddr::V4(Ipv4Addr::UNSPECIFIED) } else { IpAddr::V6(Ipv6Addr::UNSPECIFIED) };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
    socket.connect(addr).await?;
    loop {
        let exchange = async {
            socket.send(&[0]).await?;
            socket.recv(&mut [0; 16]).await
        };
        match tokio::time::timeout(RESEND_INTERVAL, exchange).await {
            Ok(Err(e)) if e.kind() == io::ErrorKind::ConnectionRefused => return Ok(true),
            Ok(answer) => return answer.map(|_| false),
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_closed_port_is_told_from_a_silent_one() {
        let held = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let addr = held.local_addr().unwrap();
        let short = ClosedPortProbe::new(Duration::from_millis(50));
        assert_eq!(short.probe(addr).await, Probe::NoAnswer);
        drop(held);
        let patient = ClosedPortProbe::new(Duration::from_secs(5));
        assert_eq!(patient.probe(addr).await, Probe::Refused);
    }

    #[tokio::test]
    async fn a_probe_continues_after_an_unanswered_packet() {
        let held = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let addr = held.local_addr().unwrap();
        let swallow_one_and_close = async move { held.recv(&mut [0; 16]).await.unwrap() };
        let patient = ClosedPortProbe::new(Duration::from_secs(30));
        assert_eq!(tokio::join!(patient.probe(addr), swallow_one_and_close).0, Probe::Refused);
    }
}
