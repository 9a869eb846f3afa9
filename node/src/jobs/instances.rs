//! Tells the ledger which instances of services have become healthy on this node, which have stayed so, and which are draining.

use crate::base::client::DispatcherClient;
use crate::base::node::Node;
use relais_protocol::feature::Feature;
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::record::Record;
use relais_worker::core::Input;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The pause before the next try, and between two looks at the dispatcher term.
const INTERVAL: Duration = Duration::from_millis(500);

/// Runs as long as the node does. It tells each new dispatcher again, because a merge or a recovery can drop the record.
pub(crate) async fn report_health(node: Arc<Node>, client: Arc<DispatcherClient>) {
    let (mut healthy, mut draining) = (node.healthy_instances.subscribe(), node.draining_instances.subscribe());
    let mut told = BTreeSet::new();
    loop {
        let term = node.election.view().dispatcher_term;
        let mut all = BTreeSet::new();
        for (attempt, instance) in healthy.borrow_and_update().iter() {
            all.insert((*attempt, if instance.is_proven { Stage::Proven } else { Stage::Healthy }, term));
        }
        let can_drain = Feature::IsolatedTasks.is_in(node.ledger.read().rules());
        for &(job, fence) in draining.borrow_and_update().iter().filter(|_| can_drain) {
            node.worker.input(Input::Draining(job, fence));
            all.insert(((job, fence), Stage::Draining, term));
        }
        let records: Vec<Record> = all.difference(&told).map(|&(attempt, stage, _)| record(attempt, stage)).collect();

        let is_idle = all.is_empty();
        if records.is_empty() || client.clone().propose(records).await.is_ok() {
            told = all;
        }
        tokio::select! {
            _ = healthy.changed() => {}
            _ = draining.changed() => {}
            () = node.next_tick(INTERVAL), if !is_idle => {}
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Healthy,
    Proven,
    Draining,
}

fn record((job, fence): (JobId, Fence), stage: Stage) -> Record {
    match stage {
        Stage::Healthy => Record::InstanceHealthy(job, fence),
        Stage::Proven => Record::InstanceProven(job, fence),
        Stage::Draining => Record::InstanceDraining(job, fence),
    }
}
