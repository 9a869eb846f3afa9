//! Records samples of the cluster for the charts of the web page.

use crate::operations::status::Status;
use relais_api::samples::{INTERVAL, NODES_MAX, NodeSample, Sample, clamped, new_durations};
use relais_core::ledger::{Ledger, LedgerMetrics};
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::state::StateName;
use relais_protocol::nodes::node::NodeState;
use relais_protocol::time::{Mono, UnixMs};
use std::collections::BTreeMap;
use std::sync::Arc;

impl Status {
    /// Takes a sample every 10 s, as long as the node runs. Other loops wake at the same times, so this
    /// costs an idle machine no wake-up of its own.
    pub(crate) async fn record_samples(self: Arc<Self>) {
        let mut last: Option<(Mono, LedgerMetrics)> = None;
        loop {
            self.node.next_tick(INTERVAL).await;
            if !self.replica.has_ledger() {
                last = None;
                continue;
            }
            let now = self.node.clock.mono();
            let cpu = self.cpu_percents();
            let (mut sample, metrics) = sample(&self.node.ledger.read(), &cpu);
            if let Some((since, before)) = last.replace((now, metrics)) {
                sample.at = self.node.clock.unix();
                sample.interval_ms = clamped(now.since(since));
                count(&mut sample, &before, &metrics);
                self.samples.lock().add(sample);
            }
        }
    }

    /// Returns the samples from `since` on.
    pub(crate) fn samples(&self, since: UnixMs) -> Vec<Sample> {
        self.samples.lock().since(since)
    }

    /// Returns the CPU usage of all nodes for which it is known.
    fn cpu_percents(&self) -> BTreeMap<NodeId, u8> {
        let others = self.gossip.members().into_iter().map(|member| (member.node, member.status));
        let all = others.chain([(self.node.id, self.gossip.own_status())]);
        all.filter_map(|(node, status)| Some((node, status?.cpu_percent.round() as u8))).collect()
    }
}

/// Returns the state of the cluster, and the counters to compare with the next ones.
fn sample(ledger: &Ledger, cpu: &BTreeMap<NodeId, u8>) -> (Sample, LedgerMetrics) {
    let counts = ledger.work_counts();
    let joined = ledger.nodes().filter(|row| row.node_state != NodeState::Left);
    let node_sample = |id: NodeId| NodeSample {
        node: id,
        running: u16::try_from(ledger.running_on(id).count()).unwrap_or(u16::MAX),
        cpu_percent: cpu.get(&id).copied(),
    };
    let online = ledger.nodes().filter(|row| row.node_state == NodeState::Online && !row.draining);
    let sample = Sample {
        queued: clamped(counts[StateName::Queued as usize]),
        running: clamped(counts[StateName::Running as usize]),
        slots: clamped(online.map(|row| u64::from(row.slots())).sum()),
        nodes: joined.take(NODES_MAX).map(|row| node_sample(row.id)).collect(),
        ..Sample::default()
    };
    (sample, *ledger.metrics())
}

/// Adds what happened between two states of the counters.
fn count(sample: &mut Sample, before: &LedgerMetrics, now: &LedgerMetrics) {
    sample.submitted = clamped(now.submitted.saturating_sub(before.submitted));
    for ((ended, now), before) in sample.ended.iter_mut().zip(now.jobs).zip(before.jobs) {
        *ended = clamped(now.saturating_sub(before));
    }
    sample.waited = new_durations(&before.waited, &now.waited);
    sample.ran = new_durations(&before.ran, &now.ran);
}
