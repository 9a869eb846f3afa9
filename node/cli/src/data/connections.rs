//! `relais connections`: names the stores that copy jobs read and write.

use crate::alerting::alerts::Follower;
use crate::shared::args::{ClientOptions, label};
use crate::shared::definitions::{self, secret_for, setting};
use crate::shared::failure::Failure;
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use crate::work::jobs::wait::until_ended;
use crate::work::submit::submit_spec;
use relais_client::{Client, Request, types};
use relais_protocol::access::document::DocumentKind::Connection;
use relais_protocol::queues::queue::{QueuePattern, selects};
use serde_json::{Value, json};

/// How long a test waits for a free slot on a node, in ms.
const TEST_WAIT_MS: u64 = 30_000;

/// Manage connections to directories, buckets, servers and databases
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  relais connections set share file path=/srv/export --node site=plant
  relais connections test share
  relais connections list")]
pub(crate) struct Connections {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    options: ClientOptions,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List the connections
    #[command(after_help = "Example:\n  relais connections list")]
    List,
    /// Show a connection's settings
    #[command(after_help = "Example:\n  relais connections show share")]
    Show(Name),
    /// Create a connection or replace its settings; existing queue and node restrictions are kept unless you specify new ones
    #[command(after_help = "\
Examples:
  relais connections set share file path=/srv/export bandwidth=20MiB/s
  relais connections set lake s3 bucket=raw region=eu-west-1 access_key_id=AK --secret secret_access_key=lake
  relais connections set erp postgres host=db.example.org database=erp user=etl --secret password=erp")]
    Set(Set),
    /// Delete connections
    #[command(after_help = "Example:\n  relais connections delete share")]
    Delete {
        /// The connection names
        #[arg(required = true, value_name = "NAME", value_parser = definitions::name)]
        names: Vec<String>,
    },
    /// Test a connection from every node that is allowed to use it
    #[command(after_help = "Example:\n  relais connections test share")]
    Test {
        #[command(flatten)]
        name: Name,
        /// Run the test jobs in this queue [default: a queue that can use the connection]
        #[arg(long)]
        queue: Option<String>,
    },
}

#[derive(clap::Args)]
struct Name {
    /// The connection name (letters, digits, `.`, `_` and `-`)
    #[arg(value_parser = definitions::name)]
    name: String,
}

#[derive(clap::Args)]
struct Set {
    #[command(flatten)]
    name: Name,
    /// The type: file, s3, azure, gcs, sftp, http, postgres, mysql, mssql or sqlite
    #[arg(value_name = "TYPE")]
    kind: String,
    /// Settings for this connection type. A value that starts with `[` is parsed as JSON
    #[arg(value_name = "FIELD=VALUE", value_parser = setting)]
    settings: Vec<(String, Value)>,
    /// Set a field from a stored secret (see `relais secrets`). Can be repeated
    #[arg(long, value_name = "FIELD=SECRET", value_parser = secret_for)]
    secret: Vec<(String, String)>,
    /// Restrict the connection to nodes with this label. Can be repeated [default: unchanged, or all nodes]
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    node: Vec<(String, String)>,
    /// Restrict the connection to this queue, or to a pattern like `etl-*`. Can be repeated [default: unchanged, or all queues]
    #[arg(long)]
    queue: Vec<String>,
    /// Remove the connection's existing queue and node restrictions
    #[arg(long)]
    reset_scope: bool,
}

impl Set {
    fn body(&self) -> Value {
        let secrets = self.secret.iter().map(|(field, name)| (field.clone(), json!({ "secret": name })));
        let mut body: Value = self.settings.iter().cloned().chain(secrets).collect();
        body["type"] = json!(self.kind);
        if self.reset_scope || !self.node.is_empty() {
            body["nodes"] = self.node.iter().cloned().collect();
        }
        if self.reset_scope || !self.queue.is_empty() {
            body["queues"] = json!(self.queue);
        }
        body
    }
}

