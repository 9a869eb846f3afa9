//! Reads `/proc` without hanging together with a process.
//!
//! The files `environ`, `cmdline` and `stat` need a lock of their process, which it can hold while it waits for a network
//! share. The files `status` and `children` need none.

use super::threads::LASTING;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fs;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// A read is given up when this many checks have found it blocked. It is low, because the spawner also enforces leases.
const BLOCKED_CHECKS_MAX: u32 = 10;

/// The reads that were given up and have not returned, by process and file.
static HUNG: Mutex<BTreeSet<(i32, &str)>> = Mutex::new(BTreeSet::new());

/// Returns a value from the `status` of a process or thread, or `None` if that is gone.
pub(super) fn status(pid: i32, name: &str) -> Option<String> {
    let bytes = fs::read(format!("/proc/{pid}/status")).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
    Some(value.trim().to_owned())
}

/// Runs `read` for a file that needs a lock of the process. Returns `None` if it hangs.
pub(super) fn unless_hung<T: Send + 'static>(
    pid: i32,
    file: &'static str,
    read: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let key = (pid, file);
    if HUNG.lock().contains(&key) {
        return None;
    }
    // A job that has used up all threads of the machine must still be found.
    let Ok(thread) = LASTING.take() else { return Some(read()) };

    let reader = Arc::clone(&thread.id);
    let (sender, result) = mpsc::sync_channel(1);
    thread.run(read, move |value| {
        sender.send(value).ok();
        HUNG.lock().remove(&key);
    });

    let mut blocked_checks = 0;
    while blocked_checks < BLOCKED_CHECKS_MAX {
        match result.recv_timeout(CHECK_INTERVAL) {
            Err(RecvTimeoutError::Timeout) => {}
            ended => return ended.ok(),
        }
        // On a machine that is merely busy, the reader is in the state R.
        let state = reader.get().and_then(|id| status(*id, "State"));
        blocked_checks += u32::from(state.is_some_and(|state| state.starts_with('D')));
    }

    // With the lock held, a read that returns just now leaves no entry behind.
    let mut hung = HUNG.lock();
    let value = result.try_recv().ok();
    if value.is_none() {
        hung.insert(key);
    }
    value
}
