//! The results of a benchmark, and a comparison of the acknowledged jobs with the stored ones.

use crate::operations::bench::clients::LoadClients;
use crate::operations::bench::{QUEUE, running_cluster};
use crate::shared::failure::Failure;
use crate::shared::output::humanize::plural;
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use crate::work::jobs::list::all_matching;
use relais_client::{Client, types};
use serde::Serialize;
use std::collections::BTreeSet;
use std::time::Duration;

/// The measured times.
pub(super) struct Measurements {
    /// The number of jobs that were submitted in batches.
    pub(super) batched_jobs: u32,
    /// The time until all batches were acknowledged.
    pub(super) batches_submitted: Duration,
    /// The time until all jobs of the batches had ended.
    pub(super) batches_finished: Duration,
    /// The latency of each request with a single job.
    pub(super) submit_latencies: Vec<Duration>,
    /// The total time of these requests.
    pub(super) singles_submitted: Duration,
    /// The time from submit to success of each job that was submitted one at a time.
    pub(super) job_latencies: Vec<Duration>,
}

#[derive(Serialize)]
struct Latency {
    p50_ms: f64,
    p99_ms: f64,
    max_ms: f64,
}

#[derive(Serialize)]
pub(super) struct Report {
    mode: String,
    nodes: u64,
    epoch_before: u64,
    epoch_after: u64,
    batched_submits_per_second: f64,
    done_per_second: f64,
    single_submits_per_second: f64,
    single_submit: Latency,
    submit_to_done: Latency,
    acknowledged: u64,
    lost: u64,
    duplicates: u64,
    not_succeeded: u64,
    cancelled: u64,
    label: String,
    good: bool,
}

impl Latency {
    fn from_samples(mut samples: Vec<Duration>) -> Self {
        samples.sort_unstable();
        let percentile = |share: f64| {
            let rank = (share * samples.len() as f64).ceil().max(1.0) as usize;
            samples.get(rank - 1).map_or(0.0, |latency| (latency.as_secs_f64() * 1e6).round() / 1e3)
        };
        Self { p50_ms: percentile(0.5), p99_ms: percentile(0.99), max_ms: percentile(1.0) }
    }

    fn text(&self) -> String {
        format!("p50 {} ms, p99 {} ms, max {} ms", self.p50_ms, self.p99_ms, self.max_ms)
    }
}

impl Report {
    /// Compares the acknowledged jobs with the stored ones.
    pub(super) async fn new(
        client: &Client,
        clients: &LoadClients,
        measured: Measurements,
        before: types::Cluster,
    ) -> Result<Self, Failure> {
        let after = running_cluster(client).await?;
        let acknowledged = clients.acknowledged();
        let distinct: BTreeSet<&str> = acknowledged.iter().map(String::as_str).collect();
        let rows = all_matching(client, &format!("queue={QUEUE}&label=bench:{}", clients.label()), |job| job).await?;
        let stored: BTreeSet<&str> = rows.iter().map(|row| row.id.as_str()).collect();
        let lost = distinct.difference(&stored).count() as u64;
        let repeated = acknowledged.len() - distinct.len();
        let duplicates = (repeated + stored.difference(&distinct).count() + rows.len() - stored.len()) as u64;
        let not_succeeded = rows.iter().filter(|row| row.state != "succeeded").count() as u64;
        let rate = |jobs: usize, duration: Duration| (jobs as f64 / duration.as_secs_f64().max(1e-9)).round();
        Ok(Self {
            nodes: after.nodes.online,
            mode: after.mode,
            epoch_before: before.epoch,
            epoch_after: after.epoch,
            batched_submits_per_second: rate(measured.batched_jobs as usize, measured.batches_submitted),
            done_per_second: rate(measured.batched_jobs as usize, measured.batches_finished),
            single_submits_per_second: rate(measured.submit_latencies.len(), measured.singles_submitted),
            single_submit: Latency::from_samples(measured.submit_latencies),
            submit_to_done: Latency::from_samples(measured.job_latencies),
            acknowledged: acknowledged.len() as u64,
            lost,
            duplicates,
            not_succeeded,
            cancelled: 0,
            label: clients.label().to_owned(),
            good: lost + duplicates + not_succeeded == 0,
        })
    }

    /// Sets the number of jobs that had not ended and were cancelled.
    pub(super) fn set_cancelled(&mut self, count: u64) {
        self.cancelled = count;
    }

    /// Returns true if all acknowledged jobs are stored exactly once and have succeeded.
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
        let mut table = Table::key_values(printer);
        let failovers = match self.epoch_after - self.epoch_before.min(self.epoch_after) {
            0 => "no failovers".to_owned(),
            count => plural(count, "failover"),
        };
        table.field("cluster", &format!("{}, {} nodes online, {failovers}", self.mode, self.nodes));
        table.field("batched submissions", &format!("{}/s", self.batched_submits_per_second));
        table.field("completed jobs", &format!("{}/s", self.done_per_second));
        table.field("single submissions", &format!("{}/s", self.single_submits_per_second));
        table.field("submission latency", &self.single_submit.text());
        table.field("end-to-end latency", &self.submit_to_done.text());
        table.field("acknowledged", &self.acknowledged.to_string());
        table.field("lost", &self.lost.to_string());
        table.field("duplicates", &self.duplicates.to_string());
        table.field("unsuccessful", &self.not_succeeded.to_string());
        table.field("jobs", &format!("queue {QUEUE}, label bench={}; deleted after a minute", self.label));
        table.field("result", self.verdict());
        table.print()
    }

    fn verdict(&self) -> &'static str {
        if self.good { "good" } else { "not good" }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_use_the_nearest_rank() {
        let latency = Latency::from_samples((1..=200).rev().map(Duration::from_millis).collect());
        assert_eq!((latency.p50_ms, latency.p99_ms, latency.max_ms), (100.0, 198.0, 200.0));
        assert_eq!(Latency::from_samples(Vec::new()).max_ms, 0.0);
    }
}
