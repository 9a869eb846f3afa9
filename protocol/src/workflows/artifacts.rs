//! Where the files that steps keep are stored, if those are too large for the ledger: in a store, or on the node that made them.

use crate::ids::{Fence, JobId, NodeId};
use crate::jobs::file::FileHash;
use serde::{Deserialize, Serialize};
use std::fmt;

/// What a node wants to do in the store of large kept files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreUse {
    /// It stores the files of this attempt.
    Write(JobId, Fence),
    /// It fetches the files of this attempt.
    Read(JobId, Fence),
    /// It deletes the files of a run that is gone.
    CleanUp,
}

/// A copy of a large artifact on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HeldArtifact {
    /// The hash of its content.
    pub file: FileHash,
    /// The node that made it.
    pub node: NodeId,
    /// The run that made it.
    pub run: JobId,
}

/// A call about the artifacts that nodes hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArtifactCall {
    /// Asks for a piece of a file, by its number. A voter passes the call on to the holder. The reply is `FilePiece`.
    Piece(HeldArtifact, u32),
    /// Asks the dispatcher where the files of an attempt are.
    Locate(JobId, Fence, Vec<FileHash>),
    /// Tells the dispatcher that an attempt can't get these files.
    Lost(JobId, Fence, Vec<FileHash>),
    /// Asks the dispatcher which of these runs still need their files.
    Needs(Vec<JobId>),
}

/// The answer to an [`ArtifactCall`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArtifactAnswer {
    /// To `Locate`.
    Holders(Vec<HeldArtifact>),
    /// To `Lost`: the steps that made the files run again, and the attempt is stopped.
    Repeating,
    /// To `Lost`: why those steps can't run again, and what to do instead.
    Irreplaceable(String),
    /// To `Needs`: one for each run.
    Needs(Vec<ArtifactNeed>),
}

/// Whether a run needs its large artifacts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArtifactNeed {
    /// The run hasn't ended.
    InUse,
    /// A retry or a trial may use them. They give way to the files of a run that is in progress.
    Useful,
    /// The run succeeded or was deleted.
    Obsolete,
}

/// The folder in which runs keep the files that are too large for the ledger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeepIn {
    /// The name of its connection.
    pub connection: String,
    /// Its path below the root, without a slash at either end.
    pub path: String,
}

impl KeepIn {
    /// Parses `CONNECTION` or `CONNECTION:PATH`.
    ///
    /// # Errors
    /// Says how to write it.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (connection, path) = text.split_once(':').unwrap_or((text, ""));
        let path = path.trim_matches('/');

        let is_wrong = |part: &str| {
            ["", ".", ".."].contains(&part) || part.contains(['{', '\\']) || part.contains(char::is_control)
        };
        let has_valid_path = path.is_empty() || path.len() <= 500 && !path.split('/').any(is_wrong);
        if crate::access::document::check_name(connection).is_err() || !has_valid_path {
            return Err("must be a connection name, optionally followed by a fixed path, \
                such as lake or lake:scratch/relais"
                .to_owned());
        }
        Ok(Self { connection: connection.to_owned(), path: path.to_owned() })
    }
}

impl fmt::Display for KeepIn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.path.is_empty() {
            f.write_str(&self.connection)
        } else {
            write!(f, "{}:{}", self.connection, self.path)
        }
    }
}
