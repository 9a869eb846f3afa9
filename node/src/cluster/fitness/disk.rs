//! Checks that the data directory is there and takes writes. An idle node writes nothing, and files that are already open notice
//! neither a deletion nor a read-only mount. So the check writes a new file.

use crate::base::disk_reserve::DiskReserve;
use crate::base::exit::storage_failed;
use crate::base::fitness::Trouble;
use crate::base::node::Node;
use crate::base::vital;
use nix::errno::Errno;
use relais_host::data_dir::Folders;
use relais_journal::Journal;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::{JoinError, JoinHandle, spawn_blocking};
use tokio::time::timeout;

const SECOND: Duration = Duration::from_secs(1);
/// Only every so many checks sync their file, because a sync delays those of the journal.
const CHECKS_PER_SYNC: u64 = 5;
/// A disk hangs if nothing is synced for so many seconds. A disk that is merely busy takes a few.
const HUNG_AFTER_S: u32 = 20;

#[derive(Debug, thiserror::Error)]
enum DiskFault {
    #[error("its data directory was deleted, moved or unmounted")]
    Gone,
    #[error("it can't write to its data directory: {0}; check the disk and its mount")]
    Unwritable(#[from] io::Error),
}

/// Checks as long as the node runs.
pub(crate) async fn watch(node: Arc<Node>, reserve: Arc<DiskReserve>) {
    for round in 1u64.. {
        node.next_tick(SECOND).await;

        let troubles = node.fitness.troubles();
        let syncs = round % CHECKS_PER_SYNC == 0 || troubles.contains_key(&Trouble::BrokenDisk);
        let has_space = !troubles.contains_key(&Trouble::LowSpace);
        let (folders, reserve) = (node.folders.clone(), reserve.clone());
        let work = spawn_blocking(move || {
            reserve.maintain();
            let checked = check(&folders, syncs);
            if checked.is_ok() && has_space {
                keep_ballast(&folders);
            }
            checked
        });

        match wait_for(&node, work).await {
            Ok(checked) => note(&node, checked),
            Err(_) => return vital::died("disk check"),
        }
    }
}

/// Waits for a check, and notes meanwhile if the disk hangs. It counts its own wake-ups instead of reading the clock, so the
/// time in which the whole process stood still does not count.
async fn wait_for<T>(node: &Node, mut work: JoinHandle<T>) -> Result<T, JoinError> {
    let mut stalled_s = 0;
    loop {
        let syncs_before = journal_syncs(node);
        if let Ok(ended) = timeout(SECOND, &mut work).await {
            return ended;
        }

        stalled_s = if journal_syncs(node) == syncs_before { stalled_s + 1 } else { 0 };
        if stalled_s == HUNG_AFTER_S {
            let reason = format!(
                "its disk isn't responding: no write has completed for {HUNG_AFTER_S} s; check the disk and its mount"
            );
            node.fitness.note(Trouble::BrokenDisk, Some(reason));
        }
    }
}

fn journal_syncs(node: &Node) -> Option<u64> {
    node.journal().map(|journal| journal.counters().log_syncs.load(Ordering::Relaxed))
}

fn note(node: &Node, checked: Result<(), DiskFault>) {
    match checked {
        // A node that has left its cluster deletes its own data.
        Err(DiskFault::Gone) if vital::has_stopped() => {}
        // The journal would go on writing to its open files, and acknowledge what the next start can't find.
        Err(fault @ DiskFault::Gone) if node.election.view().is_voter => storage_failed(&fault.to_string()),
        Err(DiskFault::Unwritable(error)) if says_nothing_of_disk(&error) => {}
        checked => node.fitness.note(Trouble::BrokenDisk, checked.err().map(|fault| fault.to_string())),
    }
}

fn says_nothing_of_disk(error: &io::Error) -> bool {
    matches!(error.raw_os_error().map(Errno::from_raw), Some(Errno::EMFILE | Errno::ENFILE | Errno::ENOMEM))
}

fn check(folders: &Folders, syncs: bool) -> Result<(), DiskFault> {
    if !folders.marker().try_exists()? || !folders.journal().try_exists()? {
        return Err(DiskFault::Gone);
    }

    // The file has no name, so not even a crash leaves it behind.
    let mut file = tempfile::tempfile_in(folders.path())?;
    file.write_all(b"relais")?;
    if syncs {
        file.sync_all()?;
    }
    Ok(())
}

/// Creates the ballast file again, if a full disk has cost it.
fn keep_ballast(folders: &Folders) {
    if let Err(error) = relais_journal::keep_ballast(&folders.journal().join("current")) {
        tracing::warn!(%error, "cannot create the journal's ballast file");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use relais_host::data_dir::DataDir;

    #[test]
    fn a_directory_that_was_made_again_is_still_gone() {
        let temp = tempfile::tempdir().unwrap();
        let dir = DataDir::open(temp.path()).unwrap();
        check(dir.folders(), true).unwrap();

        std::fs::remove_dir_all(temp.path()).unwrap();
        std::fs::create_dir_all(dir.folders().journal()).unwrap();
        assert!(matches!(check(dir.folders(), false), Err(DiskFault::Gone)));
    }
}
