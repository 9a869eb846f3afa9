//! `relais leave`: takes the node on this machine out of its cluster, in order and for good.

use crate::operations::nodes::removal::{Removal, drain_and_wait};
use crate::shared::args::ClientOptions;
use crate::shared::failure::{Failure, one_line};
use relais_client::{Client, Request, types};
use relais_host::data_dir::{LockedDataDir, is_data_dir};
use relais_host::metrics::machine_id;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time for the node's process to end after it has left.
const END_LIMIT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Permanently remove this machine's node from the cluster
#[derive(clap::Args)]
#[command(after_help = "\
The node stops accepting jobs and finishes the ones it is running. It then hands over its
dispatcher role and its vote, is removed from the cluster, and exits. Another machine can then
reuse its name.

To stop a node temporarily, send it SIGTERM instead. If the machine is already gone, run `relais
node delete NAME` from another machine.

Examples:
  relais leave
  relais leave --purge --yes")]
pub(crate) struct Leave {
    /// Also delete the node's data directory
    #[arg(long)]
    purge: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    options: ClientOptions,
}

impl Leave {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let printer = self.options.printer();
        // A request to another node would make that one leave.
        let first = self.options.addr.first().cloned().into_iter().collect();
        let client = ClientOptions { addr: first, ..self.options.clone() }.client()?;
        let name = local_node(&client).await?;
        let removal = Removal { name: &name, force: false, purge: self.purge, dry_run: false };
        // What prevents it is reported now, and not after the last job.
        Removal { force: true, dry_run: true, ..removal }.send(&client).await?;
        if !self.yes && printer.can_ask() {
            let data = if self.purge { "Its data will be deleted." } else { "Its data will be kept." };
            if !printer.confirm(&format!("Permanently remove {name} from the cluster? {data}"))? {
                tell!("relais: nothing was changed");
                return Ok(1);
            }
        }
        drain_and_wait(printer, &client, &name).await?;
        let response = removal.send(&client).await?;
        let removed: types::NodeRemoved = response.json()?;
        let data_dir = removed.data_dir.unwrap_or_default();
        wait_for_end(Path::new(&data_dir), self.purge).await?;
        let data = if self.purge { "was deleted" } else { "was kept" };
        let sentence = one_line(&format!("{name} left the cluster; its data in {data_dir} {data}"));
        printer.changed(&response, &name, &sentence)?;
        Ok(0)
    }
}

/// Returns the name of the node that responds. It must run on this machine.
async fn local_node(client: &Client) -> Result<String, Failure> {
    let journal: types::Journal = client.send(&Request::get("/v1/cluster/journal")).await?.json()?;
    let node: types::Node = client.send(&Request::get(format!("/v1/nodes/{}", journal.node))).await?.json()?;
    if node.machine == machine_id() {
        return Ok(node.name);
    }
    Err(Failure::Usage(format!(
        "the address {} belongs to node {}, which runs on another machine; run this command there, or remove the node \
         with `relais node delete {}`",
        client.addresses().collect::<Vec<_>>().join(","),
        node.name,
        node.name
    )))
}

/// Waits until the process of the node has ended, and its data is deleted if `purged`.
async fn wait_for_end(data_dir: &Path, purged: bool) -> Result<(), Failure> {
    let deadline = Instant::now() + END_LIMIT;
    loop {
        // If this user can't see the directory, there is nothing to wait for.
        let has_ended = match purged {
            true => !is_data_dir(data_dir),
            false => LockedDataDir::lock(data_dir).map_or_else(|error| !error.is_in_use(), |_| true),
        };
        if has_ended {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(Failure::Local(format!(
                "the node left the cluster, but its process is still using {}; check the node's log",
                data_dir.display()
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
}
