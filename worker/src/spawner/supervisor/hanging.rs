//! Watches the jobs whose end no signal may announce: those with a slow start, and those that SIGKILL does not end.

use super::Supervisor;
use super::running::Running;
use crate::spawner::clock::boot_ms;
use crate::spawner::processes;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// A process that outlives SIGKILL for this time hangs in the kernel. It will never run its program again.
pub(super) const KILL_LIMIT_MS: u64 = 5_000;

impl Supervisor {
    pub(super) fn may_any_hang(&self) -> bool {
        self.running.values().any(|running| running.start.is_open() || running.killed_at_ms.is_some())
    }

    /// Reports the slow starts that have failed.
    pub(super) fn end_failed_starts(&mut self) {
        let failed: Vec<_> = self
            .running
            .iter_mut()
            .filter_map(|(token, running)| Some((*token, running.start.take_error()?)))
            .collect();

        for (token, error) in failed {
            let Some(running) = self.running.remove(&token) else { continue };
            self.tokens.remove(&running.pid);
            self.never_ran(token, running, error.raw_os_error(), &error.to_string());
        }
    }

    /// Reports a job whose process has ended before it became the command.
    pub(super) fn never_ran(&mut self, token: u64, running: Running, errno: Option<i32>, message: &str) {
        self.orphans.ended(token, running.tag);
        self.clean_ups.forget(token);
        self.failed(token, errno, message);
    }

    /// Ends the jobs whose leader has outlived SIGKILL, so that their slots become free.
    pub(super) fn give_up_on_unkillable(&mut self) {
        let mut overdue = Vec::new();
        for (token, running) in &self.running {
            let Some(killed_at_ms) = running.killed_at_ms else { continue };

            // While the leader hangs, its children don't become orphans. Those outside of its group would go on.
            processes::with_descendants(vec![running.pid]).into_iter().for_each(processes::kill_process);
            self.orphans.of(*token).for_each(processes::kill_process);
            if let Some(group) = self.groups.get(token) {
                group.kill();
            }

            // A leader that has changed its user may never have got the signal, and then still works.
            if boot_ms() >= killed_at_ms + KILL_LIMIT_MS && kill(Pid::from_raw(running.pid), Signal::SIGKILL).is_ok() {
                overdue.push((*token, running.pid));
            }
        }

        for (token, pid) in overdue {
            self.tokens.remove(&pid);
            self.end_job(token, None);
        }
    }
}
