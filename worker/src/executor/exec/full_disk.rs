//! Stops an attempt that is filling the node's disk, and explains failures on a full disk.
//!
//! A script that ignores a failed write could otherwise succeed with a truncated file as soon as the node frees some space. An attempt
//! is stopped if it wrote about as much as the disk lost, or if it is still adding to a large private directory.

use super::blocking;
use crate::executor::{AttemptStatus, Clock, Outcome, Task, write_message};
use relais_protocol::job::ErrorKind;
use relais_protocol::time::UnixMs;
use std::fs;
use std::future::pending;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::watch;

/// An attempt that takes less space than this is not the cause of a full disk.
const LARGE_BYTES: u64 = 16 << 20;
/// A directory that changed this recently is still being written to.
const RECENT: Duration = Duration::from_secs(3);
/// Limits the cost of measuring a directory.
const ENTRIES_MAX: usize = 200_000;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// With less free space than this, a job's writes have probably failed.
const FULL_BYTES: u64 = 1 << 20;
/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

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
    pub(super) async fn until_filled(
        &self,
        count_written: impl FnOnce() -> Option<u64> + Send + 'static,
        folder: Option<&Path>,
        work_dir: &Path,
        clock: &Clock,
    ) -> u64 {
        let Some(mut space) = self.space.clone() else { return pending().await };

        // Compare only once. While the disk stays full, any job that keeps writing to another disk would match sooner or later.
        if let Ok(free_bytes) = space.wait_for(|space| space.is_full).await.map(|space| space.free_bytes)
            && let Ok(Some(written)) = blocking::call(count_written).await
            && accounts_for(written, self.free_at_start.saturating_sub(free_bytes))
        {
            return written;
        }

        while let Some(folder) = folder
            && space.wait_for(|space| space.is_full).await.is_ok()
        {
            let (folder, work_dir, now) = (folder.to_owned(), work_dir.to_owned(), system_time(clock()));
            let measured = blocking::call(move || size_if_growing(&folder, &work_dir, now)).await;
            if let Ok(Some(bytes)) = measured {
                return bytes;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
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

fn system_time(time: UnixMs) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(time.0)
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

/// Returns how much of the disk of `work_dir` a directory takes, if it is large and was written to just now.
fn size_if_growing(folder: &Path, work_dir: &Path, now: SystemTime) -> Option<u64> {
    let device = fs::metadata(work_dir).ok()?.dev();
    let (mut bytes, mut is_growing, mut entries_left) = (0, false, ENTRIES_MAX);
    let mut folders = vec![folder.to_owned()];

    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten().take(entries_left) {
            entries_left -= 1;
            let Some(metadata) = entry.metadata().ok().filter(|metadata| metadata.dev() == device) else { continue };
            bytes += metadata.blocks() * BLOCK_BYTES;
            is_growing |= metadata.modified().is_ok_and(|at| now.duration_since(at).unwrap_or_default() < RECENT);
            if metadata.is_dir() {
                folders.push(entry.path());
            }
        }
    }
    (is_growing && bytes >= LARGE_BYTES).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_blamed_only_if_they_match_the_lost_space() {
        let is_blamed = |(written_mib, lost_mib): (u64, u64)| accounts_for(written_mib << 20, lost_mib << 20);
        assert_eq!([(950, 1_000), (100, 1_000), (5_000, 1_000), (2, 2)].map(is_blamed), [true, false, false, false]);
    }

    #[test]
    fn only_a_large_directory_that_is_being_written_is_blamed() {
        let work = tempfile::tempdir().unwrap();
        let [small, large] = ["small", "large"].map(|name| work.path().join(name));
        fs::create_dir_all(large.join("nested")).unwrap();
        fs::create_dir(&small).unwrap();

        let dump = fs::File::create(large.join("nested/dump")).unwrap();
        rustix::fs::fallocate(&dump, rustix::fs::FallocateFlags::empty(), 0, LARGE_BYTES).unwrap();
        fs::File::create(small.join("sparse")).unwrap().set_len(LARGE_BYTES).unwrap();
        std::os::unix::fs::symlink(&large, small.join("link")).unwrap();
        let written_at = dump.metadata().unwrap().modified().unwrap();

        assert!(size_if_growing(&large, work.path(), written_at).is_some_and(|bytes| bytes >= LARGE_BYTES));
        assert_eq!(size_if_growing(&large, work.path(), written_at + Duration::from_secs(3_600)), None);
        assert_eq!(size_if_growing(&small, work.path(), written_at), None);
    }
}
