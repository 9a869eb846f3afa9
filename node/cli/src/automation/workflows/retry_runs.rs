//! `relais runs retry`: continues many runs at once.

use super::run_filter::RunFilter;
use crate::shared::failure::Failure;
use crate::shared::output::humanize::{or_dash, plural, utc_time};
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use crate::work::jobs::job_ref::{JobRef, Owner};
use crate::work::jobs::last_submit::LastSubmit;
use relais_client::types::{ContinuedRun, ContinuedRuns, WorkflowRun};
use relais_client::url::Query;
use relais_client::{Client, Request, Response};
use relais_protocol::ids::JobId;
use serde_json::json;

/// Retry runs from their failed steps
#[derive(clap::Args)]
#[command(after_help = "\
Unless you pass --state, a filter selects only failed runs. The exit code is 1 if any run can't be
retried.

Examples:
  relais runs retry --workflow orders --since 7d --dry-run
  relais runs retry --workflow orders --latest --keep-succeeded")]
pub(super) struct RetryRuns {
    /// The runs to retry, if you don't use a filter
    #[arg(value_name = "ID")]
    ids: Vec<JobRef>,
    #[command(flatten)]
    filter: RunFilter,
    /// Also rerun this step and all steps after it
    #[arg(long, value_name = "STEP")]
    from: Option<String>,
    /// Use the latest version of the workflow, and rerun any steps that changed
    #[arg(long)]
    latest: bool,
    /// With --latest, don't rerun steps that succeeded, even if they changed
    #[arg(long, requires = "latest")]
    keep_succeeded: bool,
    /// Use the version that each run started with, even if the workflow has changed
    #[arg(long, conflicts_with = "latest")]
    original: bool,
    /// Retry the runs even if doing so could skip or repeat work
    #[arg(long)]
    despite_warnings: bool,
    /// Show what would happen to each run without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Don't ask for confirmation
    #[arg(long)]
    yes: bool,
}

impl RetryRuns {
    pub(super) async fn run(self, printer: Printer, client: &Client) -> Result<u8, Failure> {
        let has_filter = self.filter != RunFilter::default();
        if has_filter != self.ids.is_empty() {
            return Err(Failure::Usage("specify either run ids or a filter such as --workflow NAME".to_owned()));
        }

        self.filter.warn_of_unknown_names(client).await?;
        let mut ids = if has_filter { None } else { Some(self.whole_ids(client).await?) };
        if !self.dry_run && !self.yes && printer.can_ask() {
            let preview: ContinuedRuns = self.send(client, ids.as_deref(), true).await?.json()?;
            for run in &preview.runs {
                tell!("{} {}", or_dash(run.time.as_deref().map(utc_time)), outcome(run));
            }
            if preview.continued > 0 && !printer.confirm(&format!("retry {}?", plural(preview.continued, "run")))? {
                tell!("relais: nothing was changed");
                return Ok(1);
            }
            // The answer does not cover runs that have failed since the question.
            ids = Some(preview.runs.into_iter().map(|run| run.id).collect());
        }

        let response = self.send(client, ids.as_deref(), self.dry_run).await?;
        if !self.dry_run {
            let ContinuedRuns { runs, .. } = response.json()?;
            let retried: Vec<&str> =
                runs.iter().filter(|run| run.refusal.is_none()).map(|run| run.id.as_str()).collect();
            LastSubmit::remember_runs(client, "retried", &retried);
        }
        report(printer, &response)
    }

    async fn whole_ids(&self, client: &Client) -> Result<Vec<String>, Failure> {
        let mut ids = Vec::new();
        for given in &self.ids {
            let mut id = given.find(client, Owner::User).await?.job;
            if id.parse::<JobId>().is_err() {
                id = client
                    .send(&Request::get(format!("/v1/runs/{id}?without_results=true")))
                    .await?
                    .json::<WorkflowRun>()?
                    .id;
            }
            ids.push(id);
        }
        Ok(ids)
    }

    async fn send(&self, client: &Client, ids: Option<&[String]>, dry_run: bool) -> Result<Response, Failure> {
        let mut query = if ids.is_some() { Query::default() } else { self.filter.query() };
        query.append_pair("dry_run", &dry_run.to_string());
        let body = json!({
            "ids": ids,
            "from": self.from,
            "latest": (self.latest || self.original).then_some(self.latest),
            "keep_succeeded": self.keep_succeeded,
            "despite_warnings": self.despite_warnings,
        });
        Ok(client.send(&Request::post(query.path("/v1/runs:retry"), body.to_string())).await?)
    }
}

fn outcome(run: &ContinuedRun) -> String {
    if let Some(refusal) = &run.refusal {
        return format!("rejected: {refusal}");
    }

    let mut parts = vec![format!("{} to run", plural(run.steps, "step"))];
    if !run.repeated_successes.is_empty() {
        parts.push(format!("repeats work that already succeeded: {}", run.repeated_successes.join(", ")));
    }
    parts.extend(run.warnings.iter().cloned());
    parts.join("; ")
}

fn report(printer: Printer, response: &Response) -> Result<u8, Failure> {
    let ContinuedRuns { runs, continued, refused, dry_run } = response.json()?;
    match printer.format {
        Format::Json => printer.json(response)?,
        Format::Jsonl => printer.json_rows(response, "runs")?,
        Format::Quiet => runs.iter().filter(|run| run.refusal.is_none()).try_for_each(|run| printer.line(&run.id))?,
        Format::Table if runs.is_empty() => printer.line("no stored runs match; nothing was changed")?,
        Format::Table => {
            let mut table = Table::new(printer, &["ID", "TIME", "OUTCOME"]);
            for run in &runs {
                table.wrapped_row([printer.id(&run.id), or_dash(run.time.as_deref().map(utc_time)), outcome(run)]);
            }
            table.print()?;
            let done = if dry_run { "would be retried; nothing was changed" } else { "retried" };
            printer.line(&format!("{} {done}", plural(continued, "run")))?;
        }
    }

    if refused > 0 {
        let has_warnings = runs.iter().any(|run| run.refusal.is_some() && !run.warnings.is_empty());
        let advice =
            if has_warnings { "; add --despite-warnings to retry even if this could skip or repeat work" } else { "" };
        tell!("relais: {} could not be retried{advice}", plural(refused, "run"));
    }
    Ok(u8::from(refused > 0))
}
