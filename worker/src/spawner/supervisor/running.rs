//! What the spawner knows of a job that runs.

use crate::spawner::clean_ups::Lifeline;
use crate::spawner::clock::boot_ms;
use crate::spawner::grace::GracePeriod;
use crate::spawner::launcher::Launch;
use crate::spawner::messages::LeftRunning;
use crate::spawner::processes::{self, AttemptTag};
use crate::spawner::starts::Start;
use rustix::process::{Signal, WaitStatus};

#[derive(Default)]
pub(super) struct Running {
    pub(super) pid: i32,
    pub(super) start: Start,
    /// When it first got SIGKILL.
    pub(super) killed_at_ms: Option<u64>,
    pub(super) tag: Option<AttemptTag>,
    pub(super) leased: bool,
    pub(super) signalled: bool,
    pub(super) fenced: bool,
    /// Whether the processes that it leaves running may go on.
    pub(super) keeps: bool,
    pub(super) left_running: LeftRunning,
    /// The launcher that starts its command, if it needs one.
    pub(super) launch: Option<Launch>,
    /// The locked file without which its container ends.
    pub(super) lifeline: Option<Lifeline>,
    /// Set between SIGTERM and SIGKILL.
    pub(super) grace: Option<GracePeriod>,
    /// How its first process has ended, while the others use the grace period.
    pub(super) leader_status: Option<WaitStatus>,
    /// How many processes of the machine were killed for memory before it started.
    pub(super) memory_kills: u64,
}

impl Running {
    /// Sends a signal to its processes.
    pub(super) fn signal(&mut self, signal: Signal) {
        match &self.grace {
            Some(grace) => grace.signal(signal),
            None => processes::signal_group(self.pid, signal.as_raw()),
        }
        if signal == Signal::KILL {
            self.killed_at_ms.get_or_insert_with(boot_ms);
            self.grace = None;
            self.lifeline = None;
        }
    }
}
