//! Runs the command of `relais start --health-command`. While it fails, this node is unfit.

use crate::base::fitness::Trouble;
use crate::base::node::Node;
use crate::base::vital;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::process::Command;

/// The pause between two checks.
const INTERVAL: Duration = Duration::from_secs(2);
/// A command that takes longer has failed.
const LIMIT: Duration = Duration::from_secs(10);

/// Checks once, and then for as long as the node runs. Returns after the first check.
pub(crate) async fn start(node: Arc<Node>, command: String) {
    check(&node, &command).await;
    vital::spawn(&node.runtime.clone(), "health command", async move {
        loop {
            tokio::time::sleep(INTERVAL).await;
            check(&node, &command).await;
        }
    });
}

async fn check(node: &Node, command: &str) {
    let failure = run(command).await.err().map(|why| format!("its health command {why}"));
    node.fitness.note(Trouble::HealthCommand, failure);
}

async fn run(command: &str) -> Result<(), String> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", command]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
    let mut child = shell.spawn().map_err(|error| format!("could not be started: {error}"))?;
    let Ok(ended) = tokio::time::timeout(LIMIT, child.wait()).await else {
        // An error means that the command has just ended.
        child.id().map(|pid| killpg(Pid::from_raw(pid as i32), Signal::SIGKILL));
        return Err(format!("took longer than {} s", LIMIT.as_secs()));
    };
    match ended.map_err(|error| format!("returned no exit status: {error}"))?.code() {
        Some(0) => Ok(()),
        Some(code) => Err(format!("failed with exit code {code}")),
        None => Err("was killed by a signal".to_owned()),
    }
}
