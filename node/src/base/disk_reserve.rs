//! Disk space that the node sets aside, so that it can still write after a job has filled its disk.
//!
//! The reserve is a file without a name, so it ends with the process and no copy of the data directory contains it. It is released
//! in small pieces, because a job that is still writing would take all of it at once.

use crate::base::exit;
use crate::base::shortages::LAST_FREE;
use crate::base::vital;
use nix::fcntl::{FallocateFlags, fallocate};
use parking_lot::Mutex;
use relais_host::metrics::free_bytes;
use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

const RESERVE_BYTES: u64 = 32 << 20;
/// With this much free space, the journal takes the records that end, cancel and delete jobs.
const WORKING_BYTES: u64 = LAST_FREE + (4 << 20);
/// How many checks in a row must find the disk full before the node makes that much room. By then the job that filled it has
/// usually ended.
const FULL_CHECKS: u32 = 10;
/// With less free space than this, a failed write is blamed on a full disk.
const FULL_BYTES: u64 = 1 << 20;
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct DiskReserve {
    data_dir: PathBuf,
    min_free: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    file: Option<File>,
    bytes: u64,
    full_checks: u32,
}

impl State {
    fn release(&mut self, bytes: u64) {
        let left = self.bytes.saturating_sub(bytes);
        if left < self.bytes && self.file.as_ref().is_some_and(|file| file.set_len(left).is_ok()) {
            self.bytes = left;
        }
    }
}

impl DiskReserve {
    /// Creates an empty reserve. [`DiskReserve::maintain`] fills it.
    pub(crate) fn new(data_dir: PathBuf, min_free: u64) -> Self {
        Self { data_dir, min_free, state: Mutex::default() }
    }

    /// Refills the reserve if the disk has room for it, and draws on it if the disk stays full. Call it once a second. It waits
    /// for the disk.
    pub(crate) fn maintain(&self) {
        if let Ok(free) = free_bytes(&self.data_dir) {
            self.adjust(free);
        }
    }

    fn adjust(&self, free: u64) {
        let mut state = self.state.lock();
        if free < LAST_FREE.min(self.min_free) {
            state.full_checks += 1;
            if state.full_checks == FULL_CHECKS {
                state.release(WORKING_BYTES - free);
                state.full_checks = 0;
            }
            return;
        }
        state.full_checks = 0;

        // The reserve must not be what makes the node short of space.
        let missing = RESERVE_BYTES - state.bytes;
        let left_free = self.min_free.saturating_add(self.min_free / 4).max(WORKING_BYTES);
        if missing > 0
            && free.saturating_sub(missing) >= left_free
            && let Err(error) = self.refill(&mut state)
        {
            tracing::debug!(%error, "cannot reserve disk space");
        }
    }

    fn refill(&self, state: &mut State) -> io::Result<()> {
        let file = match state.file.take() {
            Some(file) => file,
            None => tempfile::tempfile_in(&self.data_dir)?,
        };
        fallocate(state.file.insert(file), FallocateFlags::empty(), 0, RESERVE_BYTES as _)?;
        state.bytes = RESERVE_BYTES;
        Ok(())
    }

    /// Returns whether `bytes` can be written without taking the space that the journal needs to keep working.
    pub(crate) fn has_space(&self, bytes: u64) -> bool {
        // If the free space is unknown, the write itself will tell.
        free_bytes(&self.data_dir).map_or(true, |free| free >= bytes.saturating_add(WORKING_BYTES))
    }

    /// Blocks until `bytes` are free, and draws on the reserve for that. Returns `false` if the node stops first.
    pub(crate) fn await_space(&self, bytes: u64) -> bool {
        while !vital::has_stopped() {
            // If the free space is unknown, the write itself will tell.
            let missing = free_bytes(&self.data_dir).map_or(0, |free| bytes.saturating_sub(free));
            if missing == 0 {
                return true;
            }
            self.state.lock().release(missing);
            std::thread::sleep(CHECK_INTERVAL);
        }
        false
    }

    /// Handles a write or sync that has failed for good: restarts the node if the disk is full, and ends it otherwise.
    pub(crate) fn write_failed(&self, reason: &str) -> ! {
        let is_full = free_bytes(&self.data_dir).is_ok_and(|free| free < FULL_BYTES);
        // Sled passes on some errors only as text.
        let codes = [nix::libc::ENOSPC, nix::libc::EDQUOT];
        let lacked_space = codes.iter().any(|code| reason.contains(&format!("(os error {code})")));

        // The job's files may be gone by now. But a disk that shows free space and still refuses writes is broken.
        if is_full || (lacked_space && self.try_write().is_ok()) {
            exit::restart_after_full_disk(reason, vital::has_stopped())
        } else {
            exit::storage_failed(reason)
        }
    }

    fn try_write(&self) -> io::Result<()> {
        let mut file = tempfile::tempfile_in(&self.data_dir)?;
        // Some file systems store zeros without using space.
        file.write_all(&vec![0xa5; FULL_BYTES as usize / 2])?;
        file.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_reserve_is_taken_from_spare_space_and_given_back_when_the_disk_stays_full() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = DiskReserve::new(dir.path().to_owned(), 64 * MIB);
        let reserved_mib = |free_mib: u64, checks: u32| {
            (0..checks).for_each(|_| reserve.adjust(free_mib * MIB));
            reserve.state.lock().file.as_ref().map_or(0, |file| file.metadata().unwrap().len() / MIB)
        };

        assert_eq!(reserved_mib(100, 1), 0, "the node would be close to its limit");
        assert_eq!(reserved_mib(200, 1), 32);
        assert_eq!([reserved_mib(0, FULL_CHECKS - 1), reserved_mib(0, 1)], [32, 12]);
        assert_eq!(reserved_mib(20, 30), 12);
        assert_eq!(reserved_mib(200, 1), 32);
    }
}
