//! `relais runs mark-done`: says that the work of failed steps was done by hand.

use super::run::pair;
use crate::shared::failure::Failure;
use crate::shared::output::Printer;
use crate::work::jobs::continue_run;
use crate::work::jobs::job_ref::{JobRef, Owner};
use relais_client::types::MarkPreview;
use relais_client::{Client, Request};
use serde::Serialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// Mark failed steps as done manually, and resume their run
#[derive(clap::Args)]
#[command(after_help = "\
Any other failed steps in the run are retried, so list every step that you completed manually.

Examples:
  relais runs mark-done last load --note 'loaded with psql'
  relais runs mark-done last count --note 'counted by hand' --result count=412")]
pub(super) struct MarkDone {
    /// The run: its id, its short id, or `last`
    run: JobRef,
    /// The names of the steps
    #[arg(value_name = "STEP", required = true)]
    steps: Vec<String>,
    /// Describe what was done instead; the note appears in the run and the audit trail
    #[arg(long, value_name = "TEXT")]
    note: String,
    /// Set a step's result for later steps to read. Can be repeated
    #[arg(long = "result", value_name = "STEP=JSON", value_parser = step_result)]
    results: Vec<(String, Box<RawValue>)>,
    /// Continue even if later steps would be missing results or artifacts
    #[arg(long)]
    without_outputs: bool,
    /// Continue even if this could skip or repeat work
    #[arg(long)]
    despite_warnings: bool,
    /// Show which steps would run without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Don't ask for confirmation
    #[arg(long)]
    yes: bool,
}

#[derive(Serialize)]
struct Body<'a> {
    steps: &'a [String],
    note: &'a str,
    results: BTreeMap<String, Box<RawValue>>,
    without_outputs: bool,
}

fn step_result(text: &str) -> Result<(String, Box<RawValue>), &'static str> {
    let (step, json) = pair(text).map_err(|_| "expected STEP=JSON")?;
    let result =
        RawValue::from_string(json).map_err(|_| "the result is not valid JSON; put strings in double quotes")?;
    Ok((step, result))
}

impl MarkDone {
    pub(super) async fn run(self, printer: Printer, client: &Client) -> Result<u8, Failure> {
        let id = self.run.find(client, Owner::User).await?.job;
        let mut results = BTreeMap::new();
        for (step, result) in self.results {
            if results.insert(step.clone(), result).is_some() {
                return Err(Failure::Usage(format!(
                    "--result was given twice for `{step}`; specify one result per step"
                )));
            }
        }

        let body = Body { steps: &self.steps, note: &self.note, results, without_outputs: self.without_outputs };
        let body = serde_json::to_string(&body).map_err(relais_client::Error::from)?;
        let request = |dry_run: bool| Request::post(format!("/v1/runs/{id}:mark-done?dry_run={dry_run}"), body.clone());

        let response = client.send(&request(true)).await?;
        let MarkPreview { retry, missing_outputs } = response.json()?;
        if !missing_outputs.is_empty() && !self.without_outputs {
            let missing = missing_outputs.join("; ");
            return Err(Failure::Local(format!(
                "{missing}; use --result to provide a result (not available for `for_each` steps), or add \
                 --without-outputs to continue anyway"
            )));
        }
        for warning in retry.warnings.iter().chain(&missing_outputs) {
            tell!("relais: warning: {warning}");
        }

        let names = self.steps.join(", ");
        let mut lines: Vec<String> = retry.steps.iter().map(continue_run::line).collect();
        if self.dry_run {
            lines.push(format!("{names} would be marked as done; nothing was changed"));
            return printer.changed(&response, &retry.id, &lines.join("\n")).map(|()| 0);
        }

        for line in lines {
            tell!("relais: {line}");
        }
        let accepts_warnings = self.despite_warnings || self.yes;
        if !accepts_warnings && !printer.can_ask() && !retry.warnings.is_empty() {
            return Err(Failure::Local("nothing was changed; to go ahead anyway, add --despite-warnings".to_owned()));
        }
        if !self.yes && printer.can_ask() && !printer.confirm(&format!("mark {names} as done?"))? {
            tell!("relais: nothing was changed");
            return Ok(1);
        }

        let response = client.send(&request(false)).await?;
        printer.changed(&response, &retry.id, &format!("marked {names} as done; resuming the run"))?;
        Ok(0)
    }
}
