//! `relais schedules trigger`: starts a run now, and waits for it if asked to.

use super::schedule_name;
use crate::shared::failure::Failure;
use crate::shared::output::{Format, Printer};
use crate::shared::signals::unless_interrupted;
use crate::work::jobs::last_submit::LastSubmit;
use crate::work::jobs::{group, wait};
use crate::work::logs::Selection;
use crate::work::logs::follow::LogFollower;
use jiff::tz::TimeZone;
use relais_client::{Client, Request, types};
use relais_host::clock::Clock;
use relais_protocol::jobs::group::completion_of;
use relais_protocol::time::{Day, parse_local};
use serde_json::json;

#[derive(clap::Args)]
pub(crate) struct Trigger {
    /// The name of the schedule
    #[arg(value_name = "NAME", value_parser = schedule_name)]
    pub(crate) name: String,
    /// The run's scheduled time, such as `2026-12-24` or `2026-12-24 02:30`, in the schedule's time zone [default: now]
    #[arg(long, value_name = "TIME")]
    pub(crate) time: Option<String>,
    /// Wait for the run to finish, and return its exit code
    #[arg(long)]
    pub(crate) wait: bool,
    /// Like --wait, but also stream the run's output
    #[arg(short, long, conflicts_with = "wait")]
    pub(crate) follow: bool,
}

impl Trigger {
    pub(crate) async fn run(self, printer: Printer, client: &Client) -> Result<u8, Failure> {
        let (path, mut body) = (format!("/v1/schedules/{}", self.name), json!({}));
        if let Some(text) = &self.time {
            let schedule: types::Schedule = client.send(&Request::get(path.clone())).await?.json()?;
            let zone = TimeZone::get(&schedule.time_zone).unwrap_or(TimeZone::UTC);
            let time = parse_local(text, &zone, Clock::from_env().unix(), Day::Last);
            body["time"] = time.map_err(|why| Failure::Usage(format!("--time: {why}")))?.rfc3339().into();
        }
        let response = client.send(&Request::post(format!("{path}:trigger"), body.to_string())).await?;
        let started = match group::submitted(&response) {
            Some(group) => LastSubmit::group(&group.group, &group.first_id),
            None => LastSubmit::job(&response.json::<types::Job>()?.id),
        };
        started.remember(client);

        let id = started.group.unwrap_or(started.job);
        match printer.format {
            _ if self.follow => printer.note(&format!("job {id}")),
            Format::Json | Format::Jsonl if self.wait => {}
            Format::Json | Format::Jsonl => printer.json(&response)?,
            Format::Table if printer.terminal => {
                printer.line(&format!("{id} submitted"))?;
                printer.note(&format!("relais {} {id}", if group::is_group_id(&id) { "wait" } else { "logs -f" }));
            }
            Format::Quiet | Format::Table => printer.line(&id)?,
        }
        if self.wait || self.follow { wait_for_run(printer, client, &id, self.follow).await } else { Ok(0) }
    }
}

/// Waits for the job or group of a run. If that succeeds, its `on_complete` job decides.
async fn wait_for_run(printer: Printer, client: &Client, id: &str, follows: bool) -> Result<u8, Failure> {
    let code = match group::is_group_id(id) {
        true => group::wait(client, printer, id, follows).await?,
        false => wait_for_job(printer, client, id, follows).await?,
    };
    let Some(next) = id.parse().ok().map(completion_of).filter(|_| code == 0) else { return Ok(code) };
    match wait_for_job(printer, client, &next.to_string(), follows).await {
        Err(Failure::Refused(problem)) if problem.status == 404 => Ok(0),
        ended => ended,
    }
}

async fn wait_for_job(printer: Printer, client: &Client, id: &str, follows: bool) -> Result<u8, Failure> {
    let ended = async {
        if follows {
            LogFollower::new(id, &Selection::default(), printer).run(client).await?;
        }
        wait::until_ended(client, id).await
    };
    let Some(ended) = unless_interrupted(ended).await else { return Ok(wait::interrupted(id)) };
    let (response, job) = ended?;
    match printer.format {
        _ if follows => wait::print_error(&job),
        Format::Quiet => wait::print_error(&job),
        Format::Table if !printer.terminal => wait::print_error(&job),
        _ => wait::print_result(printer, &response, &job)?,
    }
    Ok(wait::exit_code(&job))
}
