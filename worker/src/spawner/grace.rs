//! The time between SIGTERM and SIGKILL, which all processes of a job get.
//!
//! The shell of a start script dies of SIGTERM at once, while the program behind it still saves its data. So a job that was
//! told to end has ended only with its last process.

use super::processes;
use rustix::process::Signal;

/// A process outside of the job's process group, such as one behind `timeout` or `setsid`.
struct Stray {
    pid: i32,
    /// Tells it from a later process with the same id.
    start_time: u64,
    /// Whether it gets no SIGTERM, like the tasks that a Python worker lets finish.
    is_spared: bool,
}

impl Stray {
    fn exists(&self) -> bool {
        processes::start_time(self.pid) == Some(self.start_time)
    }
}

/// The processes that were told to end.
pub(super) struct GracePeriod {
    /// `None` once the group is empty, because its id can then be used again.
    group: Option<i32>,
    strays: Vec<Stray>,
}

impl GracePeriod {
    /// Sends one SIGTERM to each process in the group of `leader`, to the `orphans`, and to all their descendants. Outside
    /// of that group, it leaves out the processes that are marked to be spared, and their descendants.
    pub(super) fn begin(leader: i32, mut orphans: Vec<i32>) -> Self {
        // Before the signal, while each process still has its parent.
        orphans.push(leader);
        let mut outside = processes::with_descendants(orphans);
        outside.retain(|pid| !processes::belongs_to(*pid, leader, None));

        let marked = outside.iter().copied().filter(|pid| processes::is_marked_to_spare(*pid));
        let spared = processes::with_descendants(marked.collect());
        let strays = outside.into_iter().filter_map(|pid| {
            Some(Stray { pid, start_time: processes::start_time(pid)?, is_spared: spared.contains(&pid) })
        });

        let period = Self { group: Some(leader), strays: strays.collect() };
        period.signal(Signal::TERM);
        period
    }

    /// Sends a signal to those that are left.
    pub(super) fn signal(&self, signal: Signal) {
        if let Some(group) = self.group {
            processes::signal_group(group, signal.as_raw());
        }
        for stray in self.strays.iter().filter(|stray| stray.exists()) {
            if !(stray.is_spared && signal == Signal::TERM) {
                processes::signal_process(stray.pid, signal);
            }
        }
    }

    /// Returns whether any of them is left.
    pub(super) fn has_processes(&mut self) -> bool {
        self.group.take_if(|group| !processes::group_exists(*group));
        self.group.is_some() || self.strays.iter().any(Stray::exists)
    }
}
