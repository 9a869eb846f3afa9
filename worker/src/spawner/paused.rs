//! Pauses a tree of processes with SIGSTOP, and resumes or kills it later.

use super::processes;
use rustix::process::Signal;
use std::collections::BTreeMap;

/// Processes that were paused. Each has its start time, which tells it from a later process with the same id.
#[derive(Default)]
pub(super) struct PausedProcesses(BTreeMap<i32, Option<u64>>);

impl PausedProcesses {
    /// Pauses `roots` and their descendants. Returns whether it found any new ones. A process can fork until the signal reaches it,
    /// so call this again until it finds none.
    pub(super) fn add(&mut self, roots: Vec<i32>) -> bool {
        let known = self.0.len();
        for pid in processes::with_descendants(roots) {
            self.0.entry(pid).or_insert_with(|| {
                processes::signal_process(pid, Signal::STOP);
                processes::start_time(pid)
            });
        }
        self.0.len() > known
    }

    /// Resumes all of them, except those that have their own leases, such as the tasks of a Python worker. Those leases may have
    /// expired during the pause, so their worker decides.
    pub(super) fn resume(&mut self) {
        let marked = self.0.keys().copied().filter(|pid| processes::is_marked_to_stay_paused(*pid));
        let left_paused = processes::with_descendants(marked.collect());
        self.0.retain(|pid, _| !left_paused.contains(pid));
        self.release(Signal::CONT);
    }

    pub(super) fn kill(&mut self) {
        self.release(Signal::KILL);
    }

    fn release(&mut self, signal: Signal) {
        // Children usually have higher ids. They go first, so that a shell or `sudo` doesn't see them stopped.
        for (pid, start_time) in std::mem::take(&mut self.0).into_iter().rev() {
            let is_same_process = start_time.is_none() || processes::start_time(pid) == start_time;
            if is_same_process {
                processes::signal_process(pid, signal);
            }
        }
    }
}
