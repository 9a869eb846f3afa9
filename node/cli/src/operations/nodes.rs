//! `relais nodes`: lists, shows, drains, configures and removes nodes.

pub(crate) mod removal;

use crate::shared::args::ClientOptions;
use crate::shared::failure::{Failure, one_line};
use crate::shared::output::humanize::{format_bytes, format_ms, or_dash, utc_time};
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use relais_client::{Client, Request, Response, types};
use relais_host::config::NodeName;
use serde_json::{Map, Value, json};

const COLUMNS: [&str; 12] =
    ["NAME", "ROLE", "STATUS", "SLOTS", "CPU", "MEM FREE", "NET IN", "NET OUT", "JOURNAL", "RTT", "LAST SEEN", "HTTP"];
/// The indices of the columns that narrow terminals don't show.
const OPTIONAL_COLUMNS: [usize; 3] = [6, 7, 8];
/// Terminals with at least this many columns have space for the whole table.
const WIDE_TERMINAL: u16 = 130;

/// List, show, drain, configure and remove nodes
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  relais nodes
  relais node drain n2 --wait
  relais node set n2 slots=8 label.gpu=yes
  relais node delete n2")]
pub(crate) struct Nodes {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    options: ClientOptions,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List the nodes with their role, status and load
    #[command(after_help = "\
RTT is the node's longest round-trip time to any voter. `relais node show` lists the round-trip
time to each voter.

Example:
  relais nodes list -o json")]
    List,
    /// Show a node's resources, settings and health
    #[command(after_help = "Example:\n  relais node show n2")]
    Show {
        /// The name of the node
        name: String,
    },
    /// Stop assigning jobs to a node and move its services elsewhere; running jobs continue
    #[command(
        after_help = "Examples:\n  relais node drain n2 --deadline 10m\n  relais node drain n2 --wait && relais node delete n2"
    )]
    Drain {
        /// The name of the node
        name: String,
        /// Wait until no jobs are running on the node
        #[arg(long)]
        wait: bool,
        /// How long to wait for running jobs to finish. After that, any remaining jobs are stopped, marked as lost and
        /// restarted on other nodes
        #[arg(long, value_name = "DURATION", value_parser = crate::shared::args::duration)]
        deadline: Option<std::time::Duration>,
    },
    /// Let a drained or suspended node accept jobs again
    #[command(after_help = "Example:\n  relais node undrain n2")]
    Undrain {
        /// The name of the node
        name: String,
    },
    /// Permanently remove a node from the cluster
    #[command(after_help = "\
A removed node can't rejoin, even if it restarts from its old disk, because the other nodes reject
its certificate. Another machine can reuse the node's name. Jobs that were running on the node
count as lost and are restarted elsewhere.

To remove an online node, drain it first or use --force. To remove the node on this machine, use
`relais leave`.

Examples:
  relais node delete n2 n3
  relais node drain n2 --wait && relais node delete n2
  relais node delete n2 --force --yes")]
    Delete {
        /// The names of the nodes
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// Remove the node even if it is online and not drained, killing its running jobs
        #[arg(long)]
        force: bool,
        /// Don't ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Change a running node's slots and labels
    #[command(after_help = "\
Changes take effect immediately. They override the flags passed to `relais start`, even after a
restart, until you reset them.

Settings:
  slots=N            how many jobs may run on the node at once
  slots=start        reset to the value from `relais start`
  label.KEY=VALUE    set a label; an empty VALUE removes it
  labels=start       reset all labels to those from `relais start`

Examples:
  relais node set n2 slots=8 label.gpu=yes label.zone=
  relais node set n2 slots=start labels=start")]
    Set {
        /// The name of the node
        name: String,
        /// The settings to change
        #[arg(required = true, value_name = "KEY=VALUE")]
        settings: Vec<String>,
    },
}

async fn list(printer: Printer, client: &Client) -> Result<(), Failure> {
    let response = client.send(&Request::get("/v1/nodes")).await?;
    let name = |node: &types::Node| node.name.clone();
    printer.list(&response, "nodes", name, |nodes| print_nodes(printer, nodes))
}

/// Prints the table, and below it the reason for each unusual status.
fn print_nodes(printer: Printer, nodes: &[types::Node]) -> Result<(), Failure> {
    table(printer, nodes).print()?;
    for node in nodes {
        if let Some(reason) = node.reason.as_ref().filter(|reason| !reason.is_empty()) {
            printer.line(&one_line(&format!("{}: {reason}", node.name)))?;
        }
        for suspension in &node.suspended {
            printer.line(&one_line(&format!("{}: suspended {}", node.name, describe_suspension(suspension))))?;
        }
    }
    Ok(())
}

/// Returns the words that follow "suspended".
pub(crate) fn describe_suspension(suspension: &types::NodeSuspension) -> String {
    let types::NodeSuspension { queue, failures, last_job, .. } = suspension;
    format!("for queue `{queue}` after {failures} consecutive failed attempts (most recent: job {last_job})")
}

