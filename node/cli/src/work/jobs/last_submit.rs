//! Remembers the work that this user last started or retried in each cluster, for `last`.
//!
//! There is one file for each address of a node, in the user's state folder (XDG base directories). If it can't be
//! written, the cluster finds the newest job of the same token.

use relais_client::Client;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The last submit to a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastSubmit {
    /// The job; of a group, the first one; of a batch, the last one.
    pub(crate) job: String,
    /// The group that was submitted.
    pub(crate) group: Option<String>,
    /// Set if the last command started several unrelated jobs or runs. It says what it did, such as "started 30 runs".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) several: Option<String>,
}

impl LastSubmit {
    pub(crate) fn job(id: &str) -> Self {
        Self { job: id.to_owned(), ..Self::default() }
    }

    pub(crate) fn group(id: &str, first_job: &str) -> Self {
        Self { group: Some(id.to_owned()), ..Self::job(first_job) }
    }

    /// For a command that started or retried several things. `last` must not stand for older work after it.
    pub(crate) fn several(what_happened: String) -> Self {
        Self { several: Some(what_happened), ..Self::default() }
    }

    /// Remembers the runs that a command started or retried, as `verb` says.
    pub(crate) fn remember_runs(client: &Client, verb: &str, ids: &[&str]) {
        match ids {
            [] => {}
            [only] => Self::job(only).remember(client),
            _ => Self::several(format!("{verb} {} runs", ids.len())).remember(client),
        }
    }

    /// Stores this submit for the cluster of `client`.
    pub(crate) fn remember(&self, client: &Client) {
        if let Some(folder) = folder() {
            for address in client.addresses() {
                // Without the file `last` still works, so the submit must not fail because of it.
                drop(self.write(&folder, &file_name(address)));
            }
        }
    }

    /// Returns the last submit to the cluster of `client`.
    pub(crate) fn recall(client: &Client) -> Option<Self> {
        let folder = folder()?;
        let files = client.addresses().map(|address| folder.join(file_name(address)));
        let (_, newest) = files.filter_map(|file| Some((file.metadata().ok()?.modified().ok()?, file))).max()?;
        serde_json::from_slice(&fs::read(newest).ok()?).ok()
    }

    fn write(&self, folder: &Path, name: &str) -> std::io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        let new = folder.join(format!(".{name}.{}", std::process::id()));
        let mut file = fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
        file.write_all(&serde_json::to_vec(self)?)?;
        fs::rename(new, folder.join(name))
    }
}

fn folder() -> Option<PathBuf> {
    let absolute = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let state = absolute("XDG_STATE_HOME").or_else(|| Some(absolute("HOME")?.join(".local/state")))?;
    Some(state.join("relais/last"))
}

fn file_name(address: String) -> String {
    address.replace(|c: char| !c.is_ascii_alphanumeric() && !".:-[]".contains(c), "_")
}
