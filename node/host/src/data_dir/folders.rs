//! The paths in a data directory. No function here accesses a file.

use super::marker::Marker;
use std::path::{Path, PathBuf};

/// The paths in a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Folders(PathBuf);

impl Folders {
    /// Creates the paths for the data directory at `path`.
    #[must_use]
    pub fn of(path: PathBuf) -> Self {
        Self(path)
    }

    /// Returns the path of the data directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Returns the file that marks the data directory.
    #[must_use]
    pub fn marker(&self) -> PathBuf {
        self.0.join(Marker::FILE_NAME)
    }

    /// Returns the folder of certificates and keys.
    #[must_use]
    pub fn identity(&self) -> PathBuf {
        self.0.join("identity")
    }

    /// Returns the file whose modification time says when the node last knew a dispatcher.
    #[must_use]
    pub fn sign_of_life(&self) -> PathBuf {
        self.0.join("alive")
    }

    /// Returns the folder of the replicated log.
    #[must_use]
    pub fn journal(&self) -> PathBuf {
        self.0.join("journal")
    }

    /// Returns the folder for the output of jobs.
    #[must_use]
    pub fn output(&self) -> PathBuf {
        self.0.join("output")
    }

    /// Returns the folder for the private folders of running jobs.
    #[must_use]
    pub fn work(&self) -> PathBuf {
        self.0.join("work")
    }

    /// Returns the folder for empty private folders that wait for their next job.
    #[must_use]
    pub fn spare(&self) -> PathBuf {
        self.0.join("spare")
    }

    /// Returns the folder for the files that jobs have got from sets.
    #[must_use]
    pub fn file_cache(&self) -> PathBuf {
        self.0.join("file-cache")
    }

    /// Returns the folder for the large artifacts that the node holds.
    #[must_use]
    pub fn artifacts(&self) -> PathBuf {
        self.0.join("artifacts")
    }

    /// Returns the file with results of jobs that are not committed yet.
    #[must_use]
    pub fn unsettled(&self) -> PathBuf {
        self.0.join("unsettled")
    }

    /// Returns all folders.
    pub(super) fn all(&self) -> [PathBuf; 4] {
        [self.identity(), self.journal(), self.output(), self.work()]
    }
}
