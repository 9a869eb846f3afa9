//! `relais schedules trigger`: starts a run now, and waits for it if asked to.

use super::schedule_name;
use crate::failure::Failure;
use crate::jobs::{group, wait};
use crate::output::{Format, Printer};
use crate::signals::unless_interrupted;
use jiff::tz::TimeZone;
use relais_client::{Client, Request, types};
use relais_host::clock::Clock;
use relais_protocol::group::completion_of;
use relais_protocol::time::{Day, parse_local};
use serde_json::json;

#[derive(clap::Args)]
pub(super) struct Trigger {
    /// The name of the schedule
    #[arg(value_name = "NAME", value_parser = schedule_name)]
    name: String,
    /// The time for which it runs, like `2026-12-24` or `2026-12-24 02:30` in the time zone of the schedule [default: now]
    #[arg(long, value_name = "TIME")]
    time: Option<String>,
    /// Wait until the run has ended, and exit with its exit code
    #[arg(long)]
    wait: bool,
}

impl Trigger {
    pub(super) async fn run(self, printer: Printer, client: &Client) -> Result<u8, Failure> {
        let (path, mut body) = (format!("/v1/schedules/{}", self.name), json!({}));
        if let Some(text) = &self.time {
            let schedule: types::Schedule = client.send(&Request::get(path.clone())).await?.json()?;
            let zone = TimeZone::get(&schedule.time_zone).unwrap_or(TimeZone::UTC);
            let time = parse_local(text, &zone, Clock::from_env().unix(), Day::Last);
            body["time"] = time.map_err(|why| Failure::Usage(format!("--time: {why}")))?.rfc3339().into();
        }
        let response = client.send(&Request::post(format!("{path}:trigger"), body.to_string())).await?;
        let id = match group::submitted(&response) {
            Some(group) => group.group,
            None => response.json::<types::Job>()?.id,
        };
        match printer.format {
            Format::Json | Format::Jsonl if self.wait => {}
            Format::Json | Format::Jsonl => printer.json(&response)?,
            Format::Table if printer.terminal => {
                printer.line(&format!("{id} submitted"))?;
                printer.note(&format!("relais {} {id}", if group::is_group_id(&id) { "wait" } else { "logs -f" }));
            }
            Format::Quiet | Format::Table => printer.line(&id)?,
        }
        if self.wait { wait_for_run(printer, client, &id).await } else { Ok(0) }
    }
}

/// Waits for the job or group of a run. If that succeeds, its `on_complete` job decides.
async fn wait_for_run(printer: Printer, client: &Client, id: &str) -> Result<u8, Failure> {
    let code = match group::is_group_id(id) {
        true => group::wait(client, printer, id, false).await?,
        false => wait_for_job(printer, client, id).await?,
    };
    let Some(follows) = id.parse().ok().map(completion_of).filter(|_| code == 0) else { return Ok(code) };
    match wait_for_job(printer, client, &follows.to_string()).await {
        Err(Failure::Refused(problem)) if problem.status == 404 => Ok(0),
        ended => ended,
    }
}

async fn wait_for_job(printer: Printer, client: &Client, id: &str) -> Result<u8, Failure> {
    let Some(ended) = unless_interrupted(wait::until_ended(client, id)).await else { return Ok(wait::interrupted(id)) };
    let (response, job) = ended?;
    match printer.format {
        Format::Quiet => wait::print_error(&job),
        Format::Table if !printer.terminal => wait::print_error(&job),
        _ => wait::print_result(printer, &response, &job)?,
    }
    Ok(wait::exit_code(&job))
}
