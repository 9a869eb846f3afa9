//! What the spawner knows of a job that runs.

use super::Supervisor;
use crate::lease::AttemptLease;
use crate::spawner::clean_ups::Lifeline;
use crate::spawner::clock::boot_ms;
use crate::spawner::grace::GracePeriod;
use crate::spawner::launcher::Launch;
use crate::spawner::messages::LeftRunning;
use crate::spawner::processes::{self, AttemptTag};
use crate::spawner::starts::Start;
use crate::spawner::usage;
use relais_protocol::jobs::usage::Usage;
use rustix::process::{Pid, Signal, WaitStatus};

#[derive(Default)]
pub(super) struct Running {
    pub(super) pid: i32,
    pub(super) start: Start,
    /// When it first got SIGKILL.
    pub(super) killed_at_ms: Option<u64>,
    pub(super) tag: Option<AttemptTag>,
    pub(super) lease: Option<AttemptLease>,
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
    /// The CPU time and memory of its ended processes.
    pub(super) usage: Option<Usage>,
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

    /// Kills it, because it has lost its right to run.
    pub(super) fn fence(&mut self) {
        self.fenced = true;
        self.signal(Signal::KILL);
    }
}

impl Supervisor {
    /// Adds the usage of an ended child to its job. Call it before the child is waited for.
    pub(super) fn count_usage(&mut self, pid: i32) {
        let job = match self.tokens.get(&pid) {
            Some(token) => self.running.get_mut(token),
            // After SIGTERM, a shell often ends before the program that has done the work.
            None => {
                let Ok(group) = rustix::process::getpgid(Pid::from_raw(pid)) else { return };
                self.running.values_mut().find(|running| running.pid == group.as_raw_nonzero().get())
            }
        };

        if let Some(job) = job
            && let Some(used) = usage::of_ended_child(pid)
        {
            let total = job.usage.get_or_insert_default();
            total.cpu_ms += used.cpu_ms;
            total.peak_memory_bytes = total.peak_memory_bytes.max(used.peak_memory_bytes);
        }
    }
}
