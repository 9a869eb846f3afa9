//! HAProxy in front of the service `web`, set up as the manual says.

use crate::jobs::workflows::write;
use nix::unistd::Pid;
use relais_tests::cluster::http::Http;
use relais_tests::cluster::{Cluster, free_address};
use std::net::SocketAddr;
use std::process::{Child, Command};
use std::time::Duration;
use tokio::time::Instant;

pub(super) struct HaProxy(Child, SocketAddr);

/// The instance that has answered a request.
pub(super) struct Instance {
    pub(super) fence: u64,
    pub(super) node: usize,
    pub(super) pid: Pid,
}

impl HaProxy {
    pub(super) fn start(cluster: &Cluster, port: u16) -> Self {
        let address = free_address();
        let mut text = format!(
            "defaults\n mode http\n timeout connect 200ms\n timeout client 5s\n timeout server 5s\n timeout check 500ms\n \
             retries 0\nlisten web\n bind {address}\n option httpchk GET /v1/services/web/here\n \
             default-server check addr 127.0.0.1 inter 100ms rise 1 fall 1\n"
        );
        for (node, number) in cluster.nodes.iter().zip(1..) {
            text += &format!(" server {} 127.0.1.{number}:{port} port {}\n", node.name, node.http.port());
        }
        let file = write(cluster, "haproxy.cfg", text);
        Self(
            Command::new("haproxy").args(["-q", "-db", "-n", "200", "-f", &file]).spawn().expect("haproxy runs"),
            address,
        )
    }

    pub(super) fn ask(&self) -> Option<Instance> {
        let answer = Http::new(self.1, Duration::from_millis(200)).send("GET", "/", &[], b"").ok()?;
        let text = Some(answer.text()).filter(|_| answer.status == 200)?;
        let [fence, node, pid] = text.split(' ').collect::<Vec<_>>()[..] else { return None };
        let node = node[1..].parse::<usize>().ok()? - 1;
        Some(Instance { fence: fence.parse().ok()?, node, pid: Pid::from_raw(pid.parse().ok()?) })
    }

    /// Asks until a later instance than `old` answers. Returns the longest time without an answer.
    pub(super) fn outage(&self, cluster: &Cluster, old: &Instance, began: Instant) -> Duration {
        let (mut last, mut longest) = (began, Duration::ZERO);
        cluster.until("an answer of the next instance", |_| {
            let instance = self.ask()?;
            (longest, last) = (longest.max(last.elapsed()), Instant::now());
            (instance.fence > old.fence).then_some(longest)
        })
    }
}

impl Drop for HaProxy {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}
