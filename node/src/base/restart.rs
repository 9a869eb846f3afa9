//! Starts a node again in the same process, so that a service manager has nothing to do.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::sync::atomic::{AtomicBool, Ordering};

static REQUESTED: AtomicBool = AtomicBool::new(false);

/// Decides whether the node starts again once it has stopped.
pub(crate) fn set_requested(requested: bool) {
    REQUESTED.store(requested, Ordering::Release);
}

/// Whether the node starts again once it has stopped.
pub(crate) fn is_requested() -> bool {
    REQUESTED.load(Ordering::Acquire)
}

/// Returns the path of this program. If the file was replaced, that is the path of the new one.
pub(crate) fn program() -> io::Result<PathBuf> {
    let path = std::env::current_exe()?;
    let path = path.as_os_str().as_bytes();
    Ok(OsStr::from_bytes(path.strip_suffix(b" (deleted)").unwrap_or(path)).into())
}

/// Replaces this process by the node with these arguments. Returns only if that failed.
pub(crate) fn start_again(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let error = match program() {
        Ok(program) => Command::new(program).args(arguments).exec(),
        Err(error) => error,
    };
    crate::base::logging::print_error(&format!("cannot restart: {error}; start the node manually"));
    ExitCode::FAILURE
}
