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

fn backend_of_manual() -> &'static str {
    let mut blocks = include_str!("../../../../docs/reference/services.md")
        .split("```")
        .filter_map(|part| part.strip_prefix("text\n"));
    blocks.find(|block| block.starts_with("backend web")).expect("the manual sets up HAProxy")
}

impl HaProxy {
    pub(super) fn start(cluster: &Cluster, port: u16) -> Self {
        Self::with_timeouts(cluster, port, "200ms", "5s")
    }

    /// For tests in which no request may fail, however busy the machine is.
    pub(super) fn patient(cluster: &Cluster, port: u16) -> Self {
        Self::with_timeouts(cluster, port, "1m", "1m")
    }

    fn with_timeouts(cluster: &Cluster, port: u16, connect: &str, server: &str) -> Self {
        let address = free_address();
        let mut text = format!(
            "defaults\n mode http\n timeout connect {connect}\n timeout client 1m\n timeout server {server}\n \
             retries 0\nfrontend front\n bind {address}\n default_backend web\n{}",
            backend_of_manual()
        );
        // All nodes share one machine, so the API of each has another port.
        for (node, number) in cluster.nodes.iter().zip(1..) {
            let own = format!("127.0.1.{number}:{port} addr 127.0.0.1 port {}", node.http.port());
            text = text.replace(&format!("10.0.0.{number}:8080"), &own);
        }
        assert!(text.lines().all(|line| !line.contains(" server n") || line.contains("127.0.1.")), "{text}");

        let file = write(cluster, "haproxy.cfg", text);
        Self(
            Command::new("haproxy").args(["-q", "-db", "-n", "200", "-f", &file]).spawn().expect("haproxy runs"),
            address,
        )
    }

    /// Sends one request, and returns the text of its answer.
    pub(super) fn request(&self) -> Result<String, String> {
        match Http::new(self.1, Duration::from_secs(60)).send("GET", "/", &[], b"") {
            Ok(answer) if answer.status == 200 => Ok(answer.text()),
            Ok(answer) => Err(format!("status {}", answer.status)),
            Err(error) => Err(error.to_string()),
        }
    }

    pub(super) fn ask(&self) -> Option<Instance> {
        let answer = Http::new(self.1, Duration::from_millis(200)).send("GET", "/", &[], b"").ok()?;
        let text = (answer.status == 200).then(|| answer.text())?;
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