impl Connections {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let (printer, client) = (self.options.printer(), self.options.client()?);
        match self.command.unwrap_or(Command::List) {
            Command::List => definitions::list(printer, &client, Connection).await?,
            Command::Show(Name { name }) => definitions::show(printer, &client, Connection, &name).await?,
            Command::Set(set) => {
                definitions::set(printer, &client, Connection, &set.name.name, &set.body()).await?;
            }
            Command::Delete { names } => definitions::delete(printer, &client, Connection, &names).await?,
            Command::Test { name, queue } => return test(printer, &client, &name.name, queue).await,
        }
        Ok(0)
    }
}

/// Returns the default queue if both the connection and the token allow it, and else a queue that they do allow.
async fn queue_for_test(client: &Client, name: &str) -> Result<String, Failure> {
    let mut patterns = match client.send(&Request::get(format!("/v1/connections/{name}"))).await {
        Ok(response) => response.json::<types::Definition>()?.queues,
        // The submit names the cause.
        Err(relais_client::Error::Refused(_)) => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    if patterns.is_empty()
        && let Ok(response) = client.send(&Request::get("/v1/me")).await
    {
        let grants = response.json::<types::Me>()?.grants.into_iter();
        let may_submit = grants.filter(|grant| ["submit", "admin"].contains(&grant.role.as_str()));
        patterns = may_submit.map(|grant| grant.queues).collect::<Option<Vec<_>>>().unwrap_or_default().concat();
    }

    let has_default =
        |pattern: &String| QueuePattern::parse(pattern).is_ok_and(|pattern| selects(&[pattern], "default"));
    let other = patterns.first().filter(|_| !patterns.iter().any(has_default));
    Ok(other.map_or_else(|| "default".to_owned(), |pattern| pattern.replace('*', "test")))
}

/// Runs a job on each node that should see the connection. The exit code is 1 unless all of them do.
async fn test(printer: Printer, client: &Client, name: &str, queue: Option<String>) -> Result<u8, Failure> {
    let now = client.send(&Request::get("/v1/version")).await?.date;
    let queue = match queue {
        Some(queue) => queue,
        None => queue_for_test(client, name).await?,
    };
    let spec = json!({"kind": "copy", "payload": {"test": name}, "name": format!("test of {name}"), "queue": queue,
        "placement": "every", "priority": 100, "timeout": "1m", "retry": {"on_lost": "fail"},
        "expires_at": now.map(|now| now.plus(TEST_WAIT_MS).rfc3339())});
    let (mut table, mut rows) = (Table::new(printer, &["NODE", "RESULT"]), Vec::new());
    let follower = Follower::new(printer, true);
    let (submitted, ids) = submit_spec(client, &spec, follower).await?;
    for id in ids {
        let (_, job) = until_ended(client, &id).await?;
        let error = match job.state.as_str() {
            "expired" => Some("a node may be down, drained or out of free slots; see `relais nodes`".to_owned()),
            _ => job.error.map(|error| error.message),
        };
        let warning = job.result["warning"].as_str();
        let success = warning.map_or_else(|| "ok".to_owned(), |warning| format!("connected, but {warning}"));
        table.wrapped_row([job.node.as_deref().unwrap_or("-"), error.as_deref().unwrap_or(&success)]);
        rows.push(json!({ "node": job.node, "ok": error.is_none(), "error": error, "warning": warning }));
    }
    match printer.format {
        Format::Table => table.print()?,
        Format::Json => printer.line(&json!({ "nodes": rows }).to_string())?,
        Format::Jsonl => rows.iter().try_for_each(|row| printer.line(&row.to_string()))?,
        Format::Quiet => {}
    }
    let has_failed = rows.iter().any(|row| row["ok"] != true);
    if has_failed {
        follower.acknowledge(client, &submitted).await;
    }
    Ok(u8::from(has_failed))
}
