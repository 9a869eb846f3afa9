//! `relais runs`: lists the runs of workflows, and shows the steps of one.

use super::history::History;
use super::mark_done::MarkDone;
use super::retry_runs::RetryRuns;
use super::run_filter::{Listed, RunFilter};
use super::{approve, artifacts, source};
use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use crate::shared::output::humanize::{elapsed, format_ms, or_dash, relative_time};
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use crate::work::job_actions;
use crate::work::jobs::job_ref::JobRef;
use crate::work::jobs::{self, delete, wait};
use crate::work::logs::Logs;
use crate::work::logs::steps::{in_order, summary};
use relais_client::types::{Job, WorkflowRun};
use relais_client::{Client, Request, Response};
use relais_protocol::time::UnixMs;
use relais_workflow::StepKind;

/// The list of runs only mentions waits of at least this length, since every run waits a little between its steps.
const NOTABLE_WAIT_MS: u64 = 1_000;

/// List, show and retry workflow runs
#[derive(clap::Args)]
#[command(after_help = "\
Without a subcommand, this lists the runs. Use `relais run NAME` to start one.

Examples:
  relais runs --workflow orders --state failed
  relais runs --since 2026-11-01 --until 2026-12-01 -p region=us
  relais runs show last")]
pub(crate) struct Runs {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    list: List,
    #[command(flatten)]
    options: ClientOptions,
}

#[derive(clap::Args)]
struct List {
    #[command(flatten)]
    filter: RunFilter,
    /// The maximum number of runs to list, newest first
    #[arg(long, value_name = "NUMBER", default_value_t = 50, value_parser = clap::value_parser!(u8).range(1..=200))]
    limit: u8,
}

#[derive(clap::Args)]
struct Ids {
    /// One or more runs, each given as an id, a short id or `last`
    #[arg(required = true, value_name = "ID")]
    ids: Vec<JobRef>,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List runs, newest first
    #[command(after_help = "Example:\n  relais runs list --workflow orders --state failed")]
    List(List),
    /// Show a run and its steps
    #[command(after_help = "Example:\n  relais runs show last -o json")]
    Show {
        /// The run: its id, its short id, or `last`
        id: JobRef,
    },
    /// Show the output of a run's steps
    Logs(Logs),
    /// Cancel runs; cleanup steps still run
    #[command(after_help = "Example:\n  relais runs cancel last --reason 'wrong day'")]
    Cancel {
        #[command(flatten)]
        runs: Ids,
        /// The reason, stored with the run
        #[arg(long)]
        reason: Option<String>,
    },
    Retry(RetryRuns),
    /// Delete finished runs, including their steps and summaries
    #[command(after_help = "Example:\n  relais runs delete last")]
    Delete(Ids),
    /// Approve a step so that its run continues
    #[command(after_help = "Example:\n  relais runs approve last check --comment 'the totals are right'")]
    Approve(approve::Answer),
    /// Reject a step so that it fails
    #[command(after_help = "Example:\n  relais runs reject last check --comment 'two files are missing'")]
    Reject(approve::Answer),
    Files(artifacts::Files),
    /// Wait for runs to finish
    Wait(wait::Wait),
    History(History),
    MarkDone(MarkDone),
    /// Print the workflow definition that a run uses, as YAML
    #[command(after_help = "Example:\n  relais runs source last")]
    Source {
        /// The run: its id, its short id, or `last`
        id: JobRef,
    },
}

impl Runs {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let printer = self.options.printer();
        let client = self.options.client()?;
        match self.command {
            None => self.list.run(printer, &client).await,
            Some(Command::Show { id }) => {
                let response = client.send(&Request::get(format!("/v1/runs/{}", id.resolve(&client).await?))).await?;
                match printer.format {
                    Format::Json | Format::Jsonl => printer.json(&response)?,
                    Format::Quiet => printer.line(&response.json::<WorkflowRun>()?.state)?,
                    Format::Table => show(printer, &response)?,
                }
                Ok(0)
            }
            // If these filters were ignored, `retry` would change more runs than were meant.
            Some(_) if self.list.filter != RunFilter::default() => Err(Failure::Usage(
                "put the filters after the verb, as in `relais runs retry --workflow NAME`".to_owned(),
            )),
            Some(Command::List(list)) => list.run(printer, &client).await,
            Some(Command::Logs(logs)) => logs.run().await,
            Some(Command::Cancel { runs, reason }) => job_actions::cancel(&self.options, &runs.ids, reason).await,
            Some(Command::Delete(runs)) => delete::by_ids(&self.options, &runs.ids).await,
            Some(Command::Approve(answer)) => answer.run("approve").await,
            Some(Command::Reject(answer)) => answer.run("reject").await,
            Some(Command::Files(files)) => files.run().await,
            Some(Command::Wait(wait)) => wait.run().await,
            Some(Command::History(history)) => history.run(printer, &client).await,
            Some(Command::Retry(retry)) => retry.run(printer, &client).await,
            Some(Command::MarkDone(mark)) => mark.run(printer, &client).await,
            Some(Command::Source { id }) => {
                source::print(printer, &client, format!("/v1/runs/{}/source", id.resolve(&client).await?)).await
            }
        }
    }
}

