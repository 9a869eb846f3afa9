//! The check before `relais retry`: shows which steps of a run will run, and asks before work is done twice.

use crate::shared::failure::Failure;
use crate::shared::output::{Format, Printer};
use relais_client::types::{Explanation, Job, RepeatedStep, RetryPreview, Warning};
use relais_client::{Client, Request};
use serde_json::Value;

/// How far `relais retry` may go.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Consent {
    DryRun,
    AskFirst,
    Given,
}

/// The outcome of the look before a retry.
pub(crate) enum Review {
    /// The id is not that of a run, or the node is too old to have previews.
    NoPreview,
    /// The run may go on with this version.
    GoOn(String),
    /// The command ends with this exit code.
    Stop(u8),
}

pub(crate) fn line(step: &RepeatedStep) -> String {
    let verb = if step.repeats_success { "will repeat work that already succeeded" } else { "will run" };
    format!("{} {verb}: {}", step.name, step.reason)
}

async fn review_failed_job(printer: Printer, client: &Client, id: &str, consent: Consent) -> Result<Review, Failure> {
    let explanation: Explanation = client.send(&Request::get(format!("/v1/jobs/{id}/explain"))).await?.json()?;
    if !explanation.can_retry || explanation.warnings.is_empty() {
        return Ok(Review::NoPreview);
    }

    print_warnings(&explanation.warnings);
    if consent == Consent::AskFirst && printer.can_ask() && !printer.confirm("retry it?")? {
        tell!("relais: nothing was changed");
        return Ok(Review::Stop(1));
    }
    Ok(Review::NoPreview)
}

pub(crate) fn print_warnings(warnings: &[Warning]) {
    for warning in warnings {
        tell!("relais: warning: {}", warning.detail);
    }
}

pub(crate) async fn review(
    printer: Printer,
    client: &Client,
    id: &str,
    body: &Value,
    consent: Consent,
) -> Result<Review, Failure> {
    // The beginning of an id can match a run and its steps. Then the route of runs decides.
    let job =
        client.send(&Request::get(format!("/v1/jobs/{id}"))).await.ok().and_then(|found| found.json::<Job>().ok());
    let is_run = job.as_ref().map_or(body.get("latest").is_some(), |job| job.run.as_ref() == Some(&job.id));
    if !is_run {
        let has_failed = job.is_some_and(|job| job.state == "failed");
        return if has_failed { review_failed_job(printer, client, id, consent).await } else { Ok(Review::NoPreview) };
    }

    let response = match client.send(&Request::post(format!("/v1/runs/{id}:preview-retry"), body.to_string())).await {
        Ok(response) => response,
        Err(relais_client::Error::Refused(problem)) if matches!(problem.status, 404 | 405) => {
            return Ok(Review::NoPreview);
        }
        Err(error) => return Err(error.into()),
    };
    let preview: RetryPreview = response.json()?;
    if let Some(newer) = &preview.newer_version {
        tell!(
            "relais: the workflow has a newer version, {newer}, but this run still uses {}; to use the newer version, add \
             --latest --keep-succeeded",
            preview.version
        );
    }

    for name in &preview.outdated_children {
        tell!(
            "relais: `{name}` has a newer version, but the child run still uses the old one; to use the newer version, add \
             --latest --keep-succeeded"
        );
    }

    for warning in &preview.warnings {
        tell!("relais: warning: {warning}");
    }

    if consent == Consent::DryRun {
        match printer.format {
            Format::Json | Format::Jsonl => printer.json(&response)?,
            Format::Quiet => preview.steps.iter().try_for_each(|step| printer.line(&step.name))?,
            Format::Table if preview.steps.is_empty() => printer.line("no steps would run")?,
            Format::Table => preview.steps.iter().try_for_each(|step| printer.line(&line(step)))?,
        }
        printer.note("relais: all other steps would stay as they are; nothing was changed");
        return Ok(Review::Stop(0));
    }

    let successes: Vec<&RepeatedStep> = preview.steps.iter().filter(|step| step.repeats_success).collect();
    for step in &successes {
        tell!("relais: {}", line(step));
    }
    let has_risk = !successes.is_empty() || !preview.warnings.is_empty();
    let must_ask = has_risk && consent == Consent::AskFirst && printer.can_ask();
    if must_ask && !printer.confirm("retry the run?")? {
        let could_keep = body["latest"] == true && body["keep_succeeded"] != true;
        let advice = if could_keep {
            "; add --keep-succeeded to avoid rerunning steps that already succeeded, even if they changed"
        } else {
            ""
        };
        tell!("relais: nothing was changed{advice}");
        return Ok(Review::Stop(1));
    }
    Ok(Review::GoOn(preview.version))
}
