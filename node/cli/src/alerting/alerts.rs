//! `relais alerts`: lists what is wrong, dismisses it, and silences its messages.

mod at_terminal;
mod rule;
mod show;

pub(crate) use at_terminal::Follower;
pub(crate) use rule::AlertOptions;
pub(crate) use show::{headline, lines_about};

use crate::shared::args::ClientOptions;
use crate::shared::definitions;
use crate::shared::failure::Failure;
use crate::shared::output::humanize::plural;
use crate::shared::output::{Format, Printer};
use clap::ArgGroup;
use relais_client::types::{Dismissal, Silence};
use relais_client::{Client, Request};
use relais_protocol::time::{duration_text, parse_duration_ms};
use serde_json::json;

const TARGETS: [&str; 5] = ["workflow", "schedule", "service", "queue", "node"];

/// List, dismiss and silence alerts
#[derive(clap::Args)]
#[command(after_help = "\
An alert stays open until the problem is fixed or someone dismisses it. Standalone jobs raise
alerts only if they have a channel; see `relais channels`.

Examples:
  relais alerts
  relais alerts dismiss 5f0c2a9be1d47a36 --note 'the partner sends a new file'
  relais alerts silence --workflow orders --for 2h")]
pub(crate) struct Alerts {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    options: ClientOptions,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List the open alerts and any undelivered messages
    ///
    /// Use `-o quiet` to print only the summaries.
    #[command(after_help = "Example:\n  relais alerts list --queue etl")]
    #[command(group(ArgGroup::new("which").args(TARGETS)))]
    List {
        #[command(flatten)]
        target: Target,
        /// List the dismissed alerts instead, with their notes
        #[arg(long)]
        dismissed: bool,
    },
    /// Show an alert and the suggested next step
    #[command(after_help = "Example:\n  relais alerts show 5f0c2a9be1d47a36")]
    Show {
        /// The alert id
        #[arg(value_parser = alert_id)]
        id: String,
    },
    /// Close alerts without fixing the problem
    #[command(after_help = "Example:\n  relais alerts dismiss --workflow orders --note 'loaded by hand'")]
    #[command(group(ArgGroup::new("which").args(TARGETS).arg("ids").required(true)))]
    Dismiss {
        /// The alert ids
        #[arg(value_name = "ID", value_parser = alert_id)]
        ids: Vec<String>,
        #[command(flatten)]
        target: Target,
        /// A reason, which is sent to the channels and recorded in the audit trail
        #[arg(long, value_name = "TEXT")]
        note: Option<String>,
    },
    /// Mute notifications temporarily; when the silence ends, notifications are sent for any alerts that are still open
    #[command(after_help = "Example:\n  relais alerts silence --node n2 --for 2h --note 'new disk'")]
    #[command(group(ArgGroup::new("which").args(TARGETS).required(true)))]
    Silence {
        #[command(flatten)]
        target: Target,
        /// How long the silence lasts (at most 30d)
        #[arg(long = "for", value_parser = |text: &str| parse_duration_ms(text).map(duration_text))]
        duration: String,
        /// A reason for the silence
        #[arg(long, value_name = "TEXT")]
        note: Option<String>,
    },
    /// End a silence now
    #[command(after_help = "Example:\n  relais alerts unsilence --node n2")]
    #[command(group(ArgGroup::new("which").args(TARGETS).required(true)))]
    Unsilence {
        #[command(flatten)]
        target: Target,
    },
    /// List the silences
    #[command(after_help = "Example:\n  relais alerts silences")]
    Silences,
}

#[derive(Default, clap::Args)]
struct Target {
    /// Select this workflow's alerts
    #[arg(long, value_name = "NAME", value_parser = definitions::name)]
    workflow: Option<String>,
    /// Select this schedule's alerts
    #[arg(long, value_name = "NAME", value_parser = definitions::name)]
    schedule: Option<String>,
    /// Select this service's alerts
    #[arg(long, value_name = "NAME", value_parser = definitions::name)]
    service: Option<String>,
    /// Select the alerts for everything in this queue, including its workflows, schedules and services
    #[arg(long, value_name = "NAME", value_parser = definitions::name)]
    queue: Option<String>,
    /// Select this node's alerts, including alerts about work that failed there
    #[arg(long, value_name = "NAME", value_parser = definitions::name)]
    node: Option<String>,
}

impl Target {
    /// Returns the form that the API takes, like `queue/etl`.
    fn key(self) -> Option<String> {
        let names = [self.workflow, self.schedule, self.service, self.queue, self.node];
        TARGETS.into_iter().zip(names).find_map(|(kind, name)| Some(format!("{kind}/{}", name?)))
    }
}

fn alert_id(text: &str) -> Result<String, String> {
    if text.len() != 16 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err("an alert id is 16 hex digits; run `relais alerts` to list the open alerts".to_owned());
    }
    Ok(text.to_ascii_lowercase())
}

impl Alerts {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let command = self.command.unwrap_or_else(|| Command::List { target: Target::default(), dismissed: false });
        command.run(self.options.printer(), &self.options.client()?).await?;
        Ok(0)
    }
}

impl Command {
    async fn run(self, printer: Printer, client: &Client) -> Result<(), Failure> {
        match self {
            Self::List { target, dismissed } => {
                let key = target.key();
                if let Some((kind, name)) = key.as_ref().and_then(|key| key.split_once('/')) {
                    crate::shared::unknown_names::warn(client, &[kind], Some(name)).await?;
                }

                let mut query: Vec<String> = key.iter().map(|key| format!("target={key}")).collect();
                query.extend(dismissed.then(|| "dismissed=true".to_owned()));
                let path = format!("/v1/alerts?{}", query.join("&"));
                show::list(printer, &client.send(&Request::get(path.trim_end_matches('?'))).await?, dismissed)
            }
            Self::Show { id } => show::one(printer, &client.send(&Request::get(format!("/v1/alerts/{id}"))).await?),
            Self::Dismiss { ids, target, note } => {
                let mut body = target.key().map_or_else(|| json!({"ids": ids}), |key| json!({"target": key}));
                body["note"] = json!(note);
                let response = client.send(&Request::post("/v1/alerts:dismiss", body.to_string())).await?;

                let Dismissal { dismissed } = response.json()?;
                match printer.format {
                    Format::Json | Format::Jsonl => printer.json(&response),
                    Format::Quiet => dismissed.iter().try_for_each(|id| printer.line(id)),
                    Format::Table if dismissed.is_empty() => printer.line("no matching open alerts"),
                    Format::Table => printer.line(&format!("dismissed {}", plural(dismissed.len(), "alert"))),
                }
            }
            Self::Silence { target, duration, note } => {
                let body = json!({"target": target.key(), "duration": duration, "note": note});
                let response = client.send(&Request::post("/v1/silences", body.to_string())).await?;
                let Silence { target, until, .. } = response.json()?;
                printer.changed(&response, &target, &format!("{target} is silenced until {until}"))
            }
            Self::Unsilence { target } => {
                let key = target.key().unwrap_or_default();
                let response =
                    client.send(&Request::post("/v1/silences:lift", json!({"target": key}).to_string())).await?;
                printer.changed(&response, &key, &format!("{key} is no longer silenced"))
            }
            Self::Silences => show::silences(printer, &client.send(&Request::get("/v1/silences")).await?),
        }
    }
}
