//! Enforces the node's lease, even while the node itself is frozen.
//!
//! ```text
//!   valid ──expires──► paused ──pause limit──► killed
//!     ▲                  │                       │
//!     └────new lease─────┴───────────────────────┘
//! ```

use super::Supervisor;
use crate::spawner::clock::boot_ms;
use crate::spawner::paused::PausedProcesses;
use crate::spawner::processes::AttemptTag;
use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
use std::io;
use std::os::fd::OwnedFd;

/// The longest lease: about thirty years.
const LEASE_MS_MAX: u64 = 1 << 40;
/// Processes that the spawner may not signal can fork forever, so the search for new ones is limited.
const PAUSE_ROUNDS_MAX: usize = 10;

pub(super) struct Lease {
    /// Fires at the end of the lease, and again at the end of the pause. It includes the time that the machine sleeps.
    pub(super) timer: OwnedFd,
    pub(super) is_expired: bool,
    pause_limit_ms: u64,
    /// Paused processes that belong to one of the paused jobs, but don't say which.
    unattributed: PausedProcesses,
}

impl Lease {
    pub(super) fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
        let timer = rustix::time::timerfd_create(TimerfdClockId::Boottime, flags)?;
        Ok(Self { timer, is_expired: false, pause_limit_ms: 0, unattributed: PausedProcesses::default() })
    }

    fn fire_in(&self, ms: u64) -> io::Result<()> {
        // 0 would disable the timer instead of expiring it at once.
        let ms = ms.clamp(1, LEASE_MS_MAX);
        let value = Timespec { tv_sec: (ms / 1000) as i64, tv_nsec: (ms % 1000 * 1_000_000) as i64 };
        let once = Itimerspec { it_interval: Timespec { tv_sec: 0, tv_nsec: 0 }, it_value: value };
        rustix::time::timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &once)?;
        Ok(())
    }
}

impl Supervisor {
    pub(super) fn on_lease(&mut self, until_ms: u64, pause_limit_ms: u64) -> io::Result<()> {
        // The request has waited in a frozen node. Its jobs may run elsewhere by now.
        if until_ms <= boot_ms() && self.lease.is_expired {
            return Ok(());
        }

        if std::mem::take(&mut self.lease.is_expired) {
            self.resume_jobs();
        }
        self.lease.pause_limit_ms = pause_limit_ms;
        self.lease.fire_in(until_ms.saturating_sub(boot_ms()))
    }

    pub(super) fn on_lease_timer(&mut self) -> io::Result<()> {
        let mut expirations = [0; 8];
        // A new lease may have been set since the poll. Then there is nothing to read.
        if rustix::io::read(&self.lease.timer, &mut expirations).is_err() {
            return Ok(());
        }

        if self.lease.is_expired {
            self.fence(None);
            return Ok(());
        }
        self.lease.is_expired = true;
        self.pause_jobs();
        self.lease.fire_in(self.lease.pause_limit_ms)
    }

    /// Kills one attempt, or with `None` all that need the lease.
    pub(super) fn fence(&mut self, attempt: Option<&AttemptTag>) {
        for running in self.running.values_mut() {
            if attempt.map_or(running.leased, |tag| running.tag.as_ref() == Some(tag)) {
                running.fence();
                self.lease.unattributed.kill();
            }
        }
    }

    fn pause_jobs(&mut self) {
        // Whole groups come first, because that is quick even with many jobs.
        self.running.values_mut().filter(|running| running.leased).for_each(|running| running.set_paused(true));

        for _ in 0..PAUSE_ROUNDS_MAX {
            if !self.pause_strays() {
                break;
            }
        }
    }

    /// Pauses the processes that have left the process groups of their jobs. Returns whether it found new ones.
    fn pause_strays(&mut self) -> bool {
        self.register_orphans();
        let mut found_any = false;

        // An orphan without a tag is left alone if it could be part of a container engine, or of a job that keeps running.
        if self.running.values().all(|running| running.is_paused_by_signals()) {
            found_any |= self.lease.unattributed.add(self.orphans.unattributed().collect());
        }
        for (token, running) in self.running.iter_mut().filter(|(_, running)| running.is_paused_by_signals()) {
            let mut roots: Vec<i32> = self.orphans.of(*token).collect();
            roots.extend(running.leader_status.is_none().then_some(running.pid));
            roots.extend(self.groups.get(token).into_iter().flat_map(|group| group.processes()));
            found_any |= running.paused.add(roots);
        }
        found_any
    }

    fn resume_jobs(&mut self) {
        self.lease.unattributed.resume();
        self.running.values_mut().filter(|running| running.leased).for_each(|running| running.set_paused(false));
    }
}
