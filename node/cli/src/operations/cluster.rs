//! `relais cluster`: status, handover, failovers, settings, upgrade and recovery of the cluster.

mod failovers;
mod recover;
mod recover_local;
mod rotate_ca;
mod settings;
mod upgrade;

pub(crate) use rotate_ca::describe as describe_rotation;

use crate::shared::args::ClientOptions;
use crate::shared::failure::{Failure, one_line};
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use relais_client::trust::Authority;
use relais_client::{Client, Request, types};
use serde_json::json;
use std::path::PathBuf;

/// Show, configure and recover the cluster
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  relais cluster status
  relais cluster handover --to n2
  relais cluster failovers
  relais cluster set voters=5 replace_after=2m
  relais cluster ca
  relais cluster recover --lost n2")]
pub(crate) struct Cluster {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    options: ClientOptions,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Show the cluster's status, its dispatcher, and which failures it can survive
    #[command(after_help = "Example:\n  relais cluster status -o json")]
    Status,
    /// Move the dispatcher role to another node without interruption
    #[command(after_help = "Examples:\n  relais cluster handover\n  relais cluster handover --to n2")]
    Handover {
        /// The new dispatcher [default: the best candidate in `relais cluster status`]
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
    },
    /// List past dispatcher failovers, and how long job submission was unavailable each time
    #[command(after_help = "Example:\n  relais cluster failovers -o jsonl")]
    Failovers,
    /// Change cluster settings, or show them if none are given
    #[command(after_help = "\
Examples:
  relais cluster set voters=5 replace_after=2m
  relais cluster set takeover=tiebreak:10.0.0.1:22
  relais cluster set takeover=off
  relais cluster set")]
    Set {
        /// The settings to change; `relais cluster settings` lists them
        #[arg(value_name = "KEY=VALUE")]
        settings: Vec<String>,
    },
    /// Print the cluster's CA certificate (PEM), which clients use to verify the nodes
    #[command(after_help = "\
With -o quiet, it prints the SHA-256 fingerprint.

Examples:
  relais cluster ca > ca.pem
  curl --cacert ca.pem https://10.0.0.5:7700/v1/cluster
  relais cluster ca -o quiet")]
    Ca,
    /// Recover the cluster after permanently losing a majority of its voters
    #[command(after_help = "\
The command shows what data the remaining nodes have, and asks before changing anything.

Use --data-dir for a single node that lost its journal. On startup, a node moves a damaged journal
aside and fetches a copy from the other nodes. If no other node has a copy, stop the node and run
this command. If the damaged journal is still readable, the command restores it. Otherwise, the
command prepares the node to start a new cluster.

Examples:
  relais cluster recover --lost n2
  relais cluster recover --lost n2,n3 --yes
  relais cluster recover --data-dir /var/lib/relais")]
    Recover {
        /// The permanently lost voters, separated by commas
        #[arg(long, value_name = "NODE", value_delimiter = ',', required_unless_present = "data_dir")]
        lost: Vec<String>,
        /// The data directory of a stopped node whose journal is damaged
        #[arg(long, value_name = "DIR")]
        data_dir: Option<PathBuf>,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Rotate the cluster's certificate authority (CA)
    #[command(after_help = "\
Rotate the CA before it expires, or if its key may be compromised, for example because a voter's
machine was stolen. The nodes first start trusting the new CA, then receive certificates signed by
it, and finally stop trusting the old CA. Jobs and connections aren't interrupted. Existing join
tokens stop working.

Every node must take part, so start or remove any that are offline. If a rotation is already in
progress, the command waits for it to finish. Ctrl-C stops the command, but not the rotation.

Examples:
  relais cluster rotate-ca
  relais cluster rotate-ca --no-wait")]
    RotateCa {
        /// Do not wait for all nodes to switch to the new CA
        #[arg(long)]
        no_wait: bool,
    },
    /// Show the cluster settings
    #[command(after_help = "Example:\n  relais cluster settings -o json")]
    Settings,
    Upgrade(upgrade::Upgrade),
}

impl Cluster {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let printer = self.options.printer();
        if let Command::Recover { lost, data_dir: Some(data_dir), yes } = &self.command {
            recover_local::run(printer, data_dir, lost, *yes).await?;
            return Ok(0);
        }
        let client = self.options.client()?;
        match self.command {
            Command::Status => status(printer, &client).await?,
            Command::Ca => authority(printer, &client).await?,
            Command::Handover { to } => handover(printer, &client, to).await?,
            Command::Failovers => failovers::run(printer, &client).await?,
            Command::Set { settings } => settings::run(printer, &client, &settings).await?,
            Command::Recover { lost, yes, .. } => recover::run(printer, &client, &lost, yes).await?,
            Command::RotateCa { no_wait } => rotate_ca::run(printer, &client, no_wait).await?,
            Command::Upgrade(upgrade) => upgrade.run(printer, &client).await?,
            Command::Settings => settings::run(printer, &client, &[]).await?,
        }
        Ok(0)
    }
}

