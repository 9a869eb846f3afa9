//! `relais workflows`: lists, shows, pauses and deletes workflows. The modules have the commands for their runs.

pub(crate) mod approve;
pub(crate) mod backfill;
pub(crate) mod run;
pub(crate) mod runs;

pub(crate) mod artifacts;
mod history;
mod mark_done;
mod retry_runs;
mod run_filter;
mod source;
mod trial;

use crate::automation::last_deploy;
use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use crate::shared::output::humanize::{joined_or, or_dash, relative_time, time_in, times_in};
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use relais_client::types::Workflow;
use relais_client::url::Query;
use relais_client::{Request, Response};
use relais_protocol::schedules::schedule::{DefinitionKind, ScheduleName};
use serde_json::Value;

/// List, show, pause and delete workflows
#[derive(clap::Args)]
#[command(after_help = "\
Use `relais apply` to create or update workflows, and `relais run` to start one.

Examples:
  relais workflows
  relais workflows show orders")]
pub(crate) struct Workflows {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    options: ClientOptions,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List the workflows with their status and next run time
    #[command(after_help = "Example:\n  relais workflows list -o json")]
    List,
    /// Show a workflow with its parameters and recent runs
    #[command(after_help = "Example:\n  relais workflows show orders")]
    Show(Name),
    Run(Box<run::Run>),
    Backfill(backfill::Backfill),
    /// Print a workflow's definition as YAML
    #[command(after_help = "Example:\n  relais workflows source orders 3fa2c1d09b7e")]
    Source {
        /// The name of the workflow
        #[arg(value_parser = workflow_name)]
        name: String,
        /// The version to print. Older versions are available as long as a stored run uses them [default: the latest]
        #[arg(value_name = "VERSION")]
        wanted: Option<String>,
    },
    /// Delete a workflow, but keep its runs
    #[command(after_help = "Example:\n  relais workflows delete orders")]
    Delete(Name),
    /// Pause a workflow's schedule, webhook and file triggers
    #[command(after_help = "Example:\n  relais workflows pause orders")]
    Pause(Name),
    /// Resume a paused workflow, without catching up on runs missed during the pause
    #[command(after_help = "Example:\n  relais workflows resume orders")]
    Resume(Name),
}

#[derive(clap::Args)]
struct Name {
    /// The name of the workflow
    #[arg(value_parser = workflow_name)]
    name: String,
}

fn workflow_name(text: &str) -> Result<String, String> {
    ScheduleName::parse_as(DefinitionKind::Workflow, text).map(|name| name.to_string())
}

impl Workflows {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let (printer, client) = (self.options.printer(), self.options.client()?);
        let path = |name: &str| format!("/v1/workflows/{name}");
        let (request, name, done) = match self.command.unwrap_or(Command::List) {
            Command::List => return list(printer, &client.send(&Request::get("/v1/workflows")).await?).map(|()| 0),
            Command::Run(run) => return run.run().await,
            Command::Backfill(backfill) => return backfill.run().await,
            Command::Source { name, wanted } => {
                let mut query = Query::default();
                if let Some(version) = &wanted {
                    query.append_pair("version", version);
                }
                return source::print(printer, &client, query.path(&format!("/v1/workflows/{name}/source"))).await;
            }
            Command::Show(Name { name }) => (Request::get(path(&name)), name, None),
            Command::Delete(Name { name }) => {
                (Request::delete(path(&name)), name, Some("was deleted; its runs were kept"))
            }
            Command::Pause(Name { name }) => (Request::post(path(&name) + ":pause", "{}"), name, Some("is paused")),
            Command::Resume(Name { name }) => (Request::post(path(&name) + ":resume", "{}"), name, Some("was resumed")),
        };
        let response = client.send(&request).await?;
        match (printer.format, done) {
            (Format::Json | Format::Jsonl, _) => printer.json(&response),
            (Format::Quiet, _) => printer.line(&name),
            (Format::Table, Some(done)) => printer.line(&format!("{name} {done}")),
            (Format::Table, None) => {
                show(printer, &response, &crate::alerting::alerts::lines_about(&client, "workflow", &name).await?)
            }
        }
        .map(|()| 0)
    }
}

