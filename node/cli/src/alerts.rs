//! `relais alerts`: lists what is in trouble. Also the options with which other commands say who hears of trouble.

use crate::args::ClientOptions;
use crate::definitions;
use crate::failure::Failure;
use crate::output::Format;
use crate::output::humanize::relative_time;
use crate::output::table::Table;
use relais_client::Request;
use relais_client::types::AlertPage;
use relais_protocol::time::{duration_text, parse_duration_ms};
use serde_json::{Map, Value, json};

/// List the open alerts, and the messages that their channels have not taken
#[derive(clap::Args)]
#[command(after_help = "\
Only work with a channel has alerts; see `relais channels`.

Example:
  relais alerts")]
pub(crate) struct Alerts {
    #[command(flatten)]
    options: ClientOptions,
}

/// Who hears of trouble.
#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
pub(crate) struct AlertOptions {
    /// Tell these channels when it fails, is late, and has recovered; `none` for nobody [default: those of the queue or of
    /// the cluster]
    #[arg(long, value_name = "CHANNEL", value_delimiter = ',', value_parser = definitions::name)]
    alert: Vec<String>,
    /// It is late if it has not succeeded so long after its time
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| parse_duration_ms(text).map(duration_text))]
    late: Option<String>,
}

impl AlertOptions {
    /// Sets the field `alert` of a job or a schedule, if an option is given.
    pub(crate) fn add_to(&self, spec: &mut Value) {
        let channels: Vec<&String> = self.alert.iter().filter(|name| *name != "none").collect();
        let to = (!self.alert.is_empty()).then(|| ("to".to_owned(), json!(channels)));
        let rule: Map<String, Value> =
            to.into_iter().chain(self.late.iter().map(|late| ("late".to_owned(), json!(late)))).collect();
        if !rule.is_empty() {
            spec["alert"] = rule.into();
        }
    }
}

impl Alerts {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let printer = self.options.printer();
        let response = self.options.client()?.send(&Request::get("/v1/alerts")).await?;
        let AlertPage { alerts, undelivered } = response.json()?;
        let since = |time: &str| relative_time(Some(time), response.date);
        match printer.format {
            Format::Json => printer.json(&response)?,
            Format::Jsonl => printer.json_rows(&response, "alerts")?,
            Format::Quiet => alerts.iter().try_for_each(|alert| printer.line(&alert.summary))?,
            Format::Table if alerts.is_empty() => printer.note("no open alerts"),
            Format::Table => {
                let mut table = Table::new(printer, &["ALERT", "SINCE", "COUNT", "CHANNELS", "ERROR"]);
                for alert in alerts {
                    table.row([
                        alert.summary,
                        since(&alert.since),
                        alert.count.to_string(),
                        alert.channels.join(","),
                        alert.error,
                    ]);
                }
                table.print()?;
            }
        }
        if printer.format == Format::Table && !undelivered.is_empty() {
            let mut table = Table::new(printer, &["UNDELIVERED", "SINCE", "CHANNEL", "ERROR"]);
            for message in undelivered {
                table.wrapped_row([
                    message.summary,
                    since(&message.created_at),
                    message.channel,
                    message.error.unwrap_or_default(),
                ]);
            }
            printer.line("")?;
            table.print()?;
        }
        Ok(0)
    }
}
