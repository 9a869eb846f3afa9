//! The store of the files that steps keep, if those are too large for the ledger.

use crate::ids::{Fence, JobId};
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
