//! Tells the ledger which instances of services have become healthy on this node, and which have stayed so.

use crate::base::client::DispatcherClient;
use crate::base::node::Node;
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::record::Record;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The pause before the next try, and between two looks at the dispatcher term.
const INTERVAL: Duration = Duration::from_millis(500);

/// Runs as long as the node does. It tells each new dispatcher again, because a merge or a recovery can drop the record.
pub(crate) async fn report_health(node: Arc<Node>, client: Arc<DispatcherClient>) {
    let (mut healthy, mut told) = (node.healthy_instances.subscribe(), BTreeSet::new());
    loop {
        let term = node.election.view().dispatcher_term;
        let all: BTreeSet<_> = healthy
            .borrow_and_update()
            .iter()
            .map(|(attempt, instance)| (*attempt, instance.is_proven, term))
            .collect();
        let records: Vec<Record> =
            all.difference(&told).map(|&(attempt, is_proven, _)| record(attempt, is_proven)).collect();

        let is_idle = all.is_empty();
        if records.is_empty() || client.clone().propose(records).await.is_ok() {
            told = all;
        }
        tokio::select! {
            _ = healthy.changed() => {}
            () = node.next_tick(INTERVAL), if !is_idle => {}
        }
    }
}

fn record((job, fence): (JobId, Fence), is_proven: bool) -> Record {
    if is_proven { Record::InstanceProven(job, fence) } else { Record::InstanceHealthy(job, fence) }
}
