//! The check before `relais retry`: shows which steps of a run will run, and asks before work is done twice.

use crate::shared::failure::Failure;
use crate::shared::output::{Format, Printer};
use relais_client::types::{Explanation, Job, RepeatedStep, RetryPreview, Warning};
use relais_client::{Client, Request};
use serde_json::{Value, json};

/// How far `relais retry` may go without asking.
#[derive(Clone, Copy, Default)]
pub(crate) struct Consent {
    pub(crate) is_dry_run: bool,
    /// The retry may skip or repeat work.
    pub(crate) accepts_warnings: bool,
    /// The retry may use a definition that has been replaced.
    pub(crate) accepts_original: bool,
}

/// The outcome of the look before a retry.
pub(crate) enum Review {
    /// The id doesn't belong to a run.
    NoPreview,
    /// The run may be retried with this request body.
    GoOn(Value),
    /// The command ends with this exit code.
    Stop(u8),
}

impl Consent {
    /// Returns the flag that a script must add to retry jobs with these warnings.
    pub(crate) fn missing_flag(self, warnings: &[Warning]) -> Option<&'static str> {
        warnings.iter().find_map(|warning| match warning.pointer.trim_start_matches('#') {
            "/schedule" => (!self.accepts_original).then_some("--original"),
            _ => (!self.accepts_warnings).then_some("--despite-warnings"),
        })
    }
}

pub(crate) fn refusal(flag: &str) -> Failure {
    Failure::Local(format!("nothing was changed; to retry anyway, add {flag}"))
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
    match consent.missing_flag(&explanation.warnings).filter(|_| !consent.is_dry_run) {
        Some(flag) if !printer.can_ask() => Err(refusal(flag)),
        Some(_) if !printer.confirm("retry it?")? => {
            tell!("relais: nothing was changed");
            Ok(Review::Stop(1))
        }
        _ => Ok(Review::NoPreview),
    }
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
        let has_failed = job.is_some_and(|job| job.is_terminal() && job.state != "succeeded");
        return if has_failed { review_failed_job(printer, client, id, consent).await } else { Ok(Review::NoPreview) };
    }

    let mut body = body.clone();
    let preview_of = |body: &Value| Request::post(format!("/v1/runs/{id}:preview-retry"), body.to_string());
    let mut response = match client.send(&preview_of(&body)).await {
        Err(relais_client::Error::Refused(problem)) if problem.status == 404 => return Ok(Review::NoPreview),
        response => response?,
    };
    if let Some(change) =
        newer_definition(&response.json()?).filter(|_| !consent.accepts_original && body["latest"] != true)
    {
        let choices = "add --latest --keep-succeeded to use the newer version, or --original to use the old one";
        if consent.is_dry_run {
            tell!("relais: {change}; {choices}");
        } else if !printer.can_ask() {
            return Err(Failure::Local(format!("{change}; {choices}. Nothing was changed")));
        } else if printer.confirm(&format!("{change}. Use the newer version, and keep the steps that succeeded?"))? {
            body = json!({"from": body["from"], "latest": true, "keep_succeeded": true});
            response = client.send(&preview_of(&body)).await?;
        } else if !printer.confirm("retry the run with the old version?")? {
            tell!("relais: nothing was changed");
            return Ok(Review::Stop(1));
        }
    }

    let preview: RetryPreview = response.json()?;
    for warning in &preview.warnings {
        tell!("relais: warning: {warning}");
    }

    if consent.is_dry_run {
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
    // A script that passes `--from` or `--latest` has asked for the steps that this repeats.
    if !preview.warnings.is_empty() && !consent.accepts_warnings && !printer.can_ask() {
        return Err(refusal("--despite-warnings"));
    }
    let must_ask = has_risk && !consent.accepts_warnings && printer.can_ask();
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
    body["version"] = preview.version.into();
    Ok(Review::GoOn(body))
}

fn newer_definition(preview: &RetryPreview) -> Option<String> {
    let of_child = || Some(format!("`{}` has a newer version than the child run", preview.outdated_children.first()?));
    let of_run = |newer| format!("the workflow has a newer version, {newer}, but this run uses {}", preview.version);
    preview.newer_version.as_ref().map(of_run).or_else(of_child)
}
