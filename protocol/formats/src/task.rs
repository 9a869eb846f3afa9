//! The input of the engine. It holds the values of secrets, so its types don't implement `Debug`.

use crate::artifacts::ArtifactTask;
use crate::complete::OwnFiles;
use crate::cursor::{Commit, CursorTask};
use crate::reading::{InboxTask, Readings};
use crate::receipt::ReceiptCheck;
use crate::sql::SqlTask;
use relais_protocol::ids::NodeId;
use relais_protocol::schedules::run::Run;
use relais_protocol::time::UnixMs;
use relais_protocol::workflows::watch::Watch;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// The environment variable with the socket that leads to the other engine: its name, a space, and a token.
pub const SOCKET_VARIABLE: &str = "RELAIS_COPY_SOCKET";

/// The environment variable with the number of the device that has the node's journal. It is set on voters only.
pub const JOURNAL_DEVICE_VARIABLE: &str = "RELAIS_COPY_JOURNAL_DEVICE";

/// The environment variable with the file in which the engine leaves the files that its schedule has taken, if they have
/// changed. The text ends with a line end.
pub const SEEN_VARIABLE: &str = "RELAIS_COPY_SEEN_FILE";

/// The values of secrets by their names.
pub type Secrets = BTreeMap<String, String>;

/// What the engine reads from its standard input, as JSON.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Task {
    /// Runs one attempt of a copy.
    Copy(CopyTask),
    /// Runs one attempt of a job with SQL.
    Sql(SqlTask),
    /// Moves or deletes large kept files.
    Kept(ArtifactTask),

    /// Tests whether this node can read a connection.
    Test(TestTask),
    /// Serves the far end of an attempt.
    Serve {
        /// The attempt, with the secrets of the far end only.
        copy: CopyTask,
        /// The node that runs the attempt.
        node: NodeId,
    },
    /// Lists the new files of a folder.
    Scan(ScanTask),
    /// Looks for a file.
    Wait(WaitTask),
    /// Lists or deletes files.
    Files(FilesTask),
}

/// The end of a copy that the node of the attempt does not see.
#[derive(Clone, Serialize, Deserialize)]
pub struct FarEnd {
    /// The name of its connection.
    pub connection: String,
    /// The labels of the nodes that may use the connection and its secrets.
    pub nodes: BTreeMap<String, String>,
    /// The job's queue, which those nodes must be allowed to work for.
    #[serde(default)]
    pub queue: String,
}

/// One attempt of one shard of a copy.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct CopyTask {
    /// The payload of the job.
    pub payload: Value,
    /// The connections that the payload names.
    pub connections: BTreeMap<String, Value>,
    /// The secrets that the connections name.
    pub secrets: Secrets,
    /// The end that another node serves, if there is one.
    pub far: Option<FarEnd>,
    /// The id of the job.
    pub job_id: String,
    /// The key of a load's receipt.
    pub receipt: Option<String>,
    /// How to check a receipt that exists.
    #[serde(default)]
    pub receipt_check: ReceiptCheck,
    /// The fencing token of the attempt.
    pub fence: u64,
    /// The number of this shard, from 0.
    pub shard_index: u32,
    /// The number of shards; 1 if the copy is not spread.
    pub shard_count: u32,
    /// When the job was submitted. It must be the same for all shards and attempts.
    pub submitted_at: UnixMs,
    /// When the last successful run was submitted. Its end would miss the files that changed while it ran.
    pub last_success: Option<UnixMs>,
    /// The result of that run. An incremental export of a table continues from it.
    pub last_result: Option<Value>,
    /// The key under which the node stores the success of this run for the next one.
    pub success_key: Option<String>,
    /// Identifies the schedule with its source and target. Unlike `success_key`, it stays when other fields change.
    pub increments_key: Option<String>,
    /// The text that an earlier run has written to the file [`SEEN_VARIABLE`], or an empty one. Without it, the
    /// cluster can't store that yet, and the run goes by `last_success`. It lists files, or the newest rows of a table.
    pub seen: Option<String>,
    /// The schedule that this success belongs to.
    pub schedule: Option<String>,
    /// The run of a schedule that the job belongs to.
    pub run: Option<Run>,
    /// Identifies the schedule, or the step and its item, across runs and edits.
    pub work: Option<String>,
    /// The cursor of an incremental copy.
    pub cursor: Option<Box<CursorTask>>,
    /// For a step: the files of its source that belong to its run.
    pub own_files: Option<Vec<OwnFiles>>,
    /// For a load: whether the incremental copies before it in its run found no new data.
    #[serde(default)]
    pub expects_no_rows: bool,
    /// For a move: what earlier steps saw of its source.
    #[serde(default)]
    pub readings: Box<Readings>,
    /// Whether a later step moves or deletes the source's files, and so needs to know which versions this copy read.
    #[serde(default)]
    pub records_reading: bool,
    /// The copy's part in processing a file from an inbox.
    #[serde(default)]
    pub inbox: Box<InboxTask>,
}

