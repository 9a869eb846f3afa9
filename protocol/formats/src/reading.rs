//! What a run knows about the files in a connection. It moves or deletes only the versions that it read.

use relais_protocol::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The environment variable with the file in which the engine lists the versions that a copy read.
pub const READING_VARIABLE: &str = "RELAIS_COPY_READING_FILE";

/// The files that a run saw before a step moves or deletes some.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Readings {
    /// The earlier copies and loads.
    pub copies: Vec<CopyReading>,
    /// The earlier `list` steps.
    pub lists: Vec<ListReading>,
    /// The file that started the run.
    pub trigger: Option<KnownFile>,
}

/// The source of a copy that succeeded.
#[derive(Clone, Serialize, Deserialize)]
pub struct CopyReading {
    /// The source's path, with its placeholders expanded.
    pub path: String,
    /// The copy's payload, whose patterns say which files it was meant to read.
    pub payload: String,
    /// What each shard wrote to the file [`READING_VARIABLE`].
    pub records: Vec<String>,
    /// When the copy started. Without records, this is the only evidence.
    pub started_at: UnixMs,
}

/// The result of a `list` step.
#[derive(Clone, Serialize, Deserialize)]
pub struct ListReading {
    /// The step's payload.
    pub payload: String,
    /// The time from which the ages in the payload count.
    pub submitted_at: UnixMs,
    /// The version of each listed file, by path.
    pub versions: BTreeMap<String, String>,
}

/// One version of a file.
#[derive(Clone, Serialize, Deserialize)]
pub struct KnownFile {
    /// Its path below the connection's root.
    pub path: String,
    /// A short hash of its size and its modification time.
    pub version: String,
}

/// What a copy must know if its run takes files out of their directory.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct InboxTask {
    /// The file that started the run. The copy must not read another version, because that one gets its own run.
    pub required: Option<KnownFile>,
    /// Set for a load that skips the file if it repeats an earlier delivery.
    pub delivery: Option<InboxDelivery>,
    /// Set for the step that moves the file out of the inbox.
    pub filing: Option<FilingTask>,
}

/// How a load recognises the files that earlier runs loaded.
#[derive(Clone, Serialize, Deserialize)]
pub struct InboxDelivery {
    /// Identifies the step's history of loaded files.
    pub key: String,
    /// The original path of the file that started the run. A retry may read that file elsewhere.
    pub path: Option<String>,
    /// Whether somebody is deliberately repeating a load that succeeded.
    pub is_repeated: bool,
}

/// Where a run's file goes within `done` or `failed`.
#[derive(Clone, Serialize, Deserialize)]
pub struct FilingTask {
    /// The file's path below the watched directory.
    pub name: String,
    /// The subdirectory to use if that path is taken.
    pub spare_folder: String,
    /// The file's size, if an earlier attempt may have moved the file.
    pub moved_size: Option<u64>,
    /// Set if the file must not be filed as done once it has changed, because this round didn't read it again.
    pub read_earlier: Option<EarlierRead>,
}

/// A step that read a run's file in an earlier round.
#[derive(Clone, Serialize, Deserialize)]
pub struct EarlierRead {
    /// The step's name.
    pub step: String,
    /// The version that the file had when that round filed it.
    pub version: String,
}

impl FilingTask {
    /// The member of the step's result that contains the file's new path.
    pub const PATH: &str = "path";
    /// The member that contains the file's version at that path.
    pub const VERSION: &str = "version";
}
