//! The files that the steps of a workflow keep: patterns for them, and the task of the engine for those that go through a store.

use globset::{GlobBuilder, GlobMatcher};
use relais_protocol::jobs::file::JobFile;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// An entry of `keep`. As in a shell, `*` stays within a folder.
pub struct KeepPattern {
    text: String,
    glob: Option<GlobMatcher>,
}

impl KeepPattern {
    /// The entry that keeps the whole folder of a job. Only a copy has it.
    pub const ALL: &'static str = ".";

    /// Reads an entry. One that is no valid pattern is a plain name.
    #[must_use]
    pub fn new(text: &str) -> Self {
        let text = text.trim_end_matches('/');
        let is_simple = text.matches('{').count() <= 20 && text.len() <= 1_000;
        let may_be_glob = is_simple && text.contains(['*', '?', '[', '{']);
        let glob = if may_be_glob { GlobBuilder::new(text).literal_separator(true).build().ok() } else { None };
        Self { text: text.to_owned(), glob: glob.map(|glob| glob.compile_matcher()) }
    }

    /// Returns whether it can match other names than its own text.
    #[must_use]
    pub fn is_pattern(&self) -> bool {
        self.glob.is_some()
    }

    /// Returns whether it matches a path, or a folder above that.
    #[must_use]
    pub fn takes(&self, path: &str) -> bool {
        let mut with_folders = path.match_indices('/').map(|(at, _)| &path[..at]).chain([path]);
        with_folders.any(|name| name == self.text || self.glob.as_ref().is_some_and(|glob| glob.is_match(name)))
    }
}

/// The folder of one run in a store. Each file there has the hash of its content as its name.
#[derive(Clone, Serialize, Deserialize)]
pub struct ArtifactStore {
    /// The name of the document that remembers it.
    pub document: String,
    /// The name of the connection.
    pub name: String,
    /// The connection.
    pub connection: Value,
    /// The secrets that it names.
    pub secrets: BTreeMap<String, String>,
    /// The path below the root, with a slash at its end.
    pub folder: String,
}

/// A file that goes into a store.
#[derive(Clone, Serialize, Deserialize)]
pub struct LargeFile {
    /// Its path and its content.
    pub file: JobFile,
    /// Its device and inode. The engine has the rights of the node, so it reads only the very file that was checked.
    pub inode: (u64, u64),
}

/// What the engine does with kept files.
#[derive(Clone, Serialize, Deserialize)]
pub enum ArtifactAction {
    /// Stores files of this folder.
    Put(PathBuf, Vec<LargeFile>),
    /// Fetches files into this folder.
    Get(PathBuf, Vec<JobFile>),
    /// Deletes the folder of the run.
    Delete,
}

/// The task of the engine.
#[derive(Clone, Serialize, Deserialize)]
pub struct ArtifactTask {
    /// A run has more than one if `keep_in` has changed meanwhile.
    pub stores: Vec<ArtifactStore>,
    /// What to do.
    pub action: ArtifactAction,
}
