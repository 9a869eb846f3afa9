//! `relais jobs start` and `relais jobs update`: changes of jobs that wait.

use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use crate::work::jobs::job_ref::{JobRef, Owner};
use relais_client::{Request, types};
use serde_json::json;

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

/// Change the priority of waiting jobs
#[derive(clap::Args)]
#[command(after_help = "Example:\n  relais jobs update last --priority 100")]
pub(crate) struct Update {
    /// The new priority, from 0 to 100; higher-priority jobs start first
    #[arg(long, value_parser = clap::value_parser!(u8).range(0..=100))]
    priority: u8,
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
        let body = json!({"priority": self.priority}).to_string();
        let describe = |job: &types::Job| format!("{} now has priority {}", job.id, self.priority);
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
