//! `relais schedules`: submits jobs at the times of cron expressions.

mod preview;

use crate::args::ClientOptions;
use crate::failure::{Failure, one_line};
use crate::output::humanize::relative_time;
use crate::output::table::Table;
use crate::output::{Format, Printer};
use crate::submit::work::Work;
use relais_client::types::{FieldError, Firing, FiringCounts, Schedule};
use relais_client::{Client, Request, Response, types};
use serde_json::{Value, json};

/// Run jobs at the times of a cron expression
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  relais schedules set nightly --cron '0 30 2 * * *' --time-zone Europe/Paris -- python3 report.py
  relais schedules set tick --cron '*/10 * * * * *' --overlap forbid -f job.json
  relais schedules
  relais schedules preview '0 22 * * 1-5'
  relais schedules trigger nightly")]
pub(crate) struct Schedules {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    options: ClientOptions,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List the schedules with their next times
    #[command(after_help = "Example:\n  relais schedules ls -o json")]
    Ls,
    /// Show a schedule and its latest runs
    #[command(after_help = "Example:\n  relais schedules show nightly")]
    Show {
        /// The name of the schedule
        #[arg(value_name = "NAME", value_parser = schedule_name)]
        name: String,
    },
    /// Show what a cron expression means: its times in words, and the next ten
    #[command(after_help = "Example:\n  relais schedules preview '0 22 * * 1-5' --time-zone Europe/Berlin")]
    Preview(preview::Preview),
    /// Create or replace a schedule
    #[command(after_help = "\
A cron expression is `minute hour day month weekday`, with an optional field for seconds in front.

Examples:
  relais schedules set nightly --cron '0 30 2 * * *' --time-zone Europe/Paris -- python3 report.py
  relais schedules set tick --cron '*/10 * * * * *' --missed once -f job.json")]
    Set(Box<Set>),
    /// Delete schedules, but keep their jobs
    #[command(after_help = "Example:\n  relais schedules rm nightly")]
    Rm(Names),
    /// Pause schedules
    #[command(after_help = "Example:\n  relais schedules pause nightly")]
    Pause(Names),
    /// Resume paused schedules; times during the pause are not made up for
    #[command(after_help = "Example:\n  relais schedules resume nightly")]
    Resume(Names),
    /// Submit the job of a schedule now, in addition to its regular times
    #[command(after_help = "Example:\n  relais schedules trigger nightly")]
    Trigger {
        /// The name of the schedule
        #[arg(value_name = "NAME", value_parser = schedule_name)]
        name: String,
    },
}

#[derive(clap::Args)]
struct Names {
    /// The names of the schedules
    #[arg(required = true, value_name = "NAME", value_parser = schedule_name)]
    names: Vec<String>,
}

#[derive(clap::Args)]
struct Set {
    /// The name of the schedule: a-z 0-9 . _ -
    #[arg(value_name = "NAME", value_parser = schedule_name)]
    schedule: String,
    /// The cron expression
    #[arg(long, value_name = "EXPRESSION")]
    cron: String,
    /// The time zone of the cron expression, like Europe/Paris [default: UTC]
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// What to do about times at which no node could submit the job: skip them, run the job once for all of them, or
    /// run it for each of them [default: skip]
    #[arg(long, value_parser = ["skip", "once", "all"])]
    missed: Option<String>,
    /// What to do if the previous job has not ended: allow both, forbid the new one, or replace the old one
    /// [default: allow]
    #[arg(long, value_parser = ["allow", "forbid", "replace"])]
    overlap: Option<String>,
    #[command(flatten)]
    work: Work,
}