impl List {
    async fn run(self, printer: Printer, client: &Client) -> Result<u8, Failure> {
        if let Some(filter) = self.filter.of_schedule(client).await? {
            let limit = usize::from(self.limit);
            let response = jobs::list::newest(client, &filter, limit..=limit).await?;
            let print_table = |runs: &[Job]| jobs::list::table(printer, runs, response.date).print();
            return printer.list(&response, "jobs", |run: &Job| run.id.clone(), print_table).map(|()| 0);
        }
        list(printer, &self.filter.list(client, "/v1/runs", self.limit.into()).await?).map(|()| 0)
    }
}

/// Returns for how long the steps of a run have executed. A run without a summary only reports when it began and ended.
fn took(run: &WorkflowRun, now: Option<UnixMs>) -> String {
    if run.waited_ms.is_none() {
        return elapsed(Some(&run.created_at), run.finished_at.as_deref(), now);
    }
    or_dash(run.duration_ms.map(|ms| format_ms(ms, true)))
}

/// Names the first step that has not simply succeeded.
fn notable_step(run: &WorkflowRun) -> Option<String> {
    let steps = in_order(run);
    if let Some((name, step)) =
        steps.iter().find(|(_, step)| !["succeeded", "skipped", "pending"].contains(&step.state.as_str()))
    {
        return Some(format!("{name} ({})", step.state));
    }
    steps.iter().find(|(_, step)| step.marked_done.is_some()).map(|(name, _)| format!("{name} (marked as done)"))
}

fn list(printer: Printer, listed: &Listed) -> Result<(), Failure> {
    let runs: Vec<WorkflowRun> = listed.parsed()?;
    match printer.format {
        Format::Json | Format::Jsonl => listed.print_json(printer),
        Format::Quiet => runs.iter().try_for_each(|run| printer.line(&run.id)),
        Format::Table if runs.is_empty() => {
            printer.note(
                "no workflow runs found; use `--schedule NAME` for a schedule's runs, or `relais runs history` for \
                deleted runs",
            );
            Ok(())
        }
        Format::Table => {
            let mut table = Table::new(printer, &["ID", "WORKFLOW", "STATE", "TIME", "TOOK", "AT STEP"]);
            for run in &runs {
                let at = or_dash(notable_step(run));
                let time = run.local_time.clone();
                let took = match run.waited_ms.filter(|ms| *ms >= NOTABLE_WAIT_MS) {
                    Some(waited) => format!("{} + {} waiting", took(run, listed.now), format_ms(waited, true)),
                    None => took(run, listed.now),
                };
                let workflow = if run.trial { format!("{} (trial)", run.workflow) } else { run.workflow.clone() };
                table.row([&printer.id(&run.id), &workflow, &run.state, &time, &took, &at]);
            }
            table.print()
        }
    }
}

fn show(printer: Printer, response: &Response) -> Result<(), Failure> {
    let (run, mut table) = (response.json::<WorkflowRun>()?, Table::key_values(printer));
    table.field("id", &run.id);
    table.field("workflow", &format!("{}, version {}", run.workflow, run.version));
    table.field("trial", if run.trial { "yes, started from a file; the workflow isn't stored" } else { "" });
    table.field("environment", run.environment.as_deref().unwrap_or_default());
    table.field("continues", run.continues.as_deref().unwrap_or_default());
    table.field("state", &run.state);
    table.field("error", run.error.as_deref().unwrap_or_default());
    run.warnings.iter().for_each(|warning| table.field("warning", warning));
    table.field("time", &run.local_time);
    table.field("parameters", &Some(run.params.to_string()).filter(|text| text != "{}").unwrap_or_default());
    table.field("started", &relative_time(Some(&run.created_at), response.date));
    table.field("took", &took(&run, response.date));
    table.field("waited", &run.waited_ms.map(|ms| format_ms(ms, true)).unwrap_or_default());
    table.field("started by", &run.submitted_by);
    table.field("after", &run.after.join(", "));
    if run.steps.values().any(|step| step.kind == StepKind::Child.name()) {
        table.field("children", &format!("`relais runs --parent {}` lists them", run.id));
    }
    table.field("retried", &if run.round > 0 { format!("{} times", run.round) } else { String::new() });
    table.print()?;
    printer.line("")?;
    let mut table = Table::new(printer, &["STEP", "JOB", "STATE"]);
    for (name, step) in in_order(&run) {
        let job = step
            .child
            .as_deref()
            .or(step.job.as_deref())
            .or(step.group.as_deref())
            .filter(|_| step.state != "skipped")
            .unwrap_or("-");
        table.wrapped_row([name, job, &summary(&run.id, name, step, response.date)]);
    }
    table.print()
}
