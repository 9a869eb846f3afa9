//! `relais approve` and `relais reject`: answer an approval step.

use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use crate::work::jobs::job_ref::{JobRef, Owner};
use relais_client::types::WorkflowRun;
use relais_client::{Client, Request};

/// An answer to an approval step.
#[derive(clap::Args)]
pub(crate) struct Answer {
    /// The run: its id, its short id, or `last`
    run: JobRef,
    /// The name of the step [default: the only step waiting for approval]
    step: Option<String>,
    /// Add a comment to the step's result
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,
    #[command(flatten)]
    options: ClientOptions,
}

impl Answer {
    /// `verb` is `approve` or `reject`.
    pub(crate) async fn run(self, verb: &str) -> Result<u8, Failure> {
        let (printer, client) = (self.options.printer(), self.options.client()?);
        let (id, step) = self.run.run_and_step(&client, Owner::User).await?;
        let step = match (step, self.step) {
            (Some(step), None) => step.to_owned(),
            (None, Some(step)) => step,
            (None, None) => waiting_step(&client, &id, verb).await?,
            (Some(_), Some(_)) => {
                return Err(Failure::Usage(format!("specify the step only once, as in `relais {verb} {id} STEP`")));
            }
        };

        let body = serde_json::json!({"step": step, "comment": self.comment});
        let response = client.send(&Request::post(format!("/v1/runs/{id}:{verb}"), body.to_string())).await?;
        printer.changed(&response, &id, &format!("{step} was {}ed", verb.trim_end_matches('e')))?;
        Ok(0)
    }
}

async fn waiting_step(client: &Client, id: &str, verb: &str) -> Result<String, Failure> {
    let run: WorkflowRun = client.send(&Request::get(format!("/v1/runs/{id}?without_results=true"))).await?.json()?;
    let waiting = run.steps.iter().filter(|(_, step)| step.approval.is_some() && step.state == "waiting");
    let names: Vec<&str> = waiting.map(|(name, _)| name.as_str()).collect();

    match names[..] {
        [only] => Ok(only.to_owned()),
        [] => Err(Failure::Usage(format!("no step of this run is waiting for approval; see `relais runs show {id}`"))),
        _ => Err(Failure::Usage(format!(
            "{} are waiting for approval; choose one with `relais {verb} {id} STEP`",
            names.join(", ")
        ))),
    }
}
