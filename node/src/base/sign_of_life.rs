//! Remembers across a restart when this node last knew a dispatcher. The journal can't tell that: an idle cluster writes nothing.
//!
//! The time is the modification time of an empty file, so it needs no disk space and no flush.

use parking_lot::Mutex;
use relais_protocol::time::UnixMs;
use std::fs::File;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

pub(crate) struct SignOfLife {
    file: PathBuf,
    before_start: Mutex<Option<UnixMs>>,
}

impl SignOfLife {
    pub(crate) fn read(file: PathBuf) -> Self {
        let modified = file.metadata().and_then(|metadata| metadata.modified()).ok();
        let since_epoch = modified.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        Self { file, before_start: Mutex::new(since_epoch.map(|time| UnixMs(time.as_millis() as u64))) }
    }

    /// Returns the last sign of an earlier process, until this one has given its first.
    pub(crate) fn before_start(&self) -> Option<UnixMs> {
        *self.before_start.lock()
    }

    /// Notes that the cluster works. It may wait for the disk.
    pub(crate) fn give(&self, now: UnixMs) {
        *self.before_start.lock() = None;

        let file = File::options().create(true).append(true).open(&self.file);
        if let Err(error) = file.and_then(|file| file.set_modified(UNIX_EPOCH + Duration::from_millis(now.0))) {
            tracing::debug!(%error, "could not record when the cluster was last available");
        }
    }
}
