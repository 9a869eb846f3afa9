//! The nodes of the cluster with their addresses and folders.

use crate::shared::failure::Failure;
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};

const DEFAULT_NODES: u16 = 3;
const MAX_NODES: u16 = 16;
/// The file that a node's data directory contains once the node has started.
const STATE_FILE: &str = "node.json";

/// The nodes that `relais dev` runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Plan {
    /// At least one node, beginning with n1.
    pub(super) nodes: Vec<NodePlan>,
    /// The slots of each node, or `None` for the default.
    pub(super) slots: Option<u32>,
}

/// The settings of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NodePlan {
    /// `n1`, `n2`, ….
    pub(super) name: String,
    pub(super) data_dir: PathBuf,
    pub(super) http: SocketAddr,
    pub(super) quic: SocketAddr,
    pub(super) start: StartMode,
}

/// The way in which a node becomes part of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StartMode {
    /// The node has state and continues with it.
    Resume,
    /// There is no cluster yet: the node creates it.
    Bootstrap,
    /// The node has no state and joins the cluster with a token.
    Join,
}

impl Plan {
    /// Plans `count` nodes. Their ports count up from those of `http` and `quic`.
    ///
    /// # Errors
    /// If an address is not loopback, there are not enough ports, or `folder` contains more nodes.
    pub(super) fn new(
        count: Option<u16>,
        http: SocketAddr,
        quic: SocketAddr,
        folder: &Path,
        slots: Option<u32>,
    ) -> Result<Self, Failure> {
        for (flag, address) in [("--http", http), ("--listen", quic)] {
            if !address.ip().is_loopback() || address.port() == 0 {
                return Err(Failure::Usage(format!(
                    "{flag} {address} is not a loopback address with a port; `relais dev` only accepts local connections, so \
                     use `relais start` for remote access"
                )));
            }
        }
        let existing = (1..=MAX_NODES).filter(|n| node_folder(folder, *n).join(STATE_FILE).exists()).max().unwrap_or(0);
        let count = count.unwrap_or(if existing == 0 { DEFAULT_NODES } else { existing });
        if existing > count {
            return Err(Failure::Usage(format!(
                "{} contains a cluster of {existing} nodes, but --nodes is only {count}; use --nodes {existing}, or \
                 another --data-dir",
                folder.display()
            )));
        }
        let mut nodes = Vec::new();
        for n in 1..=count {
            let data_dir = node_folder(folder, n);
            let start = match (data_dir.join(STATE_FILE).exists(), existing, n) {
                (true, _, _) => StartMode::Resume,
                (false, 0, 1) => StartMode::Bootstrap,
                (false, _, _) => StartMode::Join,
            };
            let (http, quic) = (nth_address(http, n, "--http")?, nth_address(quic, n, "--listen")?);
            nodes.push(NodePlan { name: format!("n{n}"), data_dir, http, quic, start });
        }
        Ok(Self { nodes, slots })
    }

    /// Returns the number of nodes that need a join token.
    pub(super) fn joining_nodes(&self) -> usize {
        self.nodes.iter().filter(|node| node.start == StartMode::Join).count()
    }

    /// Checks that all ports are free, before any node is started.
    ///
    /// # Errors
    /// If a port can't be used.
    pub(super) fn check_ports(&self) -> Result<(), Failure> {
        for node in &self.nodes {
            let http = TcpListener::bind(node.http).map(drop);
            port_result(http, &node.name, "HTTP", "TCP", node.http, "--http")?;
            let quic = UdpSocket::bind(node.quic).map(drop);
            port_result(quic, &node.name, "QUIC", "UDP", node.quic, "--listen")?;
        }
        Ok(())
    }
}

impl NodePlan {
    /// Returns true if the node has state now.
    pub(super) fn has_state(&self) -> bool {
        self.data_dir.join(STATE_FILE).exists()
    }
}

fn node_folder(folder: &Path, n: u16) -> PathBuf {
    folder.join(format!("n{n}"))
}

fn nth_address(first: SocketAddr, n: u16, flag: &str) -> Result<SocketAddr, Failure> {
    let port = first.port().checked_add(n - 1).ok_or_else(|| {
        Failure::Usage(format!(
            "with {flag} {first}, the port for n{n} would be higher than 65535; choose a lower port"
        ))
    })?;
    Ok(SocketAddr::new(first.ip(), port))
}

fn port_result(
    result: io::Result<()>,
    node: &str,
    purpose: &str,
    protocol: &str,
    address: SocketAddr,
    flag: &str,
) -> Result<(), Failure> {
    result.map_err(|error| match error.kind() {
        io::ErrorKind::AddrInUse => Failure::Local(format!(
            "{protocol} port {} is in use, and {node} needs it for {purpose}; stop the process that uses it \
             (another `relais dev`?), or choose other ports with {flag}",
            address.port()
        )),
        _ => Failure::Local(format!(
            "{node} can't listen on {address} for {purpose}: {error}; choose another address with {flag}"
        )),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(count: Option<u16>, http: &str, folder: &Path) -> Result<Plan, String> {
        Plan::new(count, http.parse().unwrap(), "127.0.0.1:7800".parse().unwrap(), folder, None)
            .map_err(|failure| failure.to_string())
    }

    fn start_modes(plan: &Plan) -> Vec<StartMode> {
        plan.nodes.iter().map(|node| node.start).collect()
    }

    #[test]
    fn the_first_node_bootstraps_a_new_cluster() {
        let folder = tempfile::tempdir().unwrap();
        let plan = plan(None, "127.0.0.1:7700", folder.path()).unwrap();
        assert_eq!(start_modes(&plan), [StartMode::Bootstrap, StartMode::Join, StartMode::Join]);
        assert_eq!(plan.nodes[2].name, "n3");
        assert_eq!(plan.nodes[2].http.to_string(), "127.0.0.1:7702");
        assert_eq!(plan.nodes[2].quic.to_string(), "127.0.0.1:7802");
        assert_eq!(plan.joining_nodes(), 2);
    }

    #[test]
    fn an_existing_cluster_is_resumed() {
        let folder = tempfile::tempdir().unwrap();
        for n in [2, 3] {
            let node_folder = folder.path().join(format!("n{n}"));
            std::fs::create_dir_all(&node_folder).unwrap();
            std::fs::write(node_folder.join(STATE_FILE), "{}").unwrap();
        }
        let resumed = plan(None, "127.0.0.1:7700", folder.path()).unwrap();
        assert_eq!(start_modes(&resumed), [StartMode::Join, StartMode::Resume, StartMode::Resume]);
        let larger = plan(Some(4), "127.0.0.1:7700", folder.path()).unwrap();
        assert_eq!(larger.joining_nodes(), 2);
        let error = plan(Some(2), "127.0.0.1:7700", folder.path()).unwrap_err();
        let expected = "contains a cluster of 3 nodes, but --nodes is only 2; use --nodes 3, or another --data-dir";
        assert!(error.ends_with(expected), "{error}");
    }

    #[test]
    fn invalid_addresses_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        let error = plan(None, "0.0.0.0:7700", folder.path()).unwrap_err();
        assert!(error.starts_with("--http 0.0.0.0:7700 is not a loopback address"), "{error}");
        let error = plan(Some(3), "127.0.0.1:65534", folder.path()).unwrap_err();
        assert!(
            error.starts_with("with --http 127.0.0.1:65534, the port for n3 would be higher than 65535"),
            "{error}"
        );
    }
}
