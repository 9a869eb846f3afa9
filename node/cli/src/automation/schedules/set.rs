//! `relais schedules set` and `relais schedules update`.

use super::{print_warnings, schedule_name};
use crate::shared::failure::Failure;
use crate::shared::job_files::transfer::send_as_set;
use crate::shared::output::{Format, Printer};
use crate::shared::unset::unset;
use crate::work::submit::work::Work;
use relais_client::types::Schedule;
use relais_client::{Client, Request, Response};
use serde_json::{Value, json};

/// Hides the options of a job that name a fixed time.
fn for_schedule(option: clap::Arg) -> clap::Arg {
    if matches!(option.get_long(), Some("at" | "expires-at")) { option.hide(true) } else { option }
}

/// The settings of a schedule.
#[derive(clap::Args)]
#[command(mut_args = for_schedule)]
struct Settings {
    /// The name of the schedule: a-z 0-9 . _ -
    #[arg(value_name = "NAME", value_parser = schedule_name)]
    schedule: String,
    /// The cron expression
    #[arg(long, value_name = "EXPRESSION", group = "times")]
    cron: Option<String>,
    /// Run at this interval, such as 90m, instead of using a cron expression
    #[arg(long, value_name = "DURATION", group = "times")]
    every: Option<String>,
    /// The time zone for the cron expression and dates, such as Europe/Paris [default: UTC]
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Don't run on these dates, such as 2026-12-31, or 12-25 for every year
    #[arg(long, value_name = "DATE", value_delimiter = ',')]
    skip_dates: Vec<String>,
    /// If a run falls on a skipped date, move it to the previous or next working day. With `never`, the run is skipped
    /// without a warning
    #[arg(long, value_name = "WHERE", value_parser = ["before", "after", "never"])]
    move_skipped: Option<String>,
    /// How to handle missed runs: `skip` them, catch up `once`, or run them `all`. A run is missed if no node could
    /// submit its job [default: skip]
    #[arg(long, value_parser = ["skip", "once", "all"])]
    missed: Option<String>,
    /// What to do if the previous run hasn't finished: allow both, forbid the new run, replace the old run, or queue the new
    /// run behind it [default: allow]
    #[arg(long, value_parser = ["allow", "forbid", "replace", "queue"])]
    overlap: Option<String>,
    /// The maximum delay after the scheduled time. A run expires if it hasn't started by then
    #[arg(long, value_name = "DURATION")]
    start_deadline: Option<String>,
    /// Delay each run by a random amount, up to this maximum
    #[arg(long, value_name = "DURATION")]
    random_delay: Option<String>,
    #[command(flatten)]
    work: Work,
}

#[derive(clap::Args)]
#[command(group(clap::ArgGroup::new("times").required(true)))]
pub(super) struct Set {
    #[command(flatten)]
    settings: Settings,
}

#[derive(clap::Args)]
pub(super) struct Update {
    /// Reset a field to its default, such as `skip_dates` or `job.payload.env.DEBUG`. Can be repeated
    #[arg(long, value_name = "FIELD")]
    unset: Vec<String>,
    #[command(flatten)]
    settings: Settings,
}

impl Settings {
    /// Returns the options that were given, and the job that `read_job` makes of its own ones.
    fn body(&mut self, read_job: fn(&Work) -> Result<Value, Failure>) -> Result<Value, Failure> {
        let texts = [
            ("cron", &self.cron),
            ("every", &self.every),
            ("time_zone", &self.time_zone),
            ("move_skipped", &self.move_skipped),
            ("missed", &self.missed),
            ("overlap", &self.overlap),
            ("start_deadline", &self.start_deadline),
            ("random_delay", &self.random_delay),
        ];
        let mut body: Value = texts.into_iter().filter_map(|(field, text)| Some((field, text.as_deref()?))).collect();
        if !self.skip_dates.is_empty() {
            body["skip_dates"] = json!(self.skip_dates);
        }
        self.work.take_alert().add_to(&mut body);
        body["job"] = read_job(&self.work)?;
        Ok(body)
    }

    fn path(&self) -> String {
        format!("/v1/schedules/{}", self.schedule)
    }
}

impl Set {
    pub(super) async fn run(mut self, printer: Printer, client: &Client) -> Result<(), Failure> {
        let mut body = self.settings.body(Work::read_one)?;
        send_as_set(client, printer, &mut body["job"], false).await?;
        let response = client.send(&Request::put(self.settings.path(), body.to_string())).await?;
        print_set(printer, &self.settings.schedule, &response)
    }
}

impl Update {
    pub(super) async fn run(mut self, printer: Printer, client: &Client) -> Result<(), Failure> {
        let mut body = self.settings.body(Work::read_changes)?;
        if !self.unset.is_empty() {
            let before: Value = client.send(&Request::get(self.settings.path())).await?.json()?;
            self.unset.iter().try_for_each(|field| unset("schedule", &mut body, &before, field))?;
        }
        if body == json!({"job": {}}) {
            return Err(Failure::Usage(
                "nothing to change; pass any of the options that `relais schedules set` accepts".to_owned(),
            ));
        }
        send_as_set(client, printer, &mut body["job"], false).await?;
        let response = client.send(&Request::patch(self.settings.path(), body.to_string())).await?;
        print_set(printer, &self.settings.schedule, &response)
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
        None if schedule.time_zone.is_empty() => printer.line(&format!("{name} is set"))?,
        None => printer.line(&format!("{name} will never run: its cron expression has no future occurrences"))?,
    }
    print_warnings(printer, &schedule.warnings)
}
