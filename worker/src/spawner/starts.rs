//! Starts a process without waiting for its files.
//!
//! `posix_spawn` returns only when the new process has entered its working folder and opened its program. On a hung
//! network share that is never. So another thread makes the call, and the spawner waits only until the process exists.
//! From then on the spawner can kill it like any other, and a killed process runs nothing when the share returns.

use super::threads::LASTING;
use super::{proc_files, processes};
use nix::sys::signal::SigSet;
use nix::unistd::{Pid, setpgid};
use std::ffi::{CStr, CString};
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

/// Most starts return within this time, which saves the search for their process.
const USUAL_START: Duration = Duration::from_millis(4);
/// The call returns as soon as its process has ended. Its thread gets this time to say so.
const REPORT_LIMIT: Duration = Duration::from_secs(1);

static STARTS: AtomicU32 = AtomicU32::new(0);

/// The start of a process that exists, but may not have loaded its program yet.
#[derive(Default)]
pub(super) struct Start {
    pub(super) pid: i32,
    /// The name of the process until it has loaded its program.
    name: String,
    /// Set until the call has returned.
    result: Option<Receiver<io::Result<i32>>>,
}

impl Start {
    /// Creates the process, in a process group of its own. On return it has inherited all that it gets from this process.
    ///
    /// # Errors
    /// If the start fails at once.
    pub(super) fn begin(command: Command) -> io::Result<Self> {
        // The kernel keeps 15 bytes of a name.
        let name = format!("relais-{:08x}", STARTS.fetch_add(1, Ordering::Relaxed));
        let thread_name = CString::new(name.as_str())?;
        let thread = LASTING.take()?;
        let parent = Arc::clone(&thread.id);
        let result = thread.call(move || spawn(command, &thread_name));

        loop {
            match result.recv_timeout(USUAL_START) {
                Ok(pid) => return Ok(Self { pid: pid?, name, result: None }),
                Err(RecvTimeoutError::Disconnected) => return Err(no_result()),
                Err(RecvTimeoutError::Timeout) => {}
            }

            let Some(parent) = parent.get() else { continue };
            let candidates = processes::youngest_children(*parent);
            if let Some(pid) = candidates.into_iter().find(|pid| has_name(*pid, &name)) {
                // Signals go to the group. This fails only if the process has already created it, or has ended.
                setpgid(Pid::from_raw(pid), Pid::from_raw(pid)).ok();
                return Ok(Self { pid, name, result: Some(result) });
            }
        }
    }

    /// Returns whether the start can still fail.
    pub(super) fn is_open(&self) -> bool {
        self.result.is_some()
    }

    /// Returns whether the process has run nothing of its program yet.
    pub(super) fn is_loading(&self) -> bool {
        self.is_open() && has_name(self.pid, &self.name)
    }

    /// Returns the error if the start has failed meanwhile. Its thread has then waited for the process.
    pub(super) fn take_error(&mut self) -> Option<io::Error> {
        self.error_within(Duration::ZERO)
    }

    /// Like [`Start::take_error`], for a process that has ended.
    pub(super) fn take_final_error(&mut self) -> Option<io::Error> {
        self.error_within(REPORT_LIMIT)
    }

    fn error_within(&mut self, limit: Duration) -> Option<io::Error> {
        let error = match self.result.as_ref()?.recv_timeout(limit) {
            Ok(result) => result.err(),
            Err(RecvTimeoutError::Disconnected) => Some(no_result()),
            Err(RecvTimeoutError::Timeout) => return None,
        };
        self.result = None;
        error
    }
}

/// The new process inherits the name and the signal mask of this thread.
fn spawn(mut command: Command, name: &CStr) -> io::Result<i32> {
    nix::sys::prctl::set_name(name)?;
    SigSet::empty().thread_set_mask()?;
    let spawned = command.process_group(0).spawn();
    // Otherwise the end of each child would wake this thread, only to wake the main one.
    SigSet::all().thread_set_mask().ok();
    spawned.map(|child| child.id() as i32)
}

fn has_name(pid: i32, name: &str) -> bool {
    proc_files::status(pid, "Name").as_deref() == Some(name)
}

fn no_result() -> io::Error {
    io::Error::other("the process failed to start, and the system gave no reason")
}