impl Schedules {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let printer = self.options.printer();
        let client = self.options.client()?;
        match self.command.unwrap_or(Command::Ls) {
            Command::Ls => list(printer, &client).await?,
            Command::Show { name } => show(printer, &client, &name).await?,
            Command::Preview(preview) => preview.run(printer, &client).await?,
            Command::Set(set) => set.run(printer, &client).await?,
            Command::Rm(Names { names }) => {
                for name in names {
                    let response = client.send(&Request::delete(format!("/v1/schedules/{name}"))).await?;
                    match printer.format {
                        Format::Json | Format::Jsonl => printer.json(&response)?,
                        Format::Quiet => printer.line(&name)?,
                        Format::Table => printer.line(&format!("{name} is deleted; its jobs are kept"))?,
                    }
                }
            }
            Command::Pause(Names { names }) => for_each(printer, &client, &names, "pause", "is paused").await?,
            Command::Resume(Names { names }) => for_each(printer, &client, &names, "resume", "is resumed").await?,
            Command::Trigger { name } => trigger(printer, &client, &name).await?,
        }
        Ok(0)
    }
}

impl Set {
    async fn run(&self, printer: Printer, client: &Client) -> Result<(), Failure> {
        let mut body = json!({ "cron": self.cron, "job": self.work.read_one()? });
        let optional = [("time_zone", &self.time_zone), ("missed", &self.missed), ("overlap", &self.overlap)];
        for (field, value) in optional {
            if let Some(value) = value {
                body[field] = Value::from(value.as_str());
            }
        }
        let response = client.send(&Request::put(format!("/v1/schedules/{}", self.schedule), body.to_string())).await?;
        print_set(printer, &self.schedule, &response)
    }
}

/// Prints a schedule that was just set.
pub(crate) fn print_set(printer: Printer, name: &str, response: &Response) -> Result<(), Failure> {
    if matches!(printer.format, Format::Json | Format::Jsonl) {
        return printer.json(response);
    }
    let schedule: Schedule = response.json()?;
    match schedule.next.first() {
        _ if printer.format == Format::Quiet => printer.line(name)?,
        _ if schedule.paused => {
            printer.line(&format!("{name} is paused; resume it with `relais schedules resume {name}`"))?;
        }
        Some(next) => {
            printer.line(&format!("{name} runs next at {next}"))?;
            printer.note(&format!("it runs {}", schedule.description));
        }
        // The node that responded does not know the schedule yet.
        None if schedule.cron.is_empty() => printer.line(&format!("{name} is set"))?,
        None => printer.line(&format!("{name} never runs: its cron expression has no future time"))?,
    }
    print_warnings(printer, &schedule.warnings)
}

/// Prints warnings to standard error.
fn print_warnings(printer: Printer, warnings: &[FieldError]) -> Result<(), Failure> {
    warnings.iter().try_for_each(|warning| {
        let text = format!("relais: warning: {}\n", one_line(&warning.detail));
        printer.error_bytes(text.as_bytes())
    })
}

async fn list(printer: Printer, client: &Client) -> Result<(), Failure> {
    let response = client.send(&Request::get("/v1/schedules")).await?;
    match printer.format {
        Format::Json => printer.json(&response),
        Format::Jsonl => printer.json_rows(&response, "schedules"),
        Format::Quiet => {
            response.rows::<Schedule>("schedules")?.iter().try_for_each(|schedule| printer.line(&schedule.name))
        }
        Format::Table => print_schedules(printer, &response),
    }
}

async fn show(printer: Printer, client: &Client, name: &str) -> Result<(), Failure> {
    let response = client.send(&Request::get(format!("/v1/schedules/{name}"))).await?;
    match printer.format {
        Format::Json | Format::Jsonl => return printer.json(&response),
        Format::Quiet => return printer.line(name),
        Format::Table => {}
    }
    let runs = client.send(&Request::get(format!("/v1/schedules/{name}/firings"))).await?;
    print_schedule(printer, &response.json()?, &runs.rows("firings")?)
}

/// Posts `/v1/schedules/NAME:action` for each schedule and prints the results.
async fn for_each(
    printer: Printer,
    client: &Client,
    names: &[String],
    action: &str,
    result: &str,
) -> Result<(), Failure> {
    for name in names {
        let response = client.send(&Request::post(format!("/v1/schedules/{name}:{action}"), "{}")).await?;
        match printer.format {
            Format::Json | Format::Jsonl => printer.json(&response)?,
            Format::Quiet => printer.line(name)?,
            Format::Table => printer.line(&format!("{name} {result}"))?,
        }
    }
    Ok(())
}