fn list(printer: Printer, response: &Response) -> Result<(), Failure> {
    let workflows: Vec<Workflow> = response.rows("workflows")?;
    match printer.format {
        Format::Json => printer.json(response),
        Format::Jsonl => printer.json_rows(response, "workflows"),
        Format::Quiet => workflows.iter().try_for_each(|workflow| printer.line(&workflow.name)),
        Format::Table if workflows.is_empty() => {
            printer.note("no workflows; create one with `relais apply FILE`");
            Ok(())
        }
        Format::Table => {
            let mut table =
                Table::new(printer, &["NAME", "STATUS", "NEXT", "LAST SUCCESS", "FAILURES", "PROJECT", "VERSION"]);
            for Workflow { name, status, next, last_success_at, consecutive_failures, project, version, .. } in
                workflows
            {
                let [next, last] = [next.first(), last_success_at.as_ref()]
                    .map(|time| relative_time(time.map(String::as_str), response.date));
                table.row([name, status, next, last, consecutive_failures.to_string(), or_dash(project), version]);
            }
            table.print()
        }
    }
}

fn show(printer: Printer, response: &Response, alerts: &[String]) -> Result<(), Failure> {
    let (workflow, mut table) = (response.json::<Workflow>()?, Table::key_values(printer));
    table.field("name", &workflow.name);
    table.field("description", workflow.description.as_deref().unwrap_or_default());
    table.field("status", &workflow.status);
    for alert in alerts {
        table.field("alert", alert);
    }
    table.field("lacks", &workflow.lacks.join(", "));
    table.field("version", &workflow.version);
    table.field("project", workflow.project.as_deref().unwrap_or_default());
    table.field("deployed", &workflow.project_deploy.as_ref().map(last_deploy::in_words).unwrap_or_default());
    table.field("times", &workflow.times);
    let zone = workflow.on["schedule"]["time_zone"].as_str().unwrap_or("UTC");
    table.field("next", &times_in(zone, &workflow.next));
    if let Some(overlap) = workflow.overlap.as_deref().or(workflow.on["schedule"]["overlap"].as_str()) {
        table.field("overlap", overlap);
    }
    if !workflow.on["webhook"].is_null() {
        table.field("webhook", &format!("POST /v1/hooks/{}", workflow.name));
    }
    if let Some(connection) = workflow.on["files"]["connection"].as_str() {
        table.field("watches", &format!("{connection}:{}", workflow.on["files"]["path"].as_str().unwrap_or_default()));
    }
    if let Some(scan) = &workflow.failed_scan {
        table.field("last scan", &format!("job {} failed: {}", scan.job, scan.error));
    }
    for missing in &workflow.awaited {
        table.field(
            "still needs",
            &format!("{} for {}: {}", missing.workflow, time_in(zone, &missing.time), missing.reason),
        );
    }
    for other in &workflow.passed_over {
        let advice =
            format!("to trigger on runs with any parameters, use {{workflow: {}, params: any}}", other.workflow);
        table.field("ignored run", &format!("run {} has different parameters; {advice}", other.run));
    }
    table.field("calls", &workflow.calls.join(", "));
    table.field("called by", &workflow.callers.join(", "));
    table.field("waits for", &workflow.waits_for.join(", "));
    table.field("followed by", &workflow.followers.join(", "));
    table.field("alerts go to", &joined_or(&workflow.channels, "nobody"));
    for (name, param) in workflow.params.iter().flatten() {
        let mut text = format!("{name}: {}", param.r#type.as_deref().unwrap_or("string"));
        text.extend((!param.choices.is_empty()).then(|| format!(", one of {}", Value::from(param.choices.clone()))));
        text +=
            &if param.default.is_null() { ", required".to_owned() } else { format!(", defaults to {}", param.default) };
        table.field("parameter", &text);
    }
    table.field(
        "steps",
        &workflow.steps.as_object().into_iter().flatten().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", "),
    );
    for run in workflow.runs.iter().chain(&workflow.backfill_runs).take(5) {
        table.field(
            "run",
            &format!("{} {} {}", time_in(zone, &run.time), run.state, run.job.as_deref().unwrap_or_default()),
        );
    }
    table.print()
}