/// Creates the table of nodes.
pub(crate) fn table(printer: Printer, nodes: &[types::Node]) -> Table {
    let narrow = !Table::terminal_fits(printer, WIDE_TERMINAL);
    let is_shown = |index: &usize| !(narrow && OPTIONAL_COLUMNS.contains(index));
    let columns: Vec<&str> = (0..COLUMNS.len()).filter(is_shown).map(|index| COLUMNS[index]).collect();
    let mut table = Table::new(printer, &columns);
    for node in nodes {
        let cells = cells(node);
        table.row((0..COLUMNS.len()).filter(is_shown).map(|index| cells[index].as_str()));
    }
    table
}

fn cells(node: &types::Node) -> [String; COLUMNS.len()] {
    let rate = |bytes: Option<u64>| or_dash(bytes.map(|n| format!("{}/s", format_bytes(n as f64))));
    let slots = format!("{} of {}", node.slots_used, node.slots);
    let longest_round_trip = node.round_trips_ms.values().copied().reduce(f64::max);
    let role = if node.reserved {
        "reserved"
    } else if node.ephemeral {
        "ephemeral"
    } else if node.worker_only {
        "worker-only"
    } else {
        node.role.as_str()
    };
    [
        node.name.clone(),
        role.to_owned(),
        node.status.clone(),
        slots,
        or_dash(node.cpu_percent.map(|n| format!("{n:.0}%"))),
        or_dash(node.memory_available_bytes.map(|n| format_bytes(n as f64))),
        rate(node.net_in_bytes_per_second),
        rate(node.net_out_bytes_per_second),
        or_dash(node.journal_index),
        or_dash(longest_round_trip.map(format_round_trip)),
        or_dash(node.last_heard_ms.map(|ms| format!("{} ago", format_ms(ms, true)))),
        node.http.trim_start_matches("http://").to_owned(),
    ]
}

fn format_round_trip(ms: f64) -> String {
    if ms < 10.0 { format!("{ms:.1}ms") } else { format!("{ms:.0}ms") }
}

impl Nodes {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let printer = self.options.printer();
        let client = self.options.client()?;
        let response = match self.command.unwrap_or(Command::List) {
            Command::List => return list(printer, &client).await.map(|()| 0),
            Command::Show { name } => client.send(&Request::get(path(&name)?)).await?,
            Command::Drain { name, wait, deadline } => {
                let drained = removal::drain(&client, &name, deadline).await?;
                if wait { removal::wait_until_idle(printer, &client, &name).await? } else { drained }
            }
            Command::Delete { names, force, yes } => {
                return removal::remove(printer, &client, &names, force, yes).await;
            }
            Command::Undrain { name } => post_action(&client, &name, "undrain").await?,
            Command::Set { name, settings } => {
                let patch = merge_patch(&settings)?;
                client.send(&Request::patch(path(&name)?, Value::Object(patch).to_string())).await?
            }
        };
        print_node(printer, &response)?;
        Ok(0)
    }
}

pub(crate) async fn post_action(client: &Client, name: &str, action: &str) -> Result<Response, Failure> {
    Ok(client.send(&Request::post(format!("{}:{action}", path(name)?), "{}")).await?)
}

/// Returns the API path of a node. Invalid names are refused here, because they could change the meaning of the path.
pub(crate) fn path(name: &str) -> Result<String, Failure> {
    let name: NodeName = name.parse().map_err(|error| Failure::Usage(format!("`{name}` {error}")))?;
    Ok(format!("/v1/nodes/{name}"))
}

/// Converts `KEY=VALUE` settings into a JSON merge patch (RFC 7396), in which `null` resets or removes a value.
fn merge_patch(settings: &[String]) -> Result<Map<String, Value>, Failure> {
    let mut patch = Map::new();
    let mut labels = Map::new();
    for text in settings {
        let usage = |message: &str| Failure::Usage(format!("`{text}`: {message}"));
        let (key, value) = text.split_once('=').ok_or_else(|| usage("expected KEY=VALUE"))?;
        match (key, value, key.strip_prefix("label.")) {
            ("slots" | "labels", "start", _) => drop(patch.insert(key.to_owned(), Value::Null)),
            ("slots", number, _) => {
                let slots: u32 = number.parse().map_err(|_| usage("must be a whole number or `start`"))?;
                patch.insert("slots".to_owned(), json!(slots));
            }
            (_, value, Some(label)) => {
                let value = (!value.is_empty()).then_some(value);
                labels.insert(label.to_owned(), json!(value));
            }
            _ => return Err(usage("unknown setting; the settings are slots=N, label.KEY=VALUE and labels=start")),
        }
    }
    if !labels.is_empty() {
        if patch.contains_key("labels") {
            let message = "labels=start and label.KEY can't be combined; reset the labels first, then set new ones";
            return Err(Failure::Usage(message.to_owned()));
        }
        patch.insert("labels".to_owned(), Value::Object(labels));
    }
    Ok(patch)
}

