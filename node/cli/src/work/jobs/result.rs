//! `relais result`: prints the result of a job.

use crate::shared::args::ClientOptions;
use crate::shared::failure::{EXIT_FAILED, Failure};
use crate::shared::output::{Format, Printer};
use crate::work::jobs::job_ref::{JobRef, Owner, read_step};
use crate::work::jobs::wait::{exit_code, print_error};
use relais_client::{Client, Request, types};
use serde::Deserialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// Print a job's result as JSON
#[derive(clap::Args)]
#[command(after_help = "\
A job writes its result to the file named by RELAIS_RESULT_FILE. If the job did not succeed, the
exit code is the same as for `relais wait`.

Example:
  relais result last")]
pub(crate) struct JobResult {
    /// The job: its id, its short id, `last`, or RUN/STEP
    id: JobRef,
    #[command(flatten)]
    options: ClientOptions,
}

impl JobResult {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let client = self.options.client()?;
        let id = match self.id.run_and_step(&client, Owner::Anybody).await? {
            (job, None) => job,
            (run, Some(name)) => match read_step(&client, &run, name).await? {
                types::RunStep { job: Some(job), items: None, .. } => job,
                step => return print_results(&client, &run, name, &step.state).await,
            },
        };

        let job: types::Job = client.send(&Request::get(format!("/v1/jobs/{id}"))).await?.json()?;
        if !job.is_terminal() {
            return Err(Failure::Local(format!(
                "job {id} is {}; wait for it to finish with `relais wait {id}`",
                job.state
            )));
        }
        print_error(&job);
        let code = exit_code(&job);
        if code == 0 || !job.result.is_null() {
            // The text of this route is the job's own, with all digits of its numbers.
            Printer::new(Format::Json)
                .json(&client.send(&Request::get(format!("/v1/jobs/{}/result", job.id))).await?)?;
        }
        Ok(code)
    }
}

/// The results of a run's steps as they were written, since parsed ones have sorted keys.
#[derive(Deserialize)]
struct RunResults {
    steps: BTreeMap<String, StepResults>,
}

#[derive(Deserialize)]
struct StepResults {
    results: Option<Box<RawValue>>,
}

/// Prints the list with the results of a step's items.
async fn print_results(client: &Client, run: &str, name: &str, state: &str) -> Result<u8, Failure> {
    let RunResults { mut steps } = client.send(&Request::get(format!("/v1/runs/{run}"))).await?.json()?;
    let Some(results) = steps.remove(name).and_then(|step| step.results) else {
        return Err(Failure::Local(format!("step `{name}` has no result to show (state: {state})")));
    };
    Printer::new(Format::Json).json_text(results.get())?;
    Ok(if state == "succeeded" { 0 } else { EXIT_FAILED })
}
