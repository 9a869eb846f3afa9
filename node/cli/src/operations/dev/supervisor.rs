//! Starts, restarts and stops the processes of all nodes.
//!
//! - A node that is killed, or fails after the cluster has started, is restarted after a second.
//! - A node that exits with code 0 was told to stop, and one with code 77 was removed from the cluster: neither is
//!   restarted.
//! - A node that fails immediately several times in a row is not restarted.
//! - If a node exits before the cluster has started, `relais dev` ends: the settings are wrong, and a retry won't help.

use crate::operations::dev::plan::{NodePlan, Plan, StartMode};
use crate::operations::dev::process::{Exit, NodeProcess};
use crate::operations::dev::startup::JoinToken;
use crate::shared::failure::Failure;
use crate::shared::output::Printer;
use nix::sys::signal::Signal;
use relais_protocol::nodes::node::EXIT_REMOVED;
use std::path::PathBuf;
use std::time::Duration;
use tokio::process::Command;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, sleep_until, timeout_at};

const RESTART_DELAY: Duration = Duration::from_secs(1);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const JOB_STOP_VARIABLE: &str = "RELAIS_STOP_TIMEOUT";
/// How long running jobs may continue after Ctrl-C. It is shorter than on a real node, because somebody is waiting at the terminal.
const JOB_STOP_TIMEOUT: &str = "1s";
/// A node that runs for less than this has failed immediately.
const MIN_UPTIME: Duration = Duration::from_secs(5);
/// After this many immediate failures in a row, a node is not restarted.
const MAX_IMMEDIATE_FAILURES: u32 = 5;
/// These settings are given to each node as flags. The nodes must not inherit them from the environment.
const REMOVED_VARIABLES: [&str; 11] = [
    "RELAIS_NAME",
    "RELAIS_DATA_DIR",
    "RELAIS_HTTP",
    "RELAIS_LISTEN",
    "RELAIS_ADVERTISE",
    "RELAIS_ADVERTISE_HTTP",
    "RELAIS_WITNESS",
    "RELAIS_WORKER_ONLY",
    "RELAIS_EPHEMERAL",
    "RELAIS_JOIN",
    "RELAIS_JOIN_TOKEN",
];

/// The processes of all nodes.
pub(super) struct Supervisor {
    program: PathBuf,
    plan: Plan,
    printer: Printer,
    /// The state of each node, in the order of the plan.
    nodes: Vec<NodeState>,
    join_token: Option<JoinToken>,
    started: bool,
    exits: UnboundedReceiver<Exit>,
    exit_sender: UnboundedSender<Exit>,
}

/// The state of a node's process.
#[derive(Default)]
struct NodeState {
    process: Option<NodeProcess>,
    started_at: Option<Instant>,
    restart_at: Option<Instant>,
    /// The number of immediate failures in a row.
    immediate_failures: u32,
    is_removed: bool,
}

/// The state of all processes together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    /// A process runs or will be started.
    Running,
    /// No process runs, and none will be started.
    AllEnded,
}

impl Supervisor {
    /// Creates a supervisor that runs `program` for each node. It starts no process yet.
    pub(super) fn new(program: PathBuf, plan: Plan, printer: Printer) -> Self {
        let (exit_sender, exits) = unbounded_channel();
        let nodes = plan.nodes.iter().map(|_| NodeState::default()).collect();
        Self { program, plan, printer, nodes, join_token: None, started: false, exits, exit_sender }
    }

    pub(super) fn plan(&self) -> &Plan {
        &self.plan
    }

    /// Returns the nodes that haven't turned out to be removed from the cluster.
    pub(super) fn members(&self) -> Vec<NodePlan> {
        let nodes = self.plan.nodes.iter().zip(&self.nodes);
        nodes.filter(|(_, state)| !state.is_removed).map(|(node, _)| node.clone()).collect()
    }

    /// Tells the supervisor that the cluster has started. From now on, it restarts failed nodes.
    pub(super) fn startup_finished(&mut self) {
        self.started = true;
    }

    /// Starts the nodes that need no join token.
    pub(super) fn start_first(&mut self) -> Result<(), Failure> {
        self.start_where(|node| node.start != StartMode::Join)
    }

    /// Starts the nodes that join the cluster.
    pub(super) fn start_joining(&mut self, token: Option<JoinToken>) -> Result<(), Failure> {
        self.join_token = token;
        self.start_where(|node| node.start == StartMode::Join)
    }

    fn start_where(&mut self, is_selected: impl Fn(&NodePlan) -> bool) -> Result<(), Failure> {
        for index in 0..self.plan.nodes.len() {
            if is_selected(&self.plan.nodes[index]) {
                self.start(index)?;
            }
        }
        Ok(())
    }

    fn start(&mut self, index: usize) -> Result<(), Failure> {
        let command = self.command(index);
        let prefix = line_prefix(self.printer, index, &self.plan.nodes[index].name);
        let process = NodeProcess::start(command, index, &prefix, self.exit_sender.clone()).map_err(|error| {
            Failure::Local(format!("can't start {}: {error}; check that the binary exists", self.program.display()))
        })?;
        let node = &mut self.nodes[index];
        node.process = Some(process);
        node.started_at = Some(Instant::now());
        node.restart_at = None;
        Ok(())
    }

