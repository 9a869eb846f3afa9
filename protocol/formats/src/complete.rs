//! The rule by which waits, triggers and loads tell that a file is complete: it has stayed unchanged for some time. An object in a
//! bucket is complete at once, since it appears only when it is whole. A file in a data lake is not such an object.

use relais_protocol::time::UnixMs;
use serde::{Deserialize, Serialize};

/// For so many ms a file must stay unchanged, unless the user says otherwise.
pub const QUIET_MS: u64 = 30_000;

/// Files that a run has waited for, was started for, or has written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnFiles {
    /// A file or a folder, below the root of the connection.
    pub path: String,
    /// They were complete at this time.
    pub complete_at: UnixMs,
    /// Whether the run is about just this file. A pattern or a folder can also have the files of other days.
    pub is_single: bool,
}

impl OwnFiles {
    /// Returns whether the file with this path is one of them.
    #[must_use]
    pub fn contains(&self, file: &str) -> bool {
        let own = self.path.trim_matches('/');
        own.is_empty() || file.strip_prefix(own).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}
