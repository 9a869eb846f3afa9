//! Passes the signals of the node on to a job, and waits for the last process of a job that was told to end.

use super::Supervisor;
use crate::spawner::grace::GracePeriod;
use rustix::process::Signal;

impl Supervisor {
    pub(super) fn signal(&mut self, token: u64, number: i32) {
        let Some(signal) = Signal::from_named_raw(number) else { return };
        if signal == Signal::TERM {
            self.register_orphans();
        }
        let Some(running) = self.running.get_mut(&token) else { return };

        // A job that is still loading has nothing to save, and must not begin its work during the grace period.
        let signal = if signal == Signal::TERM && running.start.is_loading() { Signal::KILL } else { signal };

        // An engine would pass it on, and complain in the job's output if the container has already ended.
        if signal == Signal::CONT && running.lifeline.is_some() {
            return;
        }

        // The first process of a container does the same inside of it.
        if signal == Signal::TERM && !running.signalled && running.lifeline.is_none() {
            let mut others: Vec<i32> = self.orphans.of(token).collect();
            others.extend(self.groups.get(&token).into_iter().flat_map(|group| group.processes()));
            running.grace = Some(GracePeriod::begin(running.pid, others));
        } else {
            running.signal(signal);
        }
        running.signalled = true;
    }

    /// Ends the jobs without a leader whose other processes have ended or were killed. Returns whether any still waits.
    pub(super) fn end_grace_periods(&mut self) -> bool {
        let mut any_waits = false;
        let mut over = Vec::new();
        for (token, running) in &mut self.running {
            let Some(status) = running.leader_status else { continue };
            if running.grace.as_mut().is_some_and(GracePeriod::has_processes) {
                any_waits = true;
            } else {
                over.push((*token, status));
            }
        }

        for (token, status) in over {
            if let Some(group) = self.groups.get(&token) {
                group.kill();
            }
            self.end_job(token, Some(status));
        }
        any_waits
    }
}
