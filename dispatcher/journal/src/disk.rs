//! Durable file access: counted syncs, small files that survive a torn write, and space kept in reserve.

pub(crate) mod ballast;
pub(crate) mod double_buffered_file;
pub(crate) mod flush_progress;
pub(crate) mod retired_log;
pub(crate) mod syncer;

use relais_protocol::codec;
use serde::de::DeserializeOwned;
use std::io;

/// The maximum size of a small stored value.
const VALUE_BYTES_MAX: usize = 64 << 10;

/// An error of the store.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    /// The operating system reported an error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The data on disk is not what was written.
    #[error("{0}")]
    Damaged(String),
    /// The database is closed.
    #[error("the store is closed")]
    Closed,
}

impl StoreError {
    /// A [`StoreError::Damaged`] with this reason.
    pub(crate) fn damaged(reason: impl Into<String>) -> Self {
        Self::Damaged(reason.into())
    }

    /// Returns the reason if the stored data is at fault, and the error itself if the machine is.
    pub(crate) fn into_damage(self) -> Result<String, Self> {
        match self {
            Self::Damaged(reason) => Ok(reason),
            Self::Io(error) if !is_environment(&error) => Ok(error.to_string()),
            other => Err(other),
        }
    }
}

/// Decodes a small stored value. `name` is for the error message. A missing or malformed value is damage.
pub(crate) fn decode<T: DeserializeOwned>(name: &str, bytes: Option<&[u8]>) -> Result<T, StoreError> {
    let bytes = bytes.ok_or_else(|| StoreError::damaged(format!("{name} is missing")))?;
    codec::decode(codec::FORMAT, bytes, VALUE_BYTES_MAX).map_err(|e| StoreError::damaged(format!("{name}: {e}")))
}

/// Returns whether `error` is a problem of the machine, not of the stored data.
pub(crate) fn is_environment(error: &io::Error) -> bool {
    use io::ErrorKind::{OutOfMemory, PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull};
    /// EIO, ENFILE and EMFILE.
    const OS: [i32; 3] = [5, 23, 24];
    matches!(error.kind(), OutOfMemory | PermissionDenied | QuotaExceeded | ReadOnlyFilesystem | StorageFull)
        || error.raw_os_error().is_some_and(|code| OS.contains(&code))
}
