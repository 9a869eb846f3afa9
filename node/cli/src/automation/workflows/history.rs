//! `relais runs history`: the runs of the last 400 days, and how long their steps have taken.

use super::run_filter::RunFilter;
use crate::shared::failure::Failure;
use crate::shared::output::humanize::{format_ms, or_dash};
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use relais_client::Client;
use relais_client::types::{RunSummary, StepSummary};
use std::collections::BTreeMap;

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
const TREND_CHARS: usize = 20;

/// List past runs and their durations, including runs for which only a summary remains
#[derive(clap::Args)]
#[command(after_help = "\
Durations exclude time spent waiting. Trial runs are not listed.

Examples:
  relais runs history --workflow orders --since 30d
  relais runs history --workflow orders --step load
  relais runs history --workflow orders --steps --limit 365")]
pub(super) struct History {
    #[command(flatten)]
    filter: RunFilter,
    /// Show only this step for each run
    #[arg(long, value_name = "STEP")]
    step: Option<String>,
    /// Show one line per step, with its typical duration and trend
    #[arg(long, conflicts_with = "step")]
    steps: bool,
    /// The maximum number of runs to include, starting from the latest scheduled time
    #[arg(long, value_name = "NUMBER", default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..))]
    limit: u16,
}

impl History {
    pub(super) async fn run(self, printer: Printer, client: &Client) -> Result<u8, Failure> {
        let listed = self.filter.list(client, "/v1/runs:history", self.limit.into()).await?;
        let runs: Vec<RunSummary> = listed.parsed()?;
        match (printer.format, &self.step) {
            (Format::Json | Format::Jsonl, _) => listed.print_json(printer)?,
            (Format::Quiet, _) => runs.iter().try_for_each(|run| printer.line(&run.id))?,
            (Format::Table, _) if runs.is_empty() => printer.note("no runs match"),
            (Format::Table, Some(step)) => print_step(printer, &runs, step)?,
            (Format::Table, None) if self.steps => print_trends(printer, &runs)?,
            (Format::Table, None) => print_runs(printer, &runs)?,
        }

        if listed.next_cursor.is_some() {
            printer.note(&format!("showing the latest {} runs; raise --limit to include more", runs.len()));
        }
        Ok(0)
    }
}

fn duration(ms: Option<u64>) -> String {
    or_dash(ms.map(|ms| format_ms(ms, true)))
}

fn remarks(run: &RunSummary) -> String {
    let mut remarks = Vec::new();
    for (name, step) in &run.steps {
        if step.marked_done {
            remarks.push(format!("{name} marked as done"));
        } else if step.state == "failed" {
            remarks.push(format!("{name} failed"));
        } else if step.attempts > 1 {
            remarks.push(format!("{name} retried"));
        }
    }
    if !run.stored {
        remarks.push("summary only".to_owned());
    }
    remarks.join(", ")
}

fn print_runs(printer: Printer, runs: &[RunSummary]) -> Result<(), Failure> {
    let mut table = Table::new(printer, &["ID", "WORKFLOW", "TIME", "STATE", "TOOK", "REMARKS"]);
    for run in runs {
        table.row([
            &printer.id(&run.id),
            &run.workflow,
            &run.local_time,
            &run.state,
            &duration(run.duration_ms),
            &remarks(run),
        ]);
    }
    table.print()
}

fn print_step(printer: Printer, runs: &[RunSummary], name: &str) -> Result<(), Failure> {
    if !runs.iter().any(|run| run.steps.contains_key(name)) {
        return Err(Failure::Usage(format!(
            "none of these runs reached a step named `{name}`; use --steps to list their steps"
        )));
    }

    let mut table = Table::new(printer, &["RUN", "TIME", "STATE", "ATTEMPTS", "WAITED", "TOOK"]);
    for run in runs {
        let Some(step) = run.steps.get(name) else { continue };
        let state = if step.marked_done { "marked as done".to_owned() } else { step.state.clone() };
        table.row([
            printer.id(&run.id),
            run.local_time.clone(),
            state,
            step.attempts.to_string(),
            format_ms(step.waited_ms, true),
            duration(step.duration_ms),
        ]);
    }
    table.print()
}

fn print_trends(printer: Printer, runs: &[RunSummary]) -> Result<(), Failure> {
    let mut by_step: BTreeMap<(&String, &String), Vec<&StepSummary>> = BTreeMap::new();
    for run in runs.iter().rev() {
        for (name, step) in &run.steps {
            by_step.entry((&run.workflow, name)).or_default().push(step);
        }
    }

    let mut table =
        Table::new(printer, &["WORKFLOW", "STEP", "FAILED", "RETRIED", "MEDIAN", "LONGEST", "LAST", "TREND"]);
    for ((workflow, name), steps) in by_step {
        // A step that fails early has not become faster.
        let successes = steps.iter().filter(|step| step.state == "succeeded" && !step.marked_done);
        let durations: Vec<u64> = successes.filter_map(|step| step.duration_ms).collect();
        table.row([
            workflow.clone(),
            name.clone(),
            steps.iter().filter(|step| step.state == "failed" || step.marked_done).count().to_string(),
            steps.iter().filter(|step| step.attempts > 1).count().to_string(),
            duration(median(&durations)),
            duration(durations.iter().max().copied()),
            duration(durations.last().copied()),
            trend(&durations),
        ]);
    }
    table.print()
}

fn median(values: &[u64]) -> Option<u64> {
    let mut sorted = values.to_vec();
    sorted.sort_unstable();
    sorted.get(sorted.len() / 2).copied()
}

/// Draws durations as bars, oldest first. In a long history, a bar is the median of several runs.
fn trend(durations: &[u64]) -> String {
    let runs_per_bar = durations.len().div_ceil(TREND_CHARS).max(1);
    let medians: Vec<u64> = durations.chunks(runs_per_bar).filter_map(median).collect();
    let highest = medians.iter().copied().max().unwrap_or(0).max(1);
    medians.iter().map(|value| BARS[(value * (BARS.len() as u64 - 1) / highest) as usize]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trend_has_a_limited_width_and_begins_at_zero() {
        assert_eq!(trend(&[]), "");
        assert_eq!(trend(&[0, 300, 700]), "▁▄█");
        assert_eq!(trend(&[5; 400]), "█".repeat(TREND_CHARS));
    }
}
