//! `relais cluster upgrade`: replaces the program of one node after the other, or finishes the upgrade.

mod health;
mod machine;

use crate::operations::nodes::post_action;
use crate::operations::nodes::removal::drain_and_wait;
use crate::shared::failure::{Failure, one_line};
use crate::shared::output::humanize::utc_time;
use crate::shared::output::{Format, Printer};
use health::retry;
use machine::Machine;
use relais_client::{Client, Request, types};
use relais_protocol::feature::{OLDEST_PEER_RULES, rules_of, version_of};
use relais_protocol::time::parse_duration_ms;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Upgrade the binary on every node, one node at a time
#[derive(clap::Args)]
#[command(after_help = "\
Each node finishes its jobs, and then restarts with the new binary, keeping its process id. The old
binary is kept next to the new one as NAME.previous. The command stops at the first unhealthy node.
Run it again to continue, or run it with the old binary to roll back.

You can roll back until the upgrade is finished, which happens once all nodes have run the new
version for an hour, or when you pass --finish. New features are disabled until then.

Examples:
  relais cluster upgrade --binary ./relais
  relais cluster upgrade --binary ./relais --ssh 'ssh root@{node}'
  relais cluster upgrade --finish")]
pub(super) struct Upgrade {
    /// The new binary
    #[arg(long, value_name = "FILE", required_unless_present = "finish")]
    binary: Option<PathBuf>,
    /// The command for connecting to a node's machine; {node} is replaced with the node's name [default: all nodes are local]
    #[arg(long, value_name = "COMMAND", requires = "binary")]
    ssh: Option<String>,
    /// How long to wait for each node to stop, and then to become healthy again
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = parse_duration_ms)]
    node_timeout: u64,
    /// Enable the new version's features now; you can't roll back afterwards
    #[arg(long)]
    finish: bool,
}

impl Upgrade {
    pub(super) async fn run(self, printer: Printer, client: &Client) -> Result<(), Failure> {
        check_running_versions(client).await?;
        if let Some(binary) = &self.binary {
            self.replace_all(printer, client, binary).await?;
        }
        if self.finish {
            client.send(&Request::post("/v1/cluster:finish-upgrade", String::new())).await?;
        }
        let response = client.send(&Request::get("/v1/cluster")).await?;
        match (printer.format, response.json::<types::Cluster>()?.upgrade) {
            (Format::Json | Format::Jsonl, _) => printer.json(&response),
            (Format::Table, upgrade) => printer.line(&one_line(&format!("the upgrade is {}", describe(&upgrade)))),
            (Format::Quiet, _) => Ok(()),
        }
    }

    async fn replace_all(&self, printer: Printer, client: &Client, binary: &Path) -> Result<(), Failure> {
        let tell = |text: String| if printer.format == Format::Table { printer.line(&one_line(&text)) } else { Ok(()) };
        let (absent, mut nodes): (Vec<_>, Vec<_>) =
            health::nodes(client).await?.into_iter().partition(health::is_absent);
        // So the role moves only once.
        nodes.sort_by_key(|node| node.role.starts_with("dispatcher"));
        let machines =
            nodes.iter().map(|node| Machine::of(node, self.ssh.as_deref())).collect::<Result<Vec<_>, _>>()?;
        for (node, machine) in nodes.iter().zip(machines) {
            health::check_all(client, &nodes).await?;
            let Some(version) = machine.copy(binary).await? else {
                tell(format!("{} is already running this binary", node.name))?;
                continue;
            };
            let replaced = self.replace(printer, client, node, &machine, &version).await;
            machine.clean_up().await;
            replaced?;
            tell(format!("{} is now running version {version}", node.name))?;
        }
        absent.iter().try_for_each(|node| tell(format!("{} isn't running; replace its binary manually", node.name)))
    }

    /// Restarts a node with the program that was copied to its machine.
    async fn replace(
        &self,
        printer: Printer,
        client: &Client,
        node: &types::Node,
        machine: &Machine,
        version: &str,
    ) -> Result<(), Failure> {
        let (name, limit) = (&node.name, Duration::from_millis(self.node_timeout));
        check_version(client, version).await?;
        drain_and_wait(printer, client, name).await?;
        let restarted = async {
            // The jobs may have taken hours.
            check_version(client, version).await?;
            health::check_all(client, &[]).await?;
            machine.install().await?;
            machine.signal().await?;
            machine.wait_for_restart(limit).await?;
            health::wait_until_well(client, name, version, limit).await
        };
        restarted.await.map_err(|failure| {
            Failure::Local(format!(
                "the upgrade stopped at {name}: {failure}. Check the node's log; if the binary was already replaced, the \
                 old binary is at {}.previous. Once the node is healthy, run `relais node undrain {name}`, then run \
                 this command again",
                machine.program()
            ))
        })?;
        if !node.draining {
            retry(limit, async || post_action(client, name, "undrain").await).await?;
        }
        Ok(())
    }
}

/// Refuses a cluster with running nodes that can't work together with this version.
async fn check_running_versions(client: &Client) -> Result<(), Failure> {
    let nodes = health::nodes(client).await?;
    let is_old = |node: &&types::Node| !health::is_absent(node) && rules_of(&node.version) < OLDEST_PEER_RULES;
    nodes.iter().find(is_old).map_or(Ok(()), |node| {
        let version = &node.version;
        Err(Failure::Local(format!(
            "{} is running version {version}, which can't run in the same cluster as this version of Relais; stop all \
             nodes and restart them with the new binary, or upgrade to version {} first",
            node.name,
            version_of(OLDEST_PEER_RULES)
        )))
    })
}

/// Refuses a version that can't read the data of the cluster, or can't work beside the version that it can go back to.
async fn check_version(client: &Client, version: &str) -> Result<(), Failure> {
    match client.send(&Request::get("/v1/cluster")).await?.json::<types::Cluster>()?.upgrade {
        upgrade if rules_of(version) < rules_of(&upgrade.oldest_version) => Err(Failure::Local(format!(
            "the cluster can't roll back to version {version}, because it contains data from a newer version; use {} or later",
            upgrade.oldest_version
        ))),
        upgrade if rules_of(version) > rules_of(&upgrade.oldest_version) + 1 => Err(Failure::Local(format!(
            "the upgrade from version {} is not finished; remove the nodes that are still on that version, then run `relais \
             cluster upgrade --finish`. Alternatively, stop all nodes and restart them with the new binary",
            upgrade.oldest_version
        ))),
        _ => Ok(()),
    }
}

/// Says whether the upgrade is finished, and what it waits for.
pub(super) fn describe(upgrade: &types::Upgrade) -> String {
    if upgrade.finished {
        return "finished".to_owned();
    }
    let when = upgrade.finishes_at.as_ref().map(|at| format!("at {}", utc_time(at)));
    format!(
        "not finished: you can still roll back to {}, and new features are disabled. The upgrade will finish \
         automatically {}, or you can run `relais cluster upgrade --finish`",
        upgrade.oldest_version,
        when.as_deref().unwrap_or("once all nodes have run the new version for an hour")
    )
}
