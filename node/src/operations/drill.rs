//! Drills: injects a fault into this node, or asks another node to do so, if the cluster's settings allow it.
//!
//! The process injects the faults into itself:
//!
//! - *Kill* replaces the running program by a short sleep and then by the node again, with the same arguments. All
//!   threads, memory, sockets and locks are gone at once, as after `kill -9`. But the process id remains, so a service
//!   manager does not have to restart anything.
//! - *Pause* stops the process with SIGSTOP. A child process sleeps and then sends SIGCONT.
//! - *Restart* stops the node in order, and then starts it again in the same process.
//! - *Cut* cuts the connections to all other nodes for a while.

use crate::base::node::Node;
use crate::base::restart;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use relais_api::DRILL_MS_MAX;
use relais_host::failure::OperationFailed;
use relais_protocol::ids::NodeId;
use relais_protocol::message::{Call, DrillFault};
use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The hidden subcommand that sleeps and then starts the node again: `__rise MS ARGS…`.
pub(crate) const RESTART_COMMAND: &str = "__rise";
/// The hidden subcommand that sleeps and then continues a stopped process: `__wake PID MS`.
pub(crate) const RESUME_COMMAND: &str = "__wake";

/// The delay before a fault, so that the request is answered first.
const FAULT_DELAY: Duration = Duration::from_millis(100);
/// Time for another node to accept a fault.
const ACCEPT_LIMIT: Duration = Duration::from_secs(3);

/// Injects a fault into the node `at`, which may be this or another one.
pub(crate) async fn start_at(
    node: Arc<Node>,
    at: NodeId,
    fault: DrillFault,
    for_ms: u64,
) -> Result<(), OperationFailed> {
    if at == node.id {
        return start(&node, fault, for_ms);
    }
    node.ask(at, &Call::Drill { fault, for_ms }, ACCEPT_LIMIT).await.map(drop)
}

/// Injects a fault into this node after a short delay, if the cluster's settings allow drills.
pub(crate) fn start(node: &Arc<Node>, fault: DrillFault, for_ms: u64) -> Result<(), OperationFailed> {
    if !node.ledger.read().settings().drill {
        let why = "this cluster does not allow drills; enable them with `relais cluster set drill=on`";
        return Err(OperationFailed::Refused(why.to_owned()));
    }
    let duration = Duration::from_millis(for_ms.min(DRILL_MS_MAX));
    tracing::warn!(?fault, ?duration, "injecting a fault into this node, for a drill");
    let shared = node.clone();
    node.runtime.spawn(async move {
        sleep(FAULT_DELAY).await;
        inject(&shared, fault, duration).await;
    });
    Ok(())
}

async fn inject(node: &Node, fault: DrillFault, duration: Duration) {
    let failed = match fault {
        DrillFault::Kill => Some(kill_and_restart(duration)),
        DrillFault::Pause => tokio::task::spawn_blocking(move || pause(duration))
            .await
            .map_or_else(|error| Some(error.into()), Result::err),
        DrillFault::Restart => request_restart().err(),
        DrillFault::Cut => {
            if let Some(transport) = node.transport().filter(|transport| transport.simulate_partition(true)) {
                sleep(duration).await;
                transport.simulate_partition(false);
            }
            None
        }
    };
    if let Some(error) = failed {
        tracing::error!(%error, ?fault, "could not inject the drill's fault");
    }
}

/// Ends all work of this process at once, and starts it again after `delay`. Returns only if that failed.
#[must_use]
fn kill_and_restart(delay: Duration) -> io::Error {
    crate::base::logging::flush();
    match restart::program() {
        Ok(program) => {
            let arguments = std::env::args_os().skip(1);
            Command::new(program).arg(RESTART_COMMAND).arg(delay.as_millis().to_string()).args(arguments).exec()
        }
        Err(error) => error,
    }
}

/// The main function of [`RESTART_COMMAND`].
pub(crate) fn restart_main() -> ExitCode {
    let mut arguments = std::env::args_os().skip(2);
    let delay_ms = number(arguments.next()).unwrap_or(0);
    std::thread::sleep(Duration::from_millis(delay_ms.min(DRILL_MS_MAX)));
    restart::start_again(arguments)
}

/// Stops this process for `duration`. Returns when it continues.
///
/// # Errors
/// The child process can't be started, or the signal is refused.
fn pause(duration: Duration) -> io::Result<()> {
    let this_process = Pid::this();
    let mut child = Command::new(restart::program()?)
        .args([RESUME_COMMAND, &this_process.to_string(), &duration.as_millis().to_string()])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()?;
    kill(this_process, Signal::SIGSTOP)?;
    // The child has ended already. This only removes its entry in the process table.
    child.wait().map(|_| ())
}

/// The main function of [`RESUME_COMMAND`].
pub(crate) fn resume_main() -> ExitCode {
    let mut arguments = std::env::args_os().skip(2);
    let (Some(pid), Some(delay_ms)) = (number(arguments.next()), number(arguments.next())) else {
        return ExitCode::FAILURE;
    };
    std::thread::sleep(Duration::from_millis(delay_ms.min(DRILL_MS_MAX)));
    let pid = i32::try_from(pid).map(Pid::from_raw);
    match pid.map(|pid| kill(pid, Signal::SIGCONT)) {
        Ok(Ok(())) => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

/// Stops the node in order, and then starts it again.
///
/// # Errors
/// The signal is refused.
fn request_restart() -> io::Result<()> {
    restart::set_requested(true);
    Ok(kill(Pid::this(), Signal::SIGTERM)?)
}

fn number(argument: Option<OsString>) -> Option<u64> {
    argument?.to_str()?.parse().ok()
}
