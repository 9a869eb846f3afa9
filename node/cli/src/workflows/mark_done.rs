//! `relais runs mark-done`: says that the work of failed steps was done by hand.

use super::run::pair;
use crate::failure::Failure;
use crate::jobs::continue_run;
use crate::jobs::job_ref::{JobRef, Owner};
use crate::output::Printer;
use relais_client::types::MarkPreview;
use relais_client::{Client, Request};
use serde::Serialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// Mark failed steps as done by hand, and continue their run
#[derive(clap::Args)]
#[command(after_help = "\
The other failed steps of the run are tried again, so name all steps that you have done.

Examples:
  relais runs mark-done last load --note 'loaded with psql'
  relais runs mark-done last count --note 'counted by hand' --result count=412")]
pub(super) struct MarkDone {
    /// The run: its id, its short id, or `last`
    run: JobRef,
    /// The names of the steps
    #[arg(value_name = "STEP", required = true)]
    steps: Vec<String>,
    /// What was done instead. The run and the audit trail show it
    #[arg(long, value_name = "TEXT")]
    note: String,
    /// The result of a step, for later steps that read it. Can be repeated
    #[arg(long = "result", value_name = "STEP=JSON", value_parser = step_result)]
    results: Vec<(String, Box<RawValue>)>,
    /// Go on although later steps would miss results or artifacts
    #[arg(long)]
    without_outputs: bool,
    /// Go ahead even if work could be left out or done twice
    #[arg(long)]
    despite_warnings: bool,
    /// Only print which steps would run
    #[arg(long)]
    dry_run: bool,
    /// Do not ask first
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
    let (step, json) = pair(text).map_err(|_| "write STEP=JSON")?;
    let result = RawValue::from_string(json).map_err(|_| "the result is not JSON; a text needs double quotes")?;
    Ok((step, result))
}

impl MarkDone {
    pub(super) async fn run(self, printer: Printer, client: &Client) -> Result<u8, Failure> {
        let id = self.run.find(client, Owner::User).await?.job;
        let mut results = BTreeMap::new();
        for (step, result) in self.results {
            if results.insert(step.clone(), result).is_some() {
                return Err(Failure::Usage(format!("--result names `{step}` twice; give each step one result")));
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
                "{missing}; a step without items can get its result from --result; to go on anyway, add --without-outputs"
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
        printer.changed(&response, &retry.id, &format!("marked {names} as done; the run goes on"))?;
        Ok(0)
    }
}
