//! The progress of running jobs and of pending webhooks, requested from their nodes when a client reads the jobs.
//!
//! This progress is not written to the journal. The value may be half a second old. If a node does not answer at once,
//! its jobs show no progress. The last progress of an attempt is stored when the attempt ends.

use crate::Api;
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::state::JobState;
use relais_protocol::jobs::webhook::{DeliveryProgress, DeliveryState};
use relais_protocol::nodes::node::NodeState;
use std::collections::BTreeMap;

/// How far a job has come.
pub(crate) enum Progress {
    /// The text that its running attempt has reported.
    Attempt(String),
    /// It has ended, and these are the tries to deliver its webhook.
    Delivery(DeliveryProgress),
}

/// The progress of a running job, or of the pending webhook of an ended one; `None` for other jobs.
pub(crate) async fn of(api: &Api, job: &Job) -> Option<Progress> {
    of_all(api, std::slice::from_ref(job)).await.remove(&job.id)
}

/// The progress of all jobs that have any.
pub(crate) async fn of_all(api: &Api, jobs: &[Job]) -> BTreeMap<JobId, Progress> {
    let (mut all, deliveries) = futures::future::join(of_attempts(api, jobs), of_deliveries(api, jobs)).await;
    all.extend(deliveries);
    all
}

async fn of_deliveries(api: &Api, jobs: &[Job]) -> Vec<(JobId, Progress)> {
    let pending: Vec<JobId> = jobs.iter().filter(|job| has_pending_webhook(job)).map(|job| job.id).collect();
    if pending.is_empty() {
        return Vec::new();
    }
    let tries = api.backend.deliveries(pending.clone()).await;
    pending.into_iter().zip(tries).filter_map(|(job, tries)| Some((job, Progress::Delivery(tries?)))).collect()
}

async fn of_attempts(api: &Api, jobs: &[Job]) -> BTreeMap<JobId, Progress> {
    let mut running: BTreeMap<NodeId, Vec<(JobId, Fence)>> = BTreeMap::new();
    for job in jobs.iter().filter(|job| job.spec.kind().reports_progress()) {
        if let JobState::Running { node, fence, .. } = job.state {
            running.entry(node).or_default().push((job.id, fence));
        }
    }
    if running.is_empty() {
        return BTreeMap::new();
    }
    running.retain(|node, _| is_reachable(api, *node));
    let asked = running.into_iter().map(|(node, attempts)| {
        let progress = api.backend.progress(node, attempts.clone());
        async move { attempts.into_iter().zip(progress.await) }
    });
    let progress = futures::future::join_all(asked).await.into_iter().flatten();
    progress.filter_map(|((job, _), progress)| Some((job, Progress::Attempt(progress?)))).collect()
}

fn has_pending_webhook(job: &Job) -> bool {
    job.state.is_terminal() && job.notice.as_ref().is_some_and(|delivery| delivery.state == DeliveryState::Pending)
}

/// Nodes that are known to be unreachable are not asked.
fn is_reachable(api: &Api, node: NodeId) -> bool {
    let ledger = api.backend.ledger();
    node == NodeId::EXTERNAL_WORKER
        || ledger.node(node).is_some_and(|row| matches!(row.node_state, NodeState::Online | NodeState::Leaving))
}