async fn status(printer: Printer, client: &Client) -> Result<(), Failure> {
    let response = client.send(&Request::get("/v1/cluster")).await?;
    let cluster: types::Cluster = match printer.format {
        Format::Json | Format::Jsonl => return printer.json(&response),
        Format::Quiet | Format::Table => response.json()?,
    };
    if printer.format == Format::Quiet {
        return printer.line(&one_line(&cluster.status));
    }
    let mut table = Table::key_values(printer);
    table.field("cluster", if cluster.name.is_empty() { &cluster.id } else { &cluster.name });
    table.field("status", &cluster.status);
    table.field("reason", &cluster.reason);
    for warning in &cluster.warnings {
        table.field("warning", warning);
    }
    if !cluster.upgrade.finished {
        table.field("upgrade", &upgrade::describe(&cluster.upgrade));
    }
    table.field("mode", &cluster.mode);
    table.field("dispatcher", cluster.dispatcher.as_deref().unwrap_or("none"));
    table.field("epoch", &cluster.epoch.to_string());
    table.field("generation", &cluster.generation.to_string());
    table.field("nodes online", &format!("{} of {}", cluster.nodes.online, cluster.nodes.registered));
    let availability = match (cluster.on_one_machine, cluster.high_availability) {
        (true, _) => "no, all nodes share one machine",
        (false, true) => "yes",
        (false, false) => "no",
    };
    table.field("high availability", availability);
    table.field("survives", &cluster.survives);
    for (index, candidate) in cluster.succession.iter().enumerate() {
        let name = if index == 0 { "next dispatcher" } else { " " };
        table.field(name, &format!("{}. {}: {}", index + 1, candidate.name, candidate.why));
    }
    table.print()
}

async fn authority(printer: Printer, client: &Client) -> Result<(), Failure> {
    let response = client.send(&Request::get("/v1/cluster/ca")).await?;
    let authority = Authority::parse(&String::from_utf8_lossy(&response.body)).map_err(|error| {
        Failure::Local(format!("the node didn't send a valid CA certificate: {error}; check its log"))
    })?;
    let fingerprints = authority.fingerprints();
    match printer.format {
        Format::Json | Format::Jsonl => {
            printer.line(&json!({ "pem": authority.pem(), "fingerprints": fingerprints }).to_string())
        }
        Format::Quiet => fingerprints.iter().try_for_each(|fingerprint| printer.line(fingerprint)),
        Format::Table => {
            printer.bytes(authority.pem().as_bytes())?;
            printer.note(&format!("SHA-256 fingerprint: {}", fingerprints.join(" and ")));
            Ok(())
        }
    }
}

async fn handover(printer: Printer, client: &Client, to: Option<String>) -> Result<(), Failure> {
    let body = match &to {
        Some(name) => json!({ "to": name }),
        None => json!({}),
    };
    let response = client.send(&Request::post("/v1/cluster:handover", body.to_string())).await?;
    match printer.format {
        Format::Json | Format::Jsonl => return printer.json(&response),
        Format::Quiet | Format::Table => {}
    }
    let cluster: types::Cluster = client.send(&Request::get("/v1/cluster")).await?.json()?;
    let dispatcher = cluster.dispatcher.as_deref().map(one_line);
    match dispatcher {
        dispatcher if printer.format == Format::Quiet => printer.line(dispatcher.as_deref().unwrap_or("nobody yet")),
        Some(name) => printer.line(&format!("the dispatcher is {name}, epoch {}", cluster.epoch)),
        None => printer.line("no dispatcher has been elected yet; see `relais cluster status`"),
    }
}
