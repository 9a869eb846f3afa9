//! Stops a node whose data directory is a copy while the original still runs: two processes with one id could vote
//! twice. Other nodes report the original for as long as it answers them. An original that has just died is reported
//! for a moment longer, so the process ends only when the reports last.

use crate::base::node::Node;
use parking_lot::Mutex;
use relais_protocol::ids::NodeId;
use relais_protocol::time::Mono;
use std::sync::Arc;

/// If the original is reported for longer than this, it still runs, in ms.
const REPORTED_MS: u64 = 4_000;
/// A report after a longer pause than this begins a new period, in ms.
const PAUSE_MAX_MS: u64 = 2_500;

/// The period in which other nodes report that the original runs.
#[derive(Debug, Default)]
struct Reports(Mutex<Option<Period>>);

#[derive(Clone, Copy, Debug)]
struct Period {
    since: Mono,
    last: Mono,
}

/// Ends this process if it runs on a copy of a data directory while the original still runs.
pub(crate) struct DuplicateGuard {
    node: Arc<Node>,
    /// The operator declared a copied data directory to be the original.
    is_moved: bool,
    reports: Reports,
}

impl Reports {
    /// Records a report. Returns whether the period is long enough.
    fn record(&self, now: Mono) -> bool {
        let mut period = self.0.lock();
        let since = period.filter(|period| now.since(period.last) < PAUSE_MAX_MS).map_or(now, |period| period.since);
        *period = Some(Period { since, last: now });
        now.since(since) >= REPORTED_MS
    }
}

impl DuplicateGuard {
    /// Creates the service.
    #[must_use]
    pub(crate) fn new(node: Arc<Node>, is_moved: bool) -> Arc<Self> {
        Arc::new(Self { node, is_moved, reports: Reports::default() })
    }

    /// Handles the report of node `by` that another process with this node's identity is connected. Only a process that
    /// was started on a copied data directory ends. The original gets such reports, too, from nodes that saw the copy
    /// first, and continues.
    pub(crate) fn original_runs(&self, by: NodeId, reason: &str) {
        let view = self.node.election.view();
        // Between two non-voters, the end of a process is noticed late. So only reports of or to voters count.
        let is_reliable = !view.is_non_voter() || view.voters.contains(&by);
        if !self.is_moved || !is_reliable || !self.reports.record(self.node.clock.mono()) {
            return;
        }
        let name = self.node.name_of(by);
        crate::base::exit::refuse_copy(&format!(
            "the data directory {} is a copy, and node `{name}` reports that the original is still running ({reason}); \
             shut down the original node permanently, or join as a new node with an empty --data-dir",
            self.node.folders.path().display()
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_original_runs_if_the_reports_continue() {
        let reports = Reports::default();
        let record = |at: u64| reports.record(Mono(at));
        assert!(!record(0) && !record(1_000) && !record(3_000), "it may have died just now");
        assert!(record(4_500));
        assert!(!record(9_000), "a new period");
        assert!(!record(11_000) && record(13_000));
    }
}
