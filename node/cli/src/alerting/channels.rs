//! `relais channels`: names the places where alerts go.

use crate::shared::args::ClientOptions;
use crate::shared::definitions::{self, secret_for, setting};
use crate::shared::failure::Failure;
use crate::shared::output::humanize::relative_time;
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use relais_client::types::ChannelTest;
use relais_client::{Client, Request};
use relais_protocol::access::document::DocumentKind::Channel;
use serde_json::{Value, json};
use std::path::PathBuf;

/// Manage alert destinations: Slack, Teams, email, PagerDuty or a webhook
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  relais secrets set slack-url
  relais channels set ops slack --secret url=slack-url
  relais channels test ops
  relais cluster set alert_to=ops")]
pub(crate) struct Channels {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    options: ClientOptions,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List the channels
    #[command(after_help = "Example:\n  relais channels list")]
    List,
    /// Show a channel's settings
    #[command(after_help = "Example:\n  relais channels show ops")]
    Show(Name),
    /// Create a channel or replace its settings; existing queue restrictions are kept unless you specify new ones
    #[command(after_help = "\
Examples:
  relais channels set ops slack --secret url=slack-url
  relais channels set pager pagerduty --secret routing_key=pager-key
  relais channels set tickets webhook url=https://tickets.example.org/relais
  relais channels set mail email host=smtp.example.org from=relais@example.org to=ops@example.org")]
    Set(Set),
    /// Delete channels; a channel can't be deleted while an alert rule uses it
    #[command(after_help = "Example:\n  relais channels delete ops")]
    Delete {
        /// The channel names
        #[arg(required = true, value_name = "NAME", value_parser = definitions::name)]
        names: Vec<String>,
    },
    /// Send a test message to a channel
    #[command(after_help = "Example:\n  relais channels test ops")]
    Test(Name),
}

#[derive(clap::Args)]
struct Name {
    /// The channel name (letters, digits, `.`, `_` and `-`)
    #[arg(value_parser = definitions::name)]
    name: String,
}

#[derive(clap::Args)]
struct Set {
    #[command(flatten)]
    name: Name,
    /// The channel type
    #[arg(value_name = "TYPE", value_parser = ["slack", "teams", "email", "webhook", "pagerduty"])]
    kind: String,
    /// Settings for this channel type. For email: host, port, tls, from, to, user
    #[arg(value_name = "FIELD=VALUE", value_parser = setting)]
    settings: Vec<(String, Value)>,
    /// Set a field from a stored secret (see `relais secrets`). The field can be url, password, routing_key, or secret
    /// (the webhook signing key)
    #[arg(long, value_name = "FIELD=SECRET", value_parser = secret_for)]
    secret: Vec<(String, String)>,
    /// Trust this CA certificate or self-signed certificate for the mail server (PEM)
    #[arg(long, value_name = "FILE")]
    server_ca: Option<PathBuf>,
    /// Restrict the channel to this queue, or to a pattern like `etl-*`. Can be repeated [default: unchanged, or all queues]
    #[arg(long)]
    queue: Vec<String>,
}

impl Set {
    fn body(&self) -> Result<Value, Failure> {
        let secrets = self.secret.iter().map(|(field, name)| (field.clone(), json!({ "secret": name })));
        let mut body: Value = self.settings.iter().cloned().chain(secrets).collect();
        body["type"] = json!(self.kind);
        if !self.queue.is_empty() {
            body["queues"] = json!(self.queue);
        }
        if let Some(file) = &self.server_ca {
            let unreadable =
                |why: String| Failure::Usage(format!("can't read {} for --server-ca: {why}", file.display()));
            let bytes = std::fs::read(file).map_err(|error| unreadable(error.to_string()))?;
            body["ca"] = json!(relais_protocol::text::decode(&bytes).map_err(|error| unreadable(error.to_string()))?);
        }
        Ok(body)
    }
}

impl Channels {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let (printer, client) = (self.options.printer(), self.options.client()?);
        match self.command.unwrap_or(Command::List) {
            Command::List if printer.format == Format::Table => list(printer, &client).await?,
            Command::List => definitions::list(printer, &client, Channel).await?,
            Command::Show(Name { name }) => definitions::show(printer, &client, Channel, &name).await?,
            Command::Set(set) => {
                definitions::set(printer, &client, Channel, &set.name.name, &set.body()?).await?;
                printer.note(&format!("relais channels test {}", set.name.name));
            }
            Command::Delete { names } => definitions::delete(printer, &client, Channel, &names).await?,
            Command::Test(Name { name }) => return test(printer, &client, &name).await,
        }
        Ok(0)
    }
}

async fn list(printer: Printer, client: &Client) -> Result<(), Failure> {
    let response = client.send(&Request::get("/v1/channels")).await?;
    let channels: Vec<Value> = response.rows("channels")?;
    if channels.is_empty() {
        printer.note("no channels; create one with `relais channels set`");
        return Ok(());
    }
    let text = |value: &Value| match value {
        Value::Array(items) => items.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(", "),
        Value::Object(_) => format!("the secret {}", value["secret"].as_str().unwrap_or_default()),
        other => other.as_str().unwrap_or_default().to_owned(),
    };
    response.rows("channels")?.iter().for_each(definitions::print_warnings);
    let mut table = Table::new(printer, &["NAME", "TYPE", "TO", "QUEUES", "CHANGED"]);
    for channel in &channels {
        let queues =
            Some(text(&channel["queues"])).filter(|queues| !queues.is_empty()).unwrap_or_else(|| "all".to_owned());
        let to = channel.get("to").or(channel.get("routing_key")).unwrap_or(&channel["url"]);
        let changed = channel["updated_at"].as_str();
        table.row([
            text(&channel["name"]),
            text(&channel["type"]),
            text(to),
            queues,
            relative_time(changed, response.date),
        ]);
    }
    table.print()
}

/// The exit code is 1 unless the receiver has taken the message.
async fn test(printer: Printer, client: &Client, name: &str) -> Result<u8, Failure> {
    let request = Request::post(format!("/v1/channels/{name}:test"), "{}").long_poll(client.retry_for());
    let response = client.send(&request).await?;
    let ChannelTest { delivered, error } = response.json()?;
    match (printer.format, error) {
        (Format::Json | Format::Jsonl, _) => printer.json(&response)?,
        (_, Some(error)) => return Err(Failure::Local(format!("can't deliver the test message to `{name}`: {error}"))),
        (Format::Quiet, None) => {}
        (Format::Table, None) => printer.line(&format!("test message delivered to `{name}`"))?,
    }
    Ok(u8::from(!delivered))
}
