//! The field `on.files` of a workflow. The dispatcher submits a *scan*, a copy job that lists the new files of a folder, and
//! the node of that job starts a run for each.

use serde::{Deserialize, Serialize};

/// The folder that a workflow watches.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Watch {
    /// The first name of its workflow, which a rename doesn't change.
    pub workflow: String,
    /// A scan, as a client would submit it.
    pub job: String,
    /// The time from the end of one scan to the next, in ms.
    pub every_ms: u64,
    /// The parameters of a run, as a JSON object.
    pub params: String,
    /// The parameter that gets the path of the file.
    pub param: String,
}

/// One version of a file, as a scan found it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FileVersion {
    /// A short hash of its size and its modification time.
    pub hash: String,
    /// Its size in bytes.
    pub size: u64,
}
