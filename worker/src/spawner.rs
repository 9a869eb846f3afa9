//! The spawner: a small process for each node that starts the processes of jobs. If the node dies, the spawner kills
//! them.
//!
//! ```text
//!   node ── Spawner ══ socket pair, frames of requests and events ══ spawner process ── job ── …
//!    ▲                                                               (subreaper)    └── job ── …
//!    └── reads the jobs' stdout and stderr itself: the write ends of the pipes are sent with the requests
//! ```
//!
//! Each job gets its own process group, its umask or 077, default signal dispositions, and no descriptors except the three
//! standard ones. When the leader of the group ends, the spawner kills the rest of the group. It also kills descendants
//! that have left the group, if it can find out which job they belong to. When the socket closes, because the node died
//! or shut down, the spawner kills all descendants and exits. Exception: a job with [`KEEP_VARIABLE`] in its environment
//! may leave processes running. And after a SIGTERM, all processes of a job have its [grace] period.
//!
//! A process with limits gets a [control group](crate::control_groups). It and a process of another user start by a
//! [launcher].
//!
//! The spawner only starts and ends processes. [`crate::executor`] decides which job runs and for how long, and
//! [`crate::output`] stores the output. One thread of the spawner process makes all decisions. It leaves each call that
//! a hung network share could block to other [threads]: the [start](starts) of a process, and some [reads](proc_files) of
//! `/proc`.

mod clean_ups;
mod client;
mod clock;
mod complaints;
mod grace;
pub(crate) mod init;
mod launcher;
mod messages;
mod node_socket;
mod orphans;
mod proc_files;
mod processes;
mod starts;
mod supervisor;
pub(crate) mod threads;
mod usage;

pub use client::{Process, ProcessSpec, SpawnError, Spawner};
pub use clock::boot_ms;
pub use messages::{CleanUp, Exit, LeftRunning, RunAs};
pub use processes::KEEP_VARIABLE;

use std::process::ExitCode;

/// Runs the spawner process, a launcher that it has started, or the [first process of a container](init).
///
/// Call this at the start of `main`, before any thread or
/// runtime exists, with one end of the node's socket pair as standard input. It closes all descriptors above 2. It
/// returns once the other end of the socket is closed and no descendant is left.
///
/// If the node has died and all its jobs are gone, `announce_death` gets the node's last [death notice](Spawner::set_death_notice).
pub fn main(announce_death: impl FnOnce(&str)) -> ExitCode {
    if let Some(code) = init::main() {
        return code;
    }

    let mut last = std::env::args_os().rev();
    if let (Some(file), Some(flag)) = (last.next(), last.next())
        && flag == launcher::FLAG
    {
        return launcher::main(&file);
    }
    match supervisor::serve() {
        Ok(death_notice) => {
            if let Some(notice) = death_notice {
                announce_death(&notice);
            }
            ExitCode::SUCCESS
        }
        Err(error) => {
            complaints::complain(&format!(
                "the spawner process failed: {error}; this process is only meant to be started by a \
                Relais node"
            ));
            ExitCode::from(70)
        }
    }
}
