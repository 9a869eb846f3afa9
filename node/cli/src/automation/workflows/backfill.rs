//! `relais backfill`: starts the runs of a workflow's past times.

use super::run::{Params, stored};
use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use crate::shared::output::Format;
use crate::shared::output::humanize::{plural, time_in};
use crate::work::jobs::last_submit::LastSubmit;
use relais_client::{Request, types};

/// Run a workflow for past scheduled times, oldest first and at low priority
#[derive(clap::Args)]
#[command(after_help = "Example:\n  relais backfill orders --from 2026-11-01 --to 2026-11-30 --parallel 4 --dry-run")]
pub(crate) struct Backfill {
    /// The name of the workflow
    name: String,
    /// The first date, in the workflow's time zone, or an exact time such as `2026-11-01T06:00:00Z`
    #[arg(long, value_name = "DATE")]
    from: String,
    /// The last date, or an exact time
    #[arg(long, value_name = "DATE")]
    to: String,
    /// How many runs to execute at the same time
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    parallel: u32,
    /// Also rerun scheduled times that already succeeded
    #[arg(long)]
    again: bool,
    #[command(flatten)]
    params: Params,
    /// Print the scheduled times without starting any runs
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    options: ClientOptions,
}

impl Backfill {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let (printer, client) = (self.options.printer(), self.options.client()?);
        let name = &self.name;
        let Some(definition) = stored(&client, name).await? else {
            let advice = format!("run one date at a time with `relais run {name} --time DATE`");
            return Err(Failure::Local(format!(
                "`{name}` is a schedule, and only workflows can be backfilled; {advice}"
            )));
        };
        let params = self.params.typed(&definition);
        let body = serde_json::json!({"from": self.from, "to": self.to, "parallel": self.parallel, "again": self.again, "params": params});
        let path = format!("/v1/workflows/{}:backfill?dry_run={}", self.name, self.dry_run);
        let response = client.send(&Request::post(path, body.to_string())).await?;
        let types::Backfill { runs, left_out, warnings, .. } = response.json()?;
        let ids: Vec<&str> = runs.iter().filter_map(|run| run.id.as_deref()).collect();
        LastSubmit::remember_runs(&client, "started", &ids);
        warnings.iter().for_each(|warning| tell!("relais: warning: {warning}"));
        match printer.format {
            Format::Json => printer.json(&response)?,
            Format::Jsonl => printer.json_rows(&response, "runs")?,
            Format::Quiet => runs.iter().try_for_each(|run| printer.line(run.id.as_ref().unwrap_or(&run.time)))?,
            Format::Table => {
                let zone = definition["on"]["schedule"]["time_zone"].as_str().unwrap_or("UTC");
                for run in &runs {
                    let id = run.id.as_deref().unwrap_or_default();
                    printer.line(format!("{}  {id}", time_in(zone, &run.time)).trim_end())?;
                }
                tell!("relais: {} {}", if self.dry_run { "would start" } else { "started" }, plural(runs.len(), "run"));
                if left_out > 0 {
                    let skipped = plural(left_out, "scheduled time");
                    tell!(
                        "relais: skipped {skipped} that already had a successful or active run; add --again to rerun \
                         those that succeeded"
                    );
                }
            }
        }
        Ok(0)
    }
}
