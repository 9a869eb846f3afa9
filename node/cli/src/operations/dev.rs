//! `relais dev`: runs a cluster on this machine, with one process for each node.
//!
//! ```text
//! plan ──► check ports ──► start nodes that need no token ──► get join token ──► start the others
//!                              │ a process dies: restart it            │
//!                              └───────── until Ctrl-C ◄──────── cluster complete: print its nodes
//! ```
//!
//! The nodes are processes of this program, run as `relais start`. `dev` watches their exit codes and uses their HTTP
//! API, like any other client. Each node holds the other end of a pipe and stops when it closes, so no node outlives
//! `dev`.

mod demo;
mod plan;
mod process;
mod startup;
mod supervisor;

use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use crate::shared::signals::StopSignals;
use demo::Demo;
use plan::{NodePlan, Plan};
use startup::StartedCluster;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use supervisor::{Status, Supervisor};

/// Run a cluster on this machine, for development and tests
#[derive(clap::Args)]
#[command(after_help = "\
The nodes are named n1, n2, …, and each runs as a separate process. Their HTTP ports count up from
--http, and their QUIC ports from --listen. The cluster's state is saved in the data directory, so
the next `relais dev` picks up where you left off.

Ctrl-C stops all nodes. They log only warnings and errors unless you set RELAIS_LOG=info. A killed
node restarts after one second. To keep a node down, use `kill -STOP`.

Examples:
  relais dev
  relais dev --demo
  relais dev --nodes 1 --slots 8
  relais dev --http 127.0.0.1:8700 --listen 127.0.0.1:8800 --data-dir /tmp/other")]
pub(crate) struct Dev {
    /// Load example workflows and jobs. Their files are written to the `demo` subdirectory of the data directory
    #[arg(long)]
    demo: bool,
    /// The number of nodes [default: 3, or the number already in the data directory]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..=16))]
    nodes: Option<u16>,
    /// The HTTP address of the first node
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:7700")]
    http: SocketAddr,
    /// The QUIC address of the first node
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:7800")]
    listen: SocketAddr,
    /// The directory where the nodes store their data
    #[arg(long, value_name = "DIR", default_value = "./relais-data")]
    data_dir: PathBuf,
    /// How many jobs each node can run at once [default: one per core]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(0..=100_000))]
    slots: Option<u32>,
    /// Read the API token from this file, if the cluster requires one [default: the token in RELAIS_TOKEN]
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
}

impl Dev {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let program = std::env::current_exe().map_err(|error| {
            Failure::Local(format!("can't find the path of this binary: {error}; run it using its full path"))
        })?;
        let plan = Plan::new(self.nodes, self.http, self.listen, &self.data_dir, self.slots)?;
        plan.check_ports()?;
        create_ignored_folder(&self.data_dir);

        let printer = Printer::new(Format::Table);
        let options = ClientOptions {
            addr: plan.nodes.iter().filter_map(|node| node.http.to_string().parse().ok()).collect(),
            context: None,
            ca: None,
            token_file: self.token_file,
            output: Format::Table,
            retry_for: startup::TIMEOUT,
        };
        let demo = self.demo.then(|| Demo::new(&program, &self.data_dir, &options)).transpose()?;
        let mut signals = StopSignals::listen()?;
        let mut supervisor = Supervisor::new(program, plan, printer);
        let result = run_cluster(&mut supervisor, &options, printer, demo, &mut signals).await;
        supervisor.stop(signals.recv()).await;
        result.map(|()| 0)
    }
}

/// The folder is often inside a project, and gets private keys. One that exists may have the user's own files, and stays as it is.
fn create_ignored_folder(folder: &Path) {
    // If this fails, the first node fails too, and says why.
    if !folder.exists() && std::fs::create_dir_all(folder).is_ok() {
        let _ = std::fs::write(folder.join(".gitignore"), "*\n");
    }
}

/// Starts the cluster and keeps it running until a signal comes, or no process is left.
async fn run_cluster(
    supervisor: &mut Supervisor,
    options: &ClientOptions,
    printer: Printer,
    mut demo: Option<Demo>,
    signals: &mut StopSignals,
) -> Result<(), Failure> {
    supervisor.start_first()?;
    let needs_token = supervisor.plan().joining_nodes() > 0;
    let mut join_token = Some(Box::pin(startup::join_token(options.clone(), needs_token)));
    let mut members = Vec::new();
    let mut complete = None;
    let mut filling = None;
    loop {
        tokio::select! {
            () = signals.recv() => return Ok(()),
            status = supervisor.next() => match status? {
                Status::Running if complete.is_some() && supervisor.members() != members => {
                    members = supervisor.members();
                    complete = Some(Box::pin(startup::until_complete(options.clone(), members.clone())));
                }
                Status::Running => {}
                Status::AllEnded => {
                    return Err(Failure::Local("all nodes exited; see their output above for the reason".to_owned()));
                }
            },
            token = async { join_token.as_mut().expect("guarded").await }, if join_token.is_some() => {
                join_token = None;
                supervisor.start_joining(token?)?;
                members = supervisor.members();
                complete = Some(Box::pin(startup::until_complete(options.clone(), members.clone())));
            }
            cluster = async { complete.as_mut().expect("guarded").await }, if complete.is_some() => {
                complete = None;
                supervisor.startup_finished();
                print_cluster(printer, &members, &cluster?)?;
                filling = demo.take().map(|demo| Box::pin(demo.fill()));
            }
            filled = async { filling.as_mut().expect("guarded").await }, if filling.is_some() => {
                filling = None;
                match filled {
                    Ok(guide) => printer.line(&guide)?,
                    Err(failure) => failure.print(),
                }
            }
        }
    }
}

fn print_cluster(printer: Printer, members: &[NodePlan], cluster: &StartedCluster) -> Result<(), Failure> {
    printer.line(&cluster.summary)?;
    let mut table = Table::new(printer, &["NAME", "ROLE", "PID", "URL"]);
    for node in members {
        let row = cluster.nodes.iter().find(|row| row.name == node.name);
        let role = row.map_or("-", |row| row.role.as_str());
        let pid = row.map(|row| row.pid).map_or_else(|| "-".to_owned(), |pid| pid.to_string());
        table.row([node.name.as_str(), role, &pid, &format!("http://{}", node.http)]);
    }
    table.print()?;
    let first = members.first().expect("the cluster has a node").http;
    let addresses: Vec<String> = members.iter().map(|node| node.http.to_string()).collect();
    printer.line(&format!(
        "\nOpen http://{first} in a browser, or try this in another terminal:\n  export RELAIS_ADDR={}\n  \
         relais submit --follow -- echo hello\nCtrl-C stops all nodes.",
        addresses.join(",")
    ))
}