fn print_node(printer: Printer, response: &Response) -> Result<(), Failure> {
    match printer.format {
        Format::Json | Format::Jsonl => return printer.json(response),
        Format::Quiet | Format::Table => {}
    }
    let node: Value = response.json()?;
    let text = |name: &str| node[name].as_str().unwrap_or_default();
    if printer.format == Format::Quiet {
        return printer.line(&one_line(text("name")));
    }
    let number = |name: &str| node[name].as_f64().unwrap_or_default();
    let mut table = Table::key_values(printer);
    for name in ["name", "role", "status", "reason", "version", "http", "machine"] {
        table.field(name, text(name));
    }
    for suspension in response.json::<types::Node>()?.suspended {
        table.field("suspended", &describe_suspension(&suspension));
        table.field("next probe", &utc_time(&suspension.next_probe_at));
    }
    if node["ephemeral"] == true {
        table.field("ephemeral", "removed from the cluster when it stops or is lost");
    }
    if node["worker_only"] == true {
        table.field("worker-only", "never votes");
    }
    if node["reserved"] == true {
        table.field("reserved", "only runs jobs that request it by name or label");
    }
    if let Some(queues) = node["queues"].as_array() {
        table.field("queues", &queues.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(", "));
    }
    let round_trips = node["round_trips_ms"].as_object().into_iter().flatten();
    let round_trip =
        |(voter, ms): (&String, &Value)| format!("{voter} {}", format_round_trip(ms.as_f64().unwrap_or_default()));
    table.field("round trips", &round_trips.map(round_trip).collect::<Vec<_>>().join(", "));
    table.field("slots", &format!("{} of {} in use ({})", node["slots_used"], node["slots"], slots_origin(&node)));
    table.field("cores", &format!("{} of {} reserved", number("cpu_used"), number("cpu")));
    let (used, total) = (format_bytes(number("memory_used_bytes")), format_bytes(number("memory_bytes")));
    table.field("memory", &format!("{used} of {total} reserved"));
    for (name, resource) in node["resources"].as_object().into_iter().flatten() {
        let units: Vec<&str> = resource["units"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        table.field(
            "resource",
            &format!("{name}: {} of {} in use ({})", resource["used"], units.len(), units.join(", ")),
        );
    }
    let images = node["images"].as_array().into_iter().flatten().filter_map(Value::as_str);
    table.field("images", &images.collect::<Vec<_>>().join(", "));
    table.field("drain deadline", text("drain_deadline"));
    table.field("labels", &format_labels(&node["labels"]));
    table.field("changed labels", &format_labels(&node["set"]["labels"]));
    for actor in node["actors"].as_array().into_iter().flatten() {
        table.field(&one_line(actor["name"].as_str().unwrap_or_default()), &one_line(&actor_health(actor)));
    }
    table.print()
}

/// Describes the health of one of the node's actors.
fn actor_health(actor: &Value) -> String {
    let mut text = format!("{} messages waiting", actor["depth"]);
    if let Some(ms) = actor["idle_ms"].as_u64() {
        text.push_str(&format!(", last active {} ago", format_ms(ms, true)));
    }
    match actor["restarts"].as_u64() {
        None | Some(0) => {}
        Some(restarts) => text.push_str(&format!(", restarted {restarts} times")),
    }
    if let Some(reason) = actor["ailing"].as_str() {
        text.push_str(&format!("; {reason}"));
    }
    text
}

fn slots_origin(node: &Value) -> String {
    match node["slots_from"].as_str() {
        Some("set") => format!("from `relais node set`; the node started with {}", node["started_with"]["slots"]),
        Some("derived") => "based on cores and memory".to_owned(),
        _ => "from `relais start`".to_owned(),
    }
}

/// Formats labels as `key=value`. A removed label has no value.
fn format_labels(labels: &Value) -> String {
    let labels = labels.as_object().into_iter().flatten();
    let labels: Vec<String> =
        labels.map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default())).collect();
    labels.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actor_health_shows_queue_restarts_and_problems() {
        let healthy = json!({"name": "worker", "depth": 2, "idle_ms": 12, "restarts": 0, "ailing": null});
        assert_eq!(actor_health(&healthy), "2 messages waiting, last active 12ms ago");
        let failing = json!({"name": "worker", "depth": 0, "idle_ms": null, "restarts": 3, "ailing": "died 3 times"});
        assert_eq!(actor_health(&failing), "0 messages waiting, restarted 3 times; died 3 times");
    }

    #[test]
    fn settings_become_a_merge_patch() {
        let patch =
            |settings: &[&str]| merge_patch(&settings.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>());
        let body = Value::Object(patch(&["slots=8", "label.gpu=yes", "label.zone="]).unwrap());
        assert_eq!(body, json!({"slots": 8, "labels": {"gpu": "yes", "zone": null}}));
        let body = Value::Object(patch(&["slots=start", "labels=start"]).unwrap());
        assert_eq!(body, json!({"slots": null, "labels": null}));
        for invalid in [&["slots"][..], &["slots=many"], &["gpu=yes"], &["labels=none"], &["labels=start", "label.a=b"]]
        {
            assert!(patch(invalid).is_err(), "{invalid:?}");
        }
        assert!(path("n1").is_ok() && path("n1:drain").is_err() && path("../jobs").is_err());
    }
}
