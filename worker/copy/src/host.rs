//! What the engine gets from its node: the clock, threads, and the files that the environment names.

use crate::error::{Error, Result};
use relais_formats::JOURNAL_DEVICE_VARIABLE;
use relais_protocol::time::UnixMs;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::{self, File};
use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{env, io};

pub(crate) const CHECKPOINT: &str = "RELAIS_CHECKPOINT_FILE";
pub(crate) const PROGRESS: &str = "RELAIS_PROGRESS_FILE";
pub(crate) const RESULT: &str = "RELAIS_RESULT_FILE";
pub(crate) const SHARES: &str = "RELAIS_SHARES_FILE";
/// A core or a disk needs about a millisecond for this, or less.
pub(crate) const STEP_BYTES: usize = 512 << 10;

#[expect(clippy::disallowed_methods, reason = "the engine is a process of its own, and this is its one clock")]
pub(crate) fn now() -> UnixMs {
    unix(SystemTime::now())
}

pub(crate) fn unix(time: SystemTime) -> UnixMs {
    UnixMs(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64)
}

/// Reads the JSON file that an environment variable names.
pub(crate) fn read<T: DeserializeOwned>(variable: &str) -> Option<T> {
    serde_json::from_slice(&fs::read(env::var_os(variable)?).ok()?).ok()
}

/// Overwrites the file that an environment variable names. The job's user may not be able to write to its folder.
pub(crate) fn write(variable: &str, value: &impl Serialize) -> io::Result<()> {
    env::var_os(variable).map_or(Ok(()), |path| fs::write(path, serde_json::to_vec(value)?))
}

/// Like [`write()`], for plain text.
pub(crate) fn write_text(variable: &str, text: &str) -> io::Result<()> {
    env::var_os(variable).map_or(Ok(()), |path| fs::write(path, text))
}

/// Returns the device that has the node's journal, if the node votes.
pub(crate) fn journal_device() -> Option<u64> {
    env::var(JOURNAL_DEVICE_VARIABLE).ok()?.parse().ok()
}

/// On a voter, frees the core for a moment. Otherwise, a thread of the node that wakes up would wait for the scheduler's
/// next tick, in spite of its higher priority. `SCHED_IDLE` would prevent that too, but let busy jobs starve the copy.
fn give_way() {
    if journal_device().is_some() {
        std::thread::sleep(Duration::from_micros(1));
    }
}

/// Cuts the work on so many bytes into steps, and gives way between them.
pub(crate) fn steps(bytes: usize) -> impl Iterator<Item = Range<usize>> {
    (0..bytes).step_by(STEP_BYTES).map(move |start| {
        if start > 0 {
            give_way();
        }
        start..bytes.min(start + STEP_BYTES)
    })
}

/// Creates a file without a name, if possible in the job's private folder.
pub(crate) fn scratch_file() -> Result<File> {
    tempfile::tempfile_in(".").or_else(|_| tempfile::tempfile()).map_err(Error::scratch)
}

/// Runs `work` on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}
