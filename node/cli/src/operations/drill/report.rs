//! Compares what the clients of a drill observed with the jobs that the cluster has.

use crate::operations::drill::clients::Observations;
use crate::operations::drill::faults::InjectedFault;
use crate::shared::failure::{Failure, one_line};
use crate::shared::output::humanize::format_ms;
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use crate::work::jobs::list::all_matching;
use relais_client::Client;
use serde::Serialize;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time until the last acknowledged jobs must be visible at the node that is asked.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(20);
/// The number of permanent errors in the report.
const MAX_REFUSALS: usize = 3;

/// A fault in the report.
#[derive(Serialize)]
struct FaultRow {
    node: String,
    #[serde(rename = "from")]
    dispatcher_before: String,
    #[serde(rename = "to")]
    dispatcher_after: String,
    /// The number of new epochs.
    epochs: u64,
    /// The longest time without an acknowledgement around the fault.
    gap_ms: u64,
    /// The time from the fault until the cluster was healthy again.
    #[serde(rename = "whole_ms")]
    recovery_ms: u64,
}

/// The result of a drill.
#[derive(Serialize)]
pub(super) struct Report {
    #[serde(rename = "blows")]
    faults: Vec<FaultRow>,
    worst_gap_ms: u64,
    max_gap_ms: u64,
    submitted: u64,
    acknowledged: u64,
    #[serde(rename = "failed_tries")]
    failed_attempts: u64,
    refused: Vec<String>,
    lost: u64,
    duplicates: u64,
    good: bool,
    label: String,
}

impl Report {
    /// Compares the acknowledged jobs with those of the cluster.
    pub(super) async fn new(
        client: &Client,
        faults: Vec<InjectedFault>,
        observations: Observations,
        max_gap: Duration,
    ) -> Result<Self, Failure> {
        let acknowledged: BTreeSet<&str> = observations.acknowledged.values().map(|(id, _)| id.as_str()).collect();
        let stored = stored_jobs(client, &observations.label, &acknowledged).await?;
        let lost = acknowledged.iter().filter(|id| !stored.contains(**id)).count() as u64;
        // A job that was submitted but not acknowledged may be stored once.
        let duplicates = (stored.len() as u64).saturating_sub(observations.submitted) + observations.conflicting_ids;
        let mut times: Vec<Instant> = observations.acknowledged.values().map(|(_, at)| *at).collect();
        times.sort_unstable();
        let faults: Vec<FaultRow> = faults.into_iter().map(|fault| fault_row(fault, &times)).collect();
        let worst_gap_ms = faults.iter().map(|fault| fault.gap_ms).max().unwrap_or(0);
        let max_gap_ms = millis(max_gap);
        let good = lost == 0
            && duplicates == 0
            && observations.refused.is_empty()
            && !times.is_empty()
            && worst_gap_ms <= max_gap_ms;
        Ok(Self {
            faults,
            worst_gap_ms,
            max_gap_ms,
            submitted: observations.submitted,
            acknowledged: acknowledged.len() as u64,
            failed_attempts: observations.failed_attempts,
            refused: observations.refused.into_iter().take(MAX_REFUSALS).collect(),
            lost,
            duplicates,
            good,
            label: observations.label,
        })
    }

    /// Returns true if no job was lost or duplicated, and no gap was too long.
    pub(super) fn is_good(&self) -> bool {
        self.good
    }

