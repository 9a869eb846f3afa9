//! `relais jobs start` and `relais jobs update`: changes of jobs that wait.

use crate::shared::args::{ClientOptions, duration};
use crate::shared::failure::Failure;
use crate::work::jobs::job_ref::{JobRef, Owner};
use crate::work::jobs::start_time::StartTime;
use relais_client::{Request, types};
use relais_protocol::time::duration_text;
use serde_json::json;
use std::time::Duration;

/// Start jobs now instead of waiting for their scheduled time or next retry
#[derive(clap::Args)]
#[command(after_help = "\
The jobs still need a free slot, and their queue's limits still apply.

Examples:
  relais jobs start last
  relais jobs start last/load")]
pub(crate) struct Start {
    #[command(flatten)]
    jobs: Selection,
}

/// Change the priority or the start time of waiting jobs
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  relais jobs update last --priority 100\n  relais jobs update last --delay 2h")]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
pub(crate) struct Update {
    /// The new priority, from 0 to 100; higher-priority jobs start first
    #[arg(long, group = "change", value_parser = clap::value_parser!(u8).range(0..=100))]
    priority: Option<u8>,
    /// The new start time, such as `2026-11-23 02:00` or `02:00` in local time
    #[arg(long, group = "change", value_name = "TIME")]
    at: Option<StartTime>,
    /// The new start time, counted from now
    #[arg(long, group = "change", value_name = "DURATION", value_parser = duration, conflicts_with = "at")]
    delay: Option<Duration>,
    #[command(flatten)]
    jobs: Selection,
}

#[derive(clap::Args)]
struct Selection {
    /// The jobs: an id, a short id, `last`, or RUN/STEP
    #[arg(required = true, value_name = "ID")]
    ids: Vec<JobRef>,
    #[command(flatten)]
    options: ClientOptions,
}

impl Start {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let describe = |job: &types::Job| match job.state.as_str() {
            "queued" => format!("{0} is queued; run `relais explain {0}` to see what it is waiting for", job.id),
            state => format!("{} is {state}", job.id),
        };
        self.jobs.change(|id| Request::post(format!("/v1/jobs/{id}:start"), "{}"), describe).await
    }
}

impl Update {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let delay = self.delay.map(|delay| duration_text(delay.as_millis() as u64));
        let run_at = self.at.as_ref().map(|at| &at.text);
        let mut body = json!({"priority": self.priority, "run_at": run_at, "delay": delay});
        // A node of the previous release knows only the priority.
        body.as_object_mut().into_iter().for_each(|fields| fields.retain(|_, value| !value.is_null()));
        let body = body.to_string();

        let start = run_at.map(|at| format!("starts at {at}")).or(delay.map(|delay| format!("starts in {delay}")));
        let changes: Vec<String> =
            self.priority.map(|priority| format!("has priority {priority}")).into_iter().chain(start).collect();
        let describe = |job: &types::Job| format!("{} now {}", job.id, changes.join(" and "));
        self.jobs.change(|id| Request::patch(format!("/v1/jobs/{id}"), body.clone()), describe).await
    }
}

impl Selection {
    /// A refused job does not stop the others. The exit code is that of the first refusal.
    async fn change(
        &self,
        request: impl Fn(&str) -> Request,
        describe: impl Fn(&types::Job) -> String,
    ) -> Result<u8, Failure> {
        let printer = self.options.printer();
        let client = self.options.client()?;

        let mut code = None;
        for id in &self.ids {
            let id = id.find(&client, Owner::User).await?.single_job()?;
            match client.send(&request(&id)).await.map_err(Failure::from) {
                Ok(response) => {
                    let job: types::Job = response.json()?;
                    printer.changed(&response, &job.id, &describe(&job))?;
                }
                Err(failure @ Failure::Refused(_)) => {
                    failure.print();
                    code.get_or_insert(failure.exit_code());
                }
                Err(failure) => return Err(failure),
            }
        }
        Ok(code.unwrap_or(0))
    }
}