impl CopyTask {
    /// Returns the success with which its cursor moves.
    #[must_use]
    pub fn commit(&self) -> Commit {
        self.cursor.as_ref().map_or(Commit::Step, |cursor| cursor.commit)
    }

    /// Returns the key of its cursor in a target database.
    #[must_use]
    pub fn target_key(&self) -> Option<&str> {
        self.cursor.as_ref().map(|cursor| cursor.target_key.as_str()).or(self.increments_key.as_deref())
    }

    /// Returns the ways in which the file with this path belongs to the attempt's run.
    pub fn own_files_with<'a>(&'a self, path: &'a str) -> impl Iterator<Item = &'a OwnFiles> {
        self.own_files.iter().flatten().filter(move |own| own.contains(path))
    }

    /// Returns the key that is the same for all attempts of which only one may commit.
    #[must_use]
    pub fn receipt_key(&self) -> &str {
        self.receipt.as_deref().unwrap_or(&self.job_id)
    }

    /// Replaces the placeholders for the date and the time: with the time of the run in its zone, or that of the submit in UTC.
    #[must_use]
    pub fn expand(&self, text: &str) -> String {
        let (time, zone) = self.run.as_ref().map_or((self.submitted_at, "UTC"), |run| (run.time, &run.time_zone));
        crate::path::expand(text, time, zone)
    }
}

/// The test of a connection.
#[derive(Clone, Serialize, Deserialize)]
pub struct TestTask {
    /// The connection.
    pub connection: Value,
    /// The secrets that it names.
    pub secrets: Secrets,
}

/// One attempt of a scan.
#[derive(Clone, Serialize, Deserialize)]
pub struct ScanTask {
    /// The payload of the job.
    pub payload: String,
    /// The connection with its secrets.
    pub store: TestTask,
    /// The list of the files that were taken. The engine writes it to the file [`SEEN_VARIABLE`] again, without the new files.
    pub seen: String,
    /// The hashes to drop from that list, because their runs have moved the files away.
    #[serde(default)]
    pub filed: Vec<String>,
    /// The workflow that gets the files.
    pub watch: Option<Watch>,
}

/// One attempt to list or to delete files.
#[derive(Clone, Serialize, Deserialize)]
pub struct FilesTask {
    /// The payload of the job.
    pub payload: String,
    /// Its connection.
    pub store: TestTask,
    /// Ages count from this time.
    pub submitted_at: UnixMs,
    /// For a delete: what earlier steps saw of these files.
    pub readings: Readings,
}

/// One look for a file.
#[derive(Clone, Serialize, Deserialize)]
pub struct WaitTask {
    /// The payload of the job.
    pub payload: String,
    /// Its connection.
    pub store: TestTask,
    /// When the wait began.
    pub began_at: UnixMs,
    /// How long ago that was, by the cluster's clock.
    pub waited_ms: Option<u64>,
}
