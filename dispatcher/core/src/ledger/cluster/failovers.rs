//! The latest failovers and their reports.

use crate::ledger::Ledger;
use crate::ledger::merge::{ChunkBuilder, parse_key};
use crate::rows::tables;
use relais_protocol::cluster::failover::{Failover, FailoverReport};
use relais_protocol::cluster::merge::MergeRow;
use relais_protocol::codec;
use relais_protocol::ids::Epoch;
use relais_protocol::record::Outcome;
use std::ops::Bound::{Excluded, Unbounded};

/// The maximum number of failovers that are kept.
const FAILOVERS_MAX: usize = 200;

/// The maximum number of failovers that are kept with a full report.
const FAILOVER_REPORTS_MAX: usize = 50;

impl Ledger {
    /// Returns the failovers, oldest first.
    pub fn failovers(&self) -> impl DoubleEndedIterator<Item = &Failover> {
        self.cluster.failovers.values()
    }

    /// Returns the full report of a failover. Only the newest reports are kept.
    #[must_use]
    pub fn failover_report(&self, epoch: Epoch) -> Option<&FailoverReport> {
        self.cluster.failover_reports.get(&epoch)
    }

    pub(in crate::ledger) fn store_failover(&mut self, failover: Failover) -> Outcome {
        let row_key = |epoch: u64| tables::key(tables::FAILOVER, &epoch.to_be_bytes());
        self.overlay.write(row_key(failover.epoch.0), Some(codec::encode(codec::FORMAT, &failover)));
        self.cluster.failovers.insert(failover.epoch, failover);
        while self.cluster.failovers.len() > FAILOVERS_MAX
            && let Some((oldest, _)) = self.cluster.failovers.pop_first()
        {
            self.overlay.write(row_key(oldest.0), None);
        }
        Outcome::Done
    }

    pub(in crate::ledger) fn add_failover_report(&mut self, report: FailoverReport) -> Outcome {
        let row_key = |epoch: u64| tables::key(tables::FAILOVER_REPORT, &epoch.to_be_bytes());
        let short = report.failover.clone();
        self.overlay.write(row_key(short.epoch.0), Some(codec::encode(codec::FORMAT, &report)));
        self.cluster.failover_reports.insert(short.epoch, report);
        while self.cluster.failover_reports.len() > FAILOVER_REPORTS_MAX
            && let Some((oldest, _)) = self.cluster.failover_reports.pop_first()
        {
            self.overlay.write(row_key(oldest.0), None);
        }
        self.store_failover(short)
    }

    pub(in crate::ledger) fn merge_failover(&mut self, row: Failover) {
        if !self.cluster.failovers.contains_key(&row.epoch) {
            self.store_failover(row);
        }
    }

    pub(in crate::ledger) fn export_failovers(&self, after: Option<&[u8]>, chunk: &mut ChunkBuilder) -> bool {
        let from = parse_key(after).map_or(Unbounded, |bytes| Excluded(Epoch(u64::from_be_bytes(bytes))));
        let mut rows = self.cluster.failovers.range((from, Unbounded));
        rows.all(|(epoch, row)| chunk.push(epoch.0.to_be_bytes().to_vec(), MergeRow::Failover(Box::new(row.clone()))))
    }
}
