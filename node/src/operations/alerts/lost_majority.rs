//! Notices the times in which a running voter knew no dispatcher. [`outages`](super::outages) has those that began before its start.

use super::outages::OUTAGE_MS_MIN;
use crate::base::client::DispatcherClient;
use crate::base::node::Node;
use relais_protocol::cluster::failover::Failover;
use relais_protocol::ids::DispatcherTerm;
use relais_protocol::record::Record;
use relais_protocol::time::{Mono, UnixMs};
use std::sync::Arc;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
#[derive(Default)]
pub(super) struct LostMajority {
    /// When this voter last knew a dispatcher, if it knows none now.
    alone_since: Option<Mono>,
    unreported: Option<Outage>,
}

struct Outage {
    ms: u64,
    ended_at: UnixMs,
    ended_by: DispatcherTerm,
}

impl LostMajority {
    pub(super) fn note_no_dispatcher(&mut self, now: Mono) {
        self.alone_since.get_or_insert(now);
    }

    pub(super) fn note_dispatcher(&mut self, term: DispatcherTerm, now: Mono, unix: UnixMs) {
        let Some(since) = self.alone_since.take() else { return };

        let ms = now.since(since);
        if ms >= OUTAGE_MS_MIN {
            self.unreported = Some(Outage { ms, ended_at: unix, ended_by: term });
        }
    }

    /// Returns the length of the outage to report, in ms, until [`forget`](Self::forget) is called.
    ///
    /// A node hears of a dispatcher before the ledger has its failover, so the answer can come some calls later.
    pub(super) fn due<'a>(&self, mut failovers: impl Iterator<Item = &'a Failover>) -> Option<u64> {
        let outage = self.unreported.as_ref()?;
        let DispatcherTerm { generation, epoch } = outage.ended_by;
        let failover = failovers.find(|failover| failover.generation == generation && failover.epoch == epoch)?;

        // If only this node was cut off, the others have had their dispatcher since the outage began.
        let was_only_cut_off = outage.ended_at.since(failover.elected_at) >= outage.ms / 2;
        if was_only_cut_off {
            return None;
        }

        // The outage may have begun before this process.
        Some(outage.ms.max(failover.unavailable_ms))
    }

    pub(super) fn forget(&mut self) {
        self.unreported = None;
    }
}

/// Runs on every node, because there is no dispatcher during the outage that it measures.
pub(crate) async fn run(node: Arc<Node>, client: Arc<DispatcherClient>) {
    let mut majority = LostMajority::default();
    loop {
        node.next_check(CHECK_INTERVAL).await;
        let view = node.election.view();
        let now = node.clock.mono();
        if view.dispatcher.is_none() && view.is_voter {
            majority.note_no_dispatcher(now);
            continue;
        }
        majority.note_dispatcher(view.dispatcher_term, now, node.clock.unix());

        let Some(ms) = majority.due(node.ledger.read().failovers()) else { continue };
        let has_channel = !node.ledger.read().settings().alert_to.is_empty();
        if has_channel && let Err(error) = client.clone().propose(vec![Record::MajorityWasLost(ms)]).await {
            tracing::warn!(%error, "can't yet raise the alert about the cluster's lost majority");
            continue;
        }
        majority.forget();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use relais_protocol::ids::{Epoch, Generation, NodeId};

    fn failover(epoch: u64, elected_at: u64) -> Failover {
        Failover {
            epoch: Epoch(epoch),
            generation: Generation::default(),
            from: None,
            to: NodeId(1),
            cause: "silent".to_owned(),
            suspected_at: UnixMs(elected_at),
            elected_at: UnixMs(elected_at),
            first_dispatch_at: None,
            unavailable_ms: 0,
            adopted: 0,
            retried: 0,
            lost_attempts: 0,
        }
    }

    /// Returns a voter that was alone from the time 1,000 until it heard the dispatcher of epoch 2.
    fn alone_until(end: u64) -> LostMajority {
        let term = DispatcherTerm { generation: Generation::default(), epoch: Epoch(2) };
        let mut watch = LostMajority::default();
        watch.note_no_dispatcher(Mono(1_000));
        watch.note_dispatcher(term, Mono(end), UnixMs(end));
        watch
    }

    #[test]
    fn an_outage_waits_for_its_failover_and_is_due_until_it_is_reported() {
        let mut watch = alone_until(9_000);
        let failovers = [failover(1, 0), failover(2, 8_990)];

        assert_eq!(watch.due(failovers[..1].iter()), None);
        assert_eq!(watch.due(failovers.iter()), Some(8_000));
        assert_eq!(watch.due(failovers.iter()), Some(8_000));

        watch.forget();
        assert_eq!(watch.due(failovers.iter()), None);
    }

    #[test]
    fn a_node_that_was_only_cut_off_reports_nothing_also_after_a_later_failover() {
        let failovers = [failover(1, 0), failover(2, 1_400), failover(3, 9_500)];
        assert_eq!(alone_until(9_000).due(failovers.iter()), None);
    }

    #[test]
    fn a_failover_is_no_outage() {
        assert_eq!(alone_until(2_000).due([failover(2, 1_990)].iter()), None);
    }
}
