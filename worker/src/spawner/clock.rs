//! The clock of leases, which a node and its spawner share.

use rustix::time::ClockId;

/// Returns the milliseconds since the machine started, including the time asleep.
#[must_use]
pub fn boot_ms() -> u64 {
    let now = rustix::time::clock_gettime(ClockId::Boottime);
    now.tv_sec as u64 * 1_000 + now.tv_nsec as u64 / 1_000_000
}
