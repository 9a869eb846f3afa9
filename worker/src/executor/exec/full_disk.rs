//! Stops an attempt that is filling the node's disk, and explains failures on a full disk.
//!
//! A script that ignores a failed write could otherwise succeed with a truncated file as soon as the node frees some space. An attempt
//! is stopped if it wrote about as much as the disk lost.

use super::blocking;
use crate::executor::{AttemptStatus, Outcome, Task, write_message};
use relais_protocol::jobs::job::ErrorKind;
use std::future::pending;
use std::path::Path;
use tokio::sync::watch;

/// An attempt that takes less space than this is not the cause of a full disk.
const LARGE_BYTES: u64 = 16 << 20;
/// With less free space than this, a job's writes have probably failed.
const FULL_BYTES: u64 = 1 << 20;

/// The disk of a node's work folder, as last checked.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskSpace {
    /// The free space.
    pub free_bytes: u64,
    /// Whether that is too little for the node to work. Only a change of this needs to wake the receivers.
    pub is_full: bool,
}

/// Follows the node's disk during one attempt.
pub(super) struct DiskWatch {
    space: Option<watch::Receiver<DiskSpace>>,
    free_at_start: u64,
}

impl DiskWatch {
    pub(super) fn begin(mut space: Option<watch::Receiver<DiskSpace>>) -> Self {
        let free_at_start = space.as_mut().map_or(0, |space| space.borrow_and_update().free_bytes);
        Self { space, free_at_start }
    }

    /// Completes when the attempt has filled the disk, and returns how many bytes of it the attempt took.
    pub(super) async fn until_filled(&self, count_written: impl FnOnce() -> Option<u64> + Send + 'static) -> u64 {
        let Some(mut space) = self.space.clone() else { return pending().await };

        // Compare only once. While the disk stays full, any job that keeps writing to another disk would match sooner or later.
        if let Ok(free_bytes) = space.wait_for(|space| space.is_full).await.map(|space| space.free_bytes)
            && let Ok(Some(written)) = blocking::call(count_written).await
            && accounts_for(written, self.free_at_start.saturating_sub(free_bytes))
        {
            return written;
        }
        pending().await
    }

    /// Mentions a full disk in the attempt's error, or in its output if it succeeded anyway. Call it before its files are removed.
    pub(super) async fn explain(&self, task: &Task, status: &mut AttemptStatus) {
        let Some(space) = &self.space else { return };
        let was_full = space.borrow().is_full || space.has_changed().unwrap_or(false);
        let node = &task.node_name;

        if let Some((ErrorKind::Exit | ErrorKind::Signal | ErrorKind::Timeout, message)) = &mut status.error {
            // A job that fails at its first write error can end before the node has noticed anything.
            if was_full || is_full_now(&task.work_dir).await {
                message.push_str(&format!("; the disk on node `{node}` was full, so free some space on it"));
            }
        } else if was_full && status.outcome == Outcome::Succeeded {
            let text = format!("the disk on node `{node}` was full; check that this job's files are complete");
            write_message(&task.output, &text).await;
        }
    }
}

/// The kernel doesn't say where a process wrote. Only a close match tells the job that filled this disk from one that wrote
/// to another disk meanwhile.
fn accounts_for(written: u64, lost: u64) -> bool {
    lost >= LARGE_BYTES && written.abs_diff(lost) <= lost / 5
}

async fn is_full_now(work_dir: &Path) -> bool {
    let work_dir = work_dir.to_owned();
    let check = blocking::call(move || {
        rustix::fs::statvfs(&work_dir).is_ok_and(|disk| {
            let lacks_inodes = disk.f_files > 0 && disk.f_favail == 0;
            lacks_inodes || disk.f_bavail.saturating_mul(disk.f_frsize) < FULL_BYTES
        })
    });
    matches!(tokio::time::timeout(blocking::PATIENCE, check).await, Ok(Ok(true)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_blamed_only_if_they_match_the_lost_space() {
        let is_blamed = |(written_mib, lost_mib): (u64, u64)| accounts_for(written_mib << 20, lost_mib << 20);
        assert_eq!([(950, 1_000), (100, 1_000), (5_000, 1_000), (2, 2)].map(is_blamed), [true, false, false, false]);
    }
}