    fn command(&self, index: usize) -> Command {
        let node = &self.plan.nodes[index];
        let mut command = Command::new(&self.program);
        for variable in REMOVED_VARIABLES {
            command.env_remove(variable);
        }
        if std::env::var_os(JOB_STOP_VARIABLE).is_none() {
            command.env(JOB_STOP_VARIABLE, JOB_STOP_TIMEOUT);
        }
        command.args(["start", "--exit-with-stdin", "--name", &node.name]).arg("--data-dir").arg(&node.data_dir);
        command.args(["--http", &node.http.to_string()]);
        command.args(["--listen", &node.quic.to_string(), "--advertise", &node.quic.to_string()]);
        if let Some(slots) = self.plan.slots {
            command.args(["--slots", &slots.to_string()]);
        }
        if let Some(token) = self.join_token.as_ref().filter(|_| !node.has_state()) {
            // The secret is not an argument, because all users of the machine can see the arguments of processes.
            command.args(["--join", &token.address]).env("RELAIS_JOIN_TOKEN", &token.secret);
        }
        command
    }

    /// Waits until a process ends or is due for a restart, and handles that.
    ///
    /// # Errors
    /// If a node exits before the cluster has started, or can't be restarted.
    pub(super) async fn next(&mut self) -> Result<Status, Failure> {
        let next_restart = self.nodes.iter().filter_map(|node| node.restart_at).min();
        let restart_due = async {
            match next_restart {
                Some(at) => sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        let exit = tokio::select! {
            exit = self.exits.recv() => exit,
            () = restart_due => None,
        };
        match exit {
            Some(exit) => self.handle_exit(&exit)?,
            None => self.restart_due_nodes()?,
        }
        let any_running = self.nodes.iter().any(|node| node.process.is_some() || node.restart_at.is_some());
        let joining_later = !self.started && self.plan.joining_nodes() > 0 && self.join_token.is_none();
        Ok(if any_running || joining_later { Status::Running } else { Status::AllEnded })
    }

    fn restart_due_nodes(&mut self) -> Result<(), Failure> {
        for index in 0..self.nodes.len() {
            if self.nodes[index].restart_at.is_some_and(|at| at <= Instant::now()) {
                self.start(index)?;
                tell!("dev: restarted {}", self.plan.nodes[index].name);
            }
        }
        Ok(())
    }

    fn handle_exit(&mut self, exit: &Exit) -> Result<(), Failure> {
        let name = &self.plan.nodes[exit.node].name;
        let node = &mut self.nodes[exit.node];
        node.process = None;
        let immediate = node.started_at.is_some_and(|started_at| started_at.elapsed() < MIN_UPTIME);
        node.immediate_failures = if immediate { node.immediate_failures + 1 } else { 0 };
        let description = format!("{name} (pid {}) {}", exit.pid, exit.describe());
        let code = exit.status.code();
        node.is_removed = code == Some(i32::from(EXIT_REMOVED));
        if let Some(code) = code
            && !self.started
            && !node.is_removed
        {
            let reason = exit.last_lines.last().map_or("no error was logged", String::as_str);
            return Err(Failure::Local(format!(
                "{name} exited with code {code} before the cluster started: {reason}; fix this and try again"
            )));
        }
        if code == Some(0) {
            tell!("dev: {description}; the shutdown was requested, so the node won't be restarted");
        } else if node.is_removed {
            tell!("dev: {description}; it was removed from the cluster, so it won't be restarted");
        } else if node.immediate_failures >= MAX_IMMEDIATE_FAILURES {
            tell!(
                "dev: {description}; it failed {MAX_IMMEDIATE_FAILURES} times in a row, so it won't be restarted; last output:"
            );
            print_last_lines(exit);
        } else {
            let last_lines = if exit.last_lines.is_empty() { "" } else { "; last output:" };
            tell!("dev: {description}; restarting it in {} s{last_lines}", RESTART_DELAY.as_secs());
            print_last_lines(exit);
            node.restart_at = Some(Instant::now() + RESTART_DELAY);
        }
        Ok(())
    }

    /// Stops all nodes with SIGTERM, and kills those that still run after ten seconds, or as soon as `hurry` returns.
    pub(super) async fn stop(&mut self, hurry: impl Future<Output = ()>) {
        for node in &mut self.nodes {
            node.restart_at = None;
            if let Some(process) = &node.process {
                // Nodes that stop together warn about each other's absence.
                process.mute();
                process.signal(Signal::SIGTERM);
            }
        }
        if self.running() > 0 {
            self.printer.note("dev: stopping all nodes; press Ctrl-C again to kill them");
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        tokio::select! {
            () = self.wait_for_exits(deadline) => {}
            () = hurry => {}
        }
        for (node, plan) in self.nodes.iter().zip(&self.plan.nodes) {
            if let Some(process) = &node.process {
                tell!("dev: {} (pid {}) did not stop in time; killing it", plan.name, process.pid);
                process.signal(Signal::SIGKILL);
            }
        }
        self.wait_for_exits(Instant::now() + STOP_TIMEOUT).await;
    }

    async fn wait_for_exits(&mut self, deadline: Instant) {
        while self.running() > 0 {
            match timeout_at(deadline, self.exits.recv()).await {
                Ok(Some(exit)) => self.nodes[exit.node].process = None,
                Ok(None) | Err(_) => return,
            }
        }
    }

    fn running(&self) -> usize {
        self.nodes.iter().filter(|node| node.process.is_some()).count()
    }
}

fn print_last_lines(exit: &Exit) {
    for line in &exit.last_lines {
        tell!("dev:   {line}");
    }
}

/// Returns the node's name as a prefix for its output, with a colour of its own.
fn line_prefix(printer: Printer, index: usize, name: &str) -> String {
    if printer.colour && printer.error_terminal {
        // Cyan, yellow, green, magenta, blue, red.
        let colour = [36, 33, 32, 35, 34, 31][index % 6];
        format!("\x1b[{colour}m{name} |\x1b[0m ")
    } else {
        format!("{name} | ")
    }
}

#[cfg(test)]
mod tests;
