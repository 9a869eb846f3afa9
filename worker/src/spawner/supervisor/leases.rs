//! Kills the processes whose leases have ended, even while the node itself is frozen.

use super::Supervisor;
use super::running::Running;
use crate::lease::{AttemptLease, NodeLease};
use crate::spawner::clock::boot_ms;
use relais_protocol::time::Mono;
use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
use std::io;
use std::os::fd::OwnedFd;

pub(super) struct Leases {
    /// Fires when the next lease may end. It includes the time that the machine sleeps.
    pub(super) timer: OwnedFd,
    node: Option<NodeLease>,
    clock_offset_ms: u64,
}

impl Leases {
    pub(super) fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
        let timer = rustix::time::timerfd_create(TimerfdClockId::Boottime, flags)?;
        Ok(Self { timer, node: None, clock_offset_ms: 0 })
    }

    /// Returns the time on the node's clock.
    fn now(&self) -> Mono {
        Mono(boot_ms().wrapping_sub(self.clock_offset_ms))
    }

    pub(super) fn has_ended(&self, attempt: AttemptLease) -> bool {
        self.node.is_some_and(|node| node.end_of(attempt) <= self.now())
    }

    /// Replaces the timer, and forgets that it has fired.
    fn wake_at(&self, at: Option<Mono>) -> io::Result<()> {
        // 0 disables the timer.
        let ms = at.map_or(0, |at| at.since(self.now()).max(1));
        let value = Timespec { tv_sec: (ms / 1000) as i64, tv_nsec: (ms % 1000 * 1_000_000) as i64 };
        let once = Itimerspec { it_interval: Timespec { tv_sec: 0, tv_nsec: 0 }, it_value: value };
        rustix::time::timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &once)?;
        Ok(())
    }
}

impl Supervisor {
    pub(super) fn on_lease(&mut self, lease: Option<NodeLease>, clock_offset_ms: u64) -> io::Result<()> {
        (self.leases.node, self.leases.clock_offset_ms) = (lease, clock_offset_ms);
        self.leases.wake_at(lease.map(NodeLease::until))
    }

    /// Does nothing while the node's own lease is valid, because no attempt's lease ends before it.
    pub(super) fn enforce_leases(&mut self) -> io::Result<()> {
        let Some(node) = self.leases.node.filter(|node| node.until() <= self.leases.now()) else { return Ok(()) };
        let mut killed = Vec::new();
        for (token, running) in &mut self.running {
            if running.lease.take_if(|attempt| self.leases.has_ended(*attempt)).is_some() {
                running.fence();
                killed.push(*token);
            }
        }
        killed.into_iter().for_each(|token| self.kill_possible_co_owners(token));

        let remaining = self.running.values().filter_map(|running| running.lease);
        self.leases.wake_at(remaining.map(|attempt| node.end_of(attempt)).min())
    }

    /// Without a control group, a daemon that has cleared its environment can't be traced to its job. It is only killed with the
    /// last job that may own it, so those jobs must go too. That is pointless if one of them needs no lease, and a container
    /// engine always leaves such daemons.
    fn kill_possible_co_owners(&mut self, token: u64) {
        self.register_orphans();
        let Some(last) = self.orphans.last_possible_owner(token).filter(|_| !self.groups.contains_key(&token)) else {
            return;
        };
        let can_be_killed =
            |running: &Running| running.fenced || (running.lease.is_some() && running.lifeline.is_none());
        if self.running.range(..=last).all(|(_, running)| can_be_killed(running)) && !self.clean_ups.is_open(token) {
            self.running.range_mut(..=last).for_each(|(_, running)| running.fence());
        }
    }
}
