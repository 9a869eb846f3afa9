//! `relais schedules preview`: shows what a cron expression means, without setting a schedule.

use super::print_warnings;
use crate::shared::failure::Failure;
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use relais_client::types::SchedulePreview;
use relais_client::{Client, Request};
use serde_json::json;

#[derive(clap::Args)]
pub(super) struct Preview {
    /// The cron expression, in quotes
    #[arg(value_name = "EXPRESSION")]
    cron: String,
    /// The time zone for the cron expression, such as Europe/Paris [default: UTC]
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Don't run on these dates, such as 2026-12-31, or 12-25 for every year
    #[arg(long, value_name = "DATE", value_delimiter = ',')]
    skip_dates: Vec<String>,
    /// If a run falls on a skipped date, move it to the previous or next working day. With `never`, the run is skipped
    /// without a warning
    #[arg(long, value_name = "WHERE", value_parser = ["before", "after", "never"])]
    move_skipped: Option<String>,
}

impl Preview {
    pub(super) async fn run(&self, printer: Printer, client: &Client) -> Result<(), Failure> {
        let body = json!({
            "cron": self.cron,
            "time_zone": self.time_zone,
            "skip_dates": self.skip_dates,
            "move_skipped": self.move_skipped,
        });
        let response = client.send(&Request::post("/v1/schedules:preview", body.to_string())).await?;
        let meaning: SchedulePreview = match printer.format {
            Format::Json | Format::Jsonl => return printer.json(&response),
            Format::Quiet | Format::Table => response.json()?,
        };
        if printer.format == Format::Quiet {
            meaning.next.iter().try_for_each(|time| printer.line(time))?;
        } else {
            let mut table = Table::key_values(printer);
            table.field("times", &meaning.description);
            for (at, time) in meaning.next.iter().enumerate() {
                table.row([if at == 0 { "next" } else { "" }, time]);
            }
            table.print()?;
        }
        print_warnings(printer, &meaning.warnings)
    }
}
