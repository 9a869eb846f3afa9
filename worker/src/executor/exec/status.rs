//! Turns the end of a process into the result of its attempt.

use super::super::{AttemptStatus, StopReason};
use super::diagnosis::Command;
use super::prepare;
use crate::control_groups::MemoryShortage;
use crate::spawner::{Exit, LeftRunning, SpawnError};
use nix::sys::signal::Signal;
use relais_protocol::jobs::job::ErrorKind;
use relais_protocol::size::rough_bytes_text;

/// Explains why the kernel has refused a job a process.
pub(super) const TOO_MANY_PROCESSES: &str =
    "the job reached its limit on processes and threads; start fewer of them, or increase the node's `--job-processes`";

/// The reason why a process was told to end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Cause {
    Timeout(u64),
    StopRequest(StopReason),
    Unhealthy(String),
    /// The node's disk is full, and the attempt takes this many bytes of it.
    FilledDisk(u64),
}

pub(super) fn not_prepared(error: &prepare::PrepareError) -> AttemptStatus {
    match error.is_node_fault() {
        true => AttemptStatus::node_fault(error.to_string()),
        false => AttemptStatus::failed(ErrorKind::Spawn, error.to_string()),
    }
}

/// Returns whether the process was ended by a signal that stops services. A shell reports such an end of its last
/// command with exit code 128 + N.
pub(super) fn ended_by_stop_signal(exit: &Exit) -> bool {
    let signal = exit.signal.or(exit.code.map(|code| code - 128));
    let stops = [Signal::SIGHUP, Signal::SIGINT, Signal::SIGKILL, Signal::SIGTERM];
    stops.iter().any(|stop| signal == Some(*stop as i32))
}

pub(super) fn status_of(
    exit: Result<Exit, SpawnError>,
    cause: Option<Cause>,
    command: &Command,
    node: &str,
) -> AttemptStatus {
    let exit = match exit {
        Ok(exit) => exit,
        Err(SpawnError::Refused { errno, message }) => {
            let message = format!("failed to start `{command}` on node `{node}`: {message}");
            let is_node_fault = errno.is_some_and(prepare::is_resource_shortage);
            return if is_node_fault {
                AttemptStatus::node_fault(message)
            } else {
                AttemptStatus::failed(ErrorKind::Spawn, message)
            };
        }
        Err(error @ SpawnError::SpawnerDied) => match cause {
            Some(Cause::StopRequest(reason)) => return AttemptStatus::stopped(reason),
            _ => return AttemptStatus::node_fault(error.to_string()),
        },
    };
    let cause = if exit.fenced { Some(Cause::StopRequest(StopReason::Fenced)) } else { cause };
    // If the process ended before the signal reached it, its own result counts.
    let cause = cause.filter(|_| exit.signalled || exit.fenced);
    let mut status = match (cause, &exit) {
        (Some(Cause::StopRequest(reason)), _) => AttemptStatus::stopped(reason),
        (Some(Cause::Timeout(ms)), _) => AttemptStatus::timed_out(ms),
        (Some(Cause::Unhealthy(why)), _) => AttemptStatus::failed(ErrorKind::Worker, why),
        (Some(Cause::FilledDisk(bytes)), _) => {
            let size = rough_bytes_text(bytes);
            let message = format!(
                "stopped because the disk on node `{node}` filled up after the job wrote {size}; write large files to another \
                 disk, or free some space"
            );
            AttemptStatus::failed(ErrorKind::Worker, message)
        }
        (None, Exit { memory_shortage: Some(shortage), .. }) => {
            AttemptStatus::failed(ErrorKind::Signal, out_of_memory(*shortage))
        }
        (None, Exit { code: Some(0), .. }) => AttemptStatus::succeeded(),
        (None, Exit { signal: Some(number), .. }) => {
            let name = Signal::try_from(*number).map_or("a real-time signal", Signal::as_str);
            AttemptStatus::failed(ErrorKind::Signal, format!("killed by signal {number} ({name})"))
        }
        (None, Exit { code, .. }) => {
            AttemptStatus::failed(ErrorKind::Exit, format!("exit code {}", code.unwrap_or_default()))
        }
    };

    if let Some((ErrorKind::Exit | ErrorKind::Signal, message)) = &mut status.error {
        if exit.may_have_lacked_memory && exit.memory_shortage.is_none() {
            message.push_str(
                "; probably out of memory: the kernel's OOM killer stopped a process (see `dmesg` on the node)",
            );
        }
        if exit.lacked_processes {
            message.push_str(&format!("; {TOO_MANY_PROCESSES}"));
        }
    }
    AttemptStatus { exit_code: exit.code, signal: exit.signal, ..status }
}

fn out_of_memory(shortage: MemoryShortage) -> String {
    match shortage {
        MemoryShortage::OfJob { limit: 0 } | MemoryShortage::OfNode { limit: 0, .. } => {
            "out of memory: the node's memory was exhausted; reserve memory for the job with `requires.memory`"
                .to_owned()
        }
        MemoryShortage::OfJob { limit } => {
            let limit = rough_bytes_text(limit);
            format!("out of memory: used {limit} of {limit}; if the job needs more, increase `requires.memory`")
        }
        MemoryShortage::OfNode { used, limit } => {
            let of_limit =
                |used| format!("; the job had used {} of {}", rough_bytes_text(used), rough_bytes_text(limit));
            let used = used.map(of_limit).unwrap_or_default();
            format!("out of memory: the node's memory was exhausted{used}; reduce the node's slots or its `--memory`")
        }
    }
}

/// Says which processes were killed because the command had left them running.
pub(super) fn killed_processes(left: &LeftRunning) -> Option<String> {
    let more = left.count.checked_sub(left.first.len()).filter(|more| *more > 0);
    let more = more.map(|more| format!(" and {more} more")).unwrap_or_default();
    let processes = if left.count == 1 { "process" } else { "processes" };
    let first = left.first.join(", ");
    let next_step = "to keep such processes running, set `background` to `keep` in the payload";
    (left.count > 0)
        .then(|| format!("killed {} {processes} that the command left running: {first}{more}; {next_step}", left.count))
}
