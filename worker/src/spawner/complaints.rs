//! The rare messages of the spawner process. They go to the node's standard error, which may be full or closed.

use super::threads::LASTING;
use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How long the spawner waits for a message to be written. It may be the last one before its exit.
const WRITE_LIMIT: Duration = Duration::from_millis(100);

static IS_WRITING: AtomicBool = AtomicBool::new(false);

/// Writes a line, unless the line before it still waits for a reader.
pub(super) fn complain(message: &str) {
    if IS_WRITING.load(Ordering::Acquire) {
        return;
    }
    let Ok(thread) = LASTING.take() else { return };

    let line = format!("relais: {message}\n");
    IS_WRITING.store(true, Ordering::Release);
    let written = thread.call(move || {
        // There is no other place to report this error.
        io::stderr().write_all(line.as_bytes()).ok();
        IS_WRITING.store(false, Ordering::Release);
    });
    written.recv_timeout(WRITE_LIMIT).ok();
}