    pub(super) fn print(&self, printer: Printer) -> Result<(), Failure> {
        match printer.format {
            Format::Json | Format::Jsonl => {
                let text = serde_json::to_string(self).map_err(|error| Failure::Local(error.to_string()))?;
                return printer.json_text(&text);
            }
            Format::Quiet => return printer.line(self.verdict()),
            Format::Table => {}
        }
        let columns = ["NODE", "OLD DISPATCHER", "NEW DISPATCHER", "EPOCHS", "SUBMIT GAP", "RECOVERED AFTER"];
        let mut table = Table::new(printer, &columns);
        for fault in &self.faults {
            let (gap, recovery) = (format_ms(fault.gap_ms, true), format_ms(fault.recovery_ms, true));
            let epochs = format!("+{}", fault.epochs);
            table.row([&fault.node, &fault.dispatcher_before, &fault.dispatcher_after, &epochs, &gap, &recovery]);
        }
        table.print()?;
        let mut totals = Table::key_values(printer);
        totals.field(
            "longest gap",
            &format!("{} (allowed: {})", format_ms(self.worst_gap_ms, true), format_ms(self.max_gap_ms, true)),
        );
        totals.field("submitted", &self.submitted.to_string());
        totals.field("acknowledged", &self.acknowledged.to_string());
        totals.field("retried submissions", &self.failed_attempts.to_string());
        totals.field("refused", &one_line(&self.refused.join("; ")));
        totals.field("lost", &self.lost.to_string());
        totals.field("duplicates", &self.duplicates.to_string());
        if !self.good {
            totals.field("jobs", &format!("relais jobs --label drill={}", self.label));
        }
        totals.field("result", self.verdict());
        totals.print()
    }

    fn verdict(&self) -> &'static str {
        if self.good { "good" } else { "not good" }
    }
}

/// Returns the ids of all jobs with the label, as soon as all acknowledged ones are among them or the time is over.
async fn stored_jobs(client: &Client, label: &str, acknowledged: &BTreeSet<&str>) -> Result<BTreeSet<String>, Failure> {
    let filter = format!("label=drill:{label}");
    let deadline = Instant::now() + VISIBILITY_TIMEOUT;
    loop {
        let stored: BTreeSet<String> = all_matching(client, &filter, |job| job.id).await?.into_iter().collect();
        if acknowledged.iter().all(|id| stored.contains(*id)) || Instant::now() >= deadline {
            return Ok(stored);
        }
        sleep(Duration::from_millis(200)).await;
    }
}

fn fault_row(fault: InjectedFault, acknowledgements: &[Instant]) -> FaultRow {
    FaultRow {
        gap_ms: millis(longest_gap(acknowledgements, fault.injected_at, fault.recovered_at)),
        recovery_ms: millis(fault.recovered_at.saturating_duration_since(fault.injected_at)),
        epochs: fault.epoch_after.saturating_sub(fault.epoch_before),
        node: fault.node,
        dispatcher_before: fault.dispatcher_before,
        dispatcher_after: fault.dispatcher_after,
    }
}

/// Returns the longest time between two acknowledgements that overlaps `from..=to`. If there is none after `from`, the
/// gap ends at `to`.
fn longest_gap(times: &[Instant], from: Instant, to: Instant) -> Duration {
    let first = times.partition_point(|at| *at < from).saturating_sub(1);
    let last = times.partition_point(|at| *at <= to);
    let relevant = &times[first.min(times.len())..(last + 1).min(times.len())];
    let closed = relevant.windows(2).map(|pair| pair[1].saturating_duration_since(pair[0])).max();
    let open = match relevant.last() {
        Some(at) => to.saturating_duration_since(*at),
        None => to.saturating_duration_since(from),
    };
    closed.unwrap_or_default().max(open)
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_include_the_acknowledgements_before_and_after_the_fault() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let times = [at(0), at(90), at(400), at(410), at(2_000)];
        assert_eq!(longest_gap(&times, at(100), at(405)), Duration::from_millis(310));
        assert_eq!(
            longest_gap(&times, at(395), at(412)),
            Duration::from_millis(1_590),
            "the gap continues after the recovery"
        );
        assert_eq!(longest_gap(&times, at(2_100), at(5_000)), Duration::from_millis(3_000), "the gap has no end");
        assert_eq!(longest_gap(&[], at(0), at(70)), Duration::from_millis(70));
    }
}