async fn trigger(printer: Printer, client: &Client, name: &str) -> Result<(), Failure> {
    let response = client.send(&Request::post(format!("/v1/schedules/{name}:trigger"), "{}")).await?;
    let job: types::Job = response.json()?;
    match printer.format {
        Format::Json | Format::Jsonl => printer.json(&response),
        Format::Table if printer.terminal => {
            printer.line(&format!("{} submitted", job.id))?;
            printer.note(&format!("relais logs -f {}", job.id));
            Ok(())
        }
        Format::Quiet | Format::Table => printer.line(&job.id),
    }
}

pub(crate) fn schedule_name(text: &str) -> Result<String, String> {
    relais_protocol::schedule::ScheduleName::parse(text).map(|name| name.to_string())
}

/// Returns the id of the job, or the reason why there is none.
fn job_or_reason(run: &Firing) -> String {
    match (run.outcome.as_str(), &run.job, &run.running, run.missed) {
        ("fired", Some(job), _, _) => job.clone(),
        ("skipped", _, Some(running), _) => format!("skipped: job {running} had not ended"),
        ("missed", _, _, Some(count)) => format!("{count} missed: no node could submit the job"),
        (other, ..) => other.to_owned(),
    }
}

fn print_schedules(printer: Printer, response: &Response) -> Result<(), Failure> {
    let schedules = response.rows::<Schedule>("schedules")?;
    if schedules.is_empty() {
        printer.note("no schedules; create one: relais schedules set NAME --cron '0 30 2 * * *' -- COMMAND");
        return Ok(());
    }
    let mut table = Table::new(printer, &["NAME", "CRON", "TIME ZONE", "NEXT", "LAST", "RUNS", "MISSED"]);
    for schedule in &schedules {
        let next = if schedule.paused { "paused" } else { schedule.next.first().map_or("never", String::as_str) };
        let last = schedule.last.as_ref().map(|run| run.slot.as_str());
        table.row([
            schedule.name.as_str(),
            &schedule.cron,
            &schedule.time_zone,
            next,
            &relative_time(last, response.date),
            &schedule.counts.fired.to_string(),
            &schedule.counts.missed.to_string(),
        ]);
    }
    table.print()?;
    for schedule in schedules.iter().filter(|schedule| !schedule.warnings.is_empty()) {
        printer.note(&format!("{} has a warning; see `relais schedules show {}`", schedule.name, schedule.name));
    }
    Ok(())
}

fn print_schedule(printer: Printer, schedule: &Schedule, runs: &[Firing]) -> Result<(), Failure> {
    let mut table = Table::key_values(printer);
    table.field("name", &schedule.name);
    table.field("cron", &format!("{} ({})", schedule.cron, schedule.time_zone));
    table.field("times", &schedule.description);
    for warning in &schedule.warnings {
        table.field("warning", &warning.detail);
    }
    table.field("missed", &schedule.missed);
    table.field("overlap", &schedule.overlap);
    table.field("next", &if schedule.paused { "paused".to_owned() } else { schedule.next.join(", ") });
    let FiringCounts { fired, triggered, skipped, missed, .. } = &schedule.counts;
    table.field("runs", &format!("{fired} on time, {triggered} triggered, {skipped} skipped, {missed} missed"));
    table.print()?;
    if runs.is_empty() {
        return Ok(());
    }
    printer.line("")?;
    let mut table = Table::new(printer, &["SCHEDULED AT", "JOB", "TRIGGERED BY"]);
    for run in runs {
        let triggered_by = run.triggered_by.as_deref().unwrap_or(if run.triggered { "a user" } else { "-" });
        table.row([run.slot.as_str(), &job_or_reason(run), triggered_by]);
    }
    table.print()
}
