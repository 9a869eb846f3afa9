//! Injects faults one after another. After each, it waits until the cluster is healthy again.

use crate::operations::drill::FaultKind;
use crate::shared::failure::Failure;
use crate::shared::output::Printer;
use crate::shared::output::progress::Progress;
use relais_client::{Client, Request, types};
use relais_protocol::time::duration_text;
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time for which clients submit before the first fault and after each, so that the gap has a beginning and an end.
const QUIET_PERIOD: Duration = Duration::from_millis(700);
/// The time that the cluster has to become healthy again.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The minimum time that a fault has to become visible.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// A fault that was injected.
pub(super) struct InjectedFault {
    /// The node that it was injected into.
    pub(super) node: String,
    pub(super) dispatcher_before: String,
    pub(super) dispatcher_after: String,
    pub(super) epoch_before: u64,
    pub(super) epoch_after: u64,
    pub(super) injected_at: Instant,
    /// The time at which the cluster was healthy again.
    pub(super) recovered_at: Instant,
}

/// Injects faults of one kind.
pub(super) struct FaultInjector<'a> {
    client: &'a Client,
    kind: FaultKind,
    node: Option<String>,
    duration: Duration,
    printer: Printer,
}

/// The state of the cluster at one time.
struct ClusterState {
    dispatcher: Option<String>,
    epoch: u64,
    /// The cluster runs, and all nodes are online.
    healthy: bool,
    nodes: Vec<NodeState>,
}

#[derive(Clone, PartialEq, Eq)]
struct NodeState {
    name: String,
    pid: u64,
    status: String,
}

impl ClusterState {
    fn node(&self, name: &str) -> Option<&NodeState> {
        self.nodes.iter().find(|node| node.name == name)
    }
}

impl<'a> FaultInjector<'a> {
    /// Creates an injector for `node`, or for the dispatcher if that is `None`.
    pub(super) fn new(
        client: &'a Client,
        kind: FaultKind,
        node: Option<String>,
        duration: Duration,
        printer: Printer,
    ) -> Self {
        Self { client, kind, node, duration, printer }
    }

    /// Returns all nodes, after checking that the target of the drill is among them.
    pub(super) async fn nodes(&self) -> Result<Vec<types::Node>, Failure> {
        let nodes: Vec<types::Node> = self.client.send(&Request::get("/v1/nodes")).await?.rows("nodes")?;
        if let Some(name) = self.node.as_ref().filter(|name| !nodes.iter().any(|node| node.name == **name)) {
            return Err(Failure::Usage(format!("there is no node `{name}`; run `relais nodes` to list the nodes")));
        }
        Ok(nodes)
    }

    /// Injects the fault `rounds` times.
    pub(super) async fn run(&self, rounds: u32) -> Result<Vec<InjectedFault>, Failure> {
        let mut faults = Vec::new();
        let progress = Progress::spinner(self.printer);
        sleep(QUIET_PERIOD).await;
        for round in 1..=rounds {
            for node in self.targets().await? {
                progress.message(&format!("round {round} of {rounds}: {node}"));
                faults.push(self.inject(node).await?);
                sleep(QUIET_PERIOD).await;
            }
        }
        Ok(faults)
    }

    async fn targets(&self) -> Result<Vec<String>, Failure> {
        let state = self.until_healthy(None).await?;
        Ok(match (&self.node, self.kind) {
            (_, FaultKind::Rolling) => state.nodes.into_iter().map(|node| node.name).collect(),
            (Some(node), _) => vec![node.clone()],
            (None, _) => state.dispatcher.into_iter().collect(),
        })
    }

    async fn inject(&self, node: String) -> Result<InjectedFault, Failure> {
        let before = self.until_healthy(None).await?;
        let injected_at = Instant::now();
        let fault = match self.kind {
            FaultKind::Kill => Some("kill"),
            FaultKind::Pause => Some("pause"),
            FaultKind::Cut => Some("cut"),
            FaultKind::Rolling => Some("restart"),
            FaultKind::Handover => None,
        };
        if let Some(fault) = fault {
            let duration = duration_text(u64::try_from(self.duration.as_millis()).unwrap_or(u64::MAX));
            let body = json!({ "fault": fault, "for": duration }).to_string();
            self.client.send(&Request::post(format!("/v1/nodes/{node}:drill"), body)).await?;
            self.until_visible(&before, &node).await;
        } else {
            let body = self.node.as_ref().map_or_else(|| json!({}), |to| json!({ "to": to }));
            self.client.send(&Request::post("/v1/cluster:handover", body.to_string())).await?;
        }
        let after = self.until_healthy(Some(&node)).await?;
        Ok(InjectedFault {
            node,
            dispatcher_before: before.dispatcher.unwrap_or_else(|| "-".to_owned()),
            dispatcher_after: after.dispatcher.unwrap_or_else(|| "-".to_owned()),
            epoch_before: before.epoch,
            epoch_after: after.epoch,
            injected_at,
            recovered_at: Instant::now(),
        })
    }

    /// Waits until the fault is visible: the epoch or the state of the node has changed. Returns after a while in any
    /// case, because a short fault may never be noticed.
    async fn until_visible(&self, before: &ClusterState, node: &str) {
        // If the process ends, only the state of the node counts. A killed node is still shown as online until its
        // silence is noticed, which may be after the next dispatcher is elected. A restarted node hands its role over
        // before it stops.
        let process_ends = matches!(self.kind, FaultKind::Kill | FaultKind::Rolling);
        let deadline = Instant::now() + DETECTION_TIMEOUT.max(self.duration);
        while Instant::now() < deadline {
            if let Ok(now) = self.cluster_state().await
                && (now.node(node) != before.node(node) || !process_ends && now.epoch != before.epoch)
            {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the cluster is healthy. If `required` is given, that node must be part of it, since a node that
    /// stops gracefully leaves the cluster.
    async fn until_healthy(&self, required: Option<&str>) -> Result<ClusterState, Failure> {
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        loop {
            match self.cluster_state().await {
                Ok(state) if state.healthy && required.is_none_or(|node| state.node(node).is_some()) => {
                    return Ok(state);
                }
                Err(failure) if Instant::now() >= deadline => return Err(failure),
                Ok(_) if Instant::now() >= deadline => {
                    return Err(Failure::Local(format!(
                        "the cluster did not recover within {} s; see `relais cluster status` for the reason",
                        RECOVERY_TIMEOUT.as_secs()
                    )));
                }
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    }

    async fn cluster_state(&self) -> Result<ClusterState, Failure> {
        let cluster: types::Cluster = self.client.send(&Request::get("/v1/cluster")).await?.json()?;
        let nodes: Vec<types::Node> = self.client.send(&Request::get("/v1/nodes")).await?.rows("nodes")?;
        let members = nodes.into_iter().filter(|node| node.status != "left");
        let nodes: Vec<NodeState> =
            members.map(|node| NodeState { name: node.name, pid: node.pid, status: node.status }).collect();
        let healthy = cluster.status == "running" && nodes.iter().all(|node| node.status == "online");
        Ok(ClusterState { dispatcher: cluster.dispatcher, epoch: cluster.epoch, healthy, nodes })
    }
}
