//! `relais schedules`: submits jobs at regular times.

mod preview;
mod set;
mod show;
pub(crate) mod trigger;

pub(crate) use set::print_set;
pub(crate) use show::trouble;

use crate::shared::args::ClientOptions;
use crate::shared::failure::{Failure, one_line};
use crate::shared::output::Printer;
use crate::work::logs::Logs;
use relais_client::types::FieldError;
use relais_client::{Client, Request};

/// Run jobs on a cron schedule or at a fixed interval
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  relais schedules set nightly --cron '0 30 2 * * *' --time-zone Europe/Paris -- python3 report.py
  relais schedules set sync --every 90m --overlap forbid --alert ops --late 1h -f job.json
  relais schedules update nightly --cron '0 3 * * *'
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
    /// List the schedules with their status and next run time
    #[command(after_help = "Example:\n  relais schedules list -o json")]
    List,
    /// Show a schedule and its latest runs
    #[command(after_help = "Example:\n  relais schedules show nightly")]
    Show {
        /// The name of the schedule
        #[arg(value_name = "NAME", value_parser = schedule_name)]
        name: String,
    },
    /// Explain a cron expression in plain English and list its next ten run times
    #[command(after_help = "Example:\n  relais schedules preview '0 22 * * 1-5' --time-zone Europe/Berlin")]
    Preview(preview::Preview),
    /// Create or replace a schedule
    #[command(after_help = "\
A cron expression has the form `minute hour day month weekday`, with an optional leading field for
seconds.

Examples:
  relais schedules set nightly --cron '0 30 2 * * *' --time-zone Europe/Paris -- python3 report.py
  relais schedules set tick --cron '*/10 * * * * *' --missed once -f job.json")]
    Set(Box<set::Set>),
    /// Change some of a schedule's settings, leaving the rest unchanged
    #[command(after_help = "\
Examples:
  relais schedules update nightly --cron '0 3 * * *' --timeout 2h
  relais schedules update nightly -- python3 report.py --all
  relais schedules update nightly --unset alert --unset job.timeout")]
    Update(Box<set::Update>),
    /// Delete schedules, but keep their jobs
    #[command(after_help = "Example:\n  relais schedules delete nightly")]
    Delete(Names),
    /// Pause schedules
    #[command(after_help = "Example:\n  relais schedules pause nightly")]
    Pause(Names),
    /// Resume paused schedules, without catching up on runs missed during the pause
    #[command(after_help = "Example:\n  relais schedules resume nightly")]
    Resume(Names),
    /// Run a schedule's job now, in addition to its scheduled runs
    #[command(after_help = "\
Examples:
  relais schedules trigger nightly
  relais schedules trigger nightly --time 2026-12-24 --follow")]
    Trigger(trigger::Trigger),
    /// Show the output of a schedule's latest run
    Logs(Logs),
}

#[derive(clap::Args)]
struct Names {
    /// The names of the schedules
    #[arg(required = true, value_name = "NAME", value_parser = schedule_name)]
    names: Vec<String>,
}

impl Schedules {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let printer = self.options.printer();
        let client = self.options.client()?;
        match self.command.unwrap_or(Command::List) {
            Command::List => show::list(printer, &client).await?,
            Command::Show { name } => show::one(printer, &client, &name).await?,
            Command::Preview(preview) => preview.run(printer, &client).await?,
            Command::Set(set) => set.run(printer, &client).await?,
            Command::Update(update) => update.run(printer, &client).await?,
            Command::Delete(Names { names }) => {
                for name in names {
                    let response = client.send(&Request::delete(format!("/v1/schedules/{name}"))).await?;
                    printer.changed(&response, &name, &format!("{name} was deleted; its jobs were kept"))?;
                }
            }
            Command::Pause(Names { names }) => for_each(printer, &client, &names, "pause", "is paused").await?,
            Command::Resume(Names { names }) => for_each(printer, &client, &names, "resume", "was resumed").await?,
            Command::Trigger(trigger) => return trigger.run(printer, &client).await,
            Command::Logs(logs) => return logs.run().await,
        }
        Ok(0)
    }
}

/// Prints warnings to standard error.
fn print_warnings(printer: Printer, warnings: &[FieldError]) -> Result<(), Failure> {
    warnings.iter().try_for_each(|warning| {
        // The sentences about a job begin with the name of their field.
        let field = warning.pointer.strip_prefix("/job").filter(|field| *field != "/payload");
        let field = field.or(Some(&*warning.pointer).filter(|field| *field == "/alert"));
        let field = field.map_or_else(String::new, |field| format!("{field}: "));
        let text = format!("relais: warning: {field}{}\n", one_line(&warning.detail));
        printer.error_bytes(text.as_bytes())
    })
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
        printer.changed(&response, name, &format!("{name} {result}"))?;
    }
    Ok(())
}

pub(crate) fn schedule_name(text: &str) -> Result<String, String> {
    relais_protocol::schedules::schedule::ScheduleName::parse(text).map(|name| name.to_string())
}
