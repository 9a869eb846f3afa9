//! Kills the processes whose leases have ended, also while the node itself is paused. One timer waits for the lease of the node,
//! and after that for each grown lease in turn.

use super::Supervisor;
use super::running::Running;
use crate::spawner::clock::boot_ms;
use crate::spawner::processes::{self, AttemptTag};
use rustix::process::Signal;
use rustix::time::{Itimerspec, TimerfdTimerFlags, Timespec};
use std::collections::HashMap;
use std::io;

/// If the end of the lease is noticed this late, the machine or all processes of the node were asleep.
const SLEPT_MS: u64 = 250;
/// How long leased processes are suspended after a sleep, while the node asks whether its jobs were reassigned.
const SUSPENDED_MS: u64 = 6_000;
/// The longest lease: about thirty years.
const LEASE_MS_MAX: u64 = 1 << 40;

/// The ends of the leases that attempts have beside that of the node.
#[derive(Default)]
pub(super) struct GrownLeases(HashMap<AttemptTag, u64>);

impl GrownLeases {
    pub(super) fn covers(&self, tag: Option<&AttemptTag>) -> bool {
        tag.is_some_and(|tag| self.0.contains_key(tag))
    }

    fn needs_node_lease(&self, running: &Running) -> bool {
        running.leased && !self.covers(running.tag.as_ref())
    }

    /// Forgets the leases that have ended. Returns the first end of the others.
    fn remove_ended(&mut self, now_ms: u64) -> Option<u64> {
        self.0.retain(|_, until_ms| *until_ms > now_ms);
        self.0.values().copied().min()
    }
}

impl Supervisor {
    pub(super) fn on_lease(&mut self, until_ms: u64, grown: Vec<(AttemptTag, u64)>) -> io::Result<()> {
        // The request has waited in a paused node. Its jobs may run elsewhere by now.
        if until_ms <= boot_ms() && (self.fenced || self.suspended) {
            return Ok(());
        }
        self.fenced = false;
        if std::mem::take(&mut self.suspended) {
            self.suspend(Signal::CONT);
        }
        // Only now, because the old ones have decided which processes were suspended.
        self.grown_leases = GrownLeases(grown.into_iter().collect());
        self.arm_lease(until_ms)
    }

    fn arm_lease(&mut self, until_ms: u64) -> io::Result<()> {
        self.lease_until_ms = until_ms;
        // 0 would disable the timer instead of expiring it at once.
        let ms = until_ms.saturating_sub(boot_ms()).clamp(1, LEASE_MS_MAX);
        let value = Timespec { tv_sec: (ms / 1000) as i64, tv_nsec: (ms % 1000 * 1_000_000) as i64 };
        let once = Itimerspec { it_interval: Timespec { tv_sec: 0, tv_nsec: 0 }, it_value: value };
        rustix::time::timerfd_settime(&self.lease, TimerfdTimerFlags::empty(), &once)?;
        Ok(())
    }

    pub(super) fn on_lease_expired(&mut self) -> io::Result<()> {
        let mut expirations = [0; 8];
        // A new lease may have been set since the poll. Then there is nothing to read.
        if rustix::io::read(&self.lease, &mut expirations).is_err() {
            return Ok(());
        }

        let next_end_ms = self.grown_leases.remove_ended(boot_ms());
        let slept = boot_ms().saturating_sub(self.lease_until_ms) >= SLEPT_MS;
        if slept && !self.suspended {
            self.suspended = true;
            self.suspend(Signal::STOP);
            let wait_until_ms = boot_ms() + SUSPENDED_MS;
            return self.arm_lease(next_end_ms.map_or(wait_until_ms, |end_ms| end_ms.min(wait_until_ms)));
        }

        self.suspended = false;
        self.fenced = true;
        for running in self.running.values_mut().filter(|running| self.grown_leases.needs_node_lease(running)) {
            running.fenced = true;
            running.signal(Signal::KILL);
        }
        next_end_ms.map_or(Ok(()), |end_ms| self.arm_lease(end_ms))
    }

    /// Suspends or resumes the processes without a lease. This includes descendants that have left their process group but carry
    /// the tag of their attempt.
    fn suspend(&mut self, signal: Signal) {
        self.running
            .values_mut()
            .filter(|running| self.grown_leases.needs_node_lease(running))
            .for_each(|running| running.signal(signal));
        let leased = self.running.values().filter(|running| self.grown_leases.needs_node_lease(running));
        let tags: Vec<&AttemptTag> = leased.filter_map(|running| running.tag.as_ref()).collect();
        for pid in self.children.descendants(|_| false) {
            if AttemptTag::of_process(pid).is_some_and(|tag| tags.contains(&&tag)) {
                processes::signal_process(pid, signal);
            }
        }
    }
}
