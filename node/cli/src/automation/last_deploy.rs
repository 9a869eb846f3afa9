//! The record of a project's last deploy.

use crate::shared::output::humanize::utc_time;
use relais_client::types::ProjectDeploy;
use std::path::Path;
use std::process::{Command, Stdio};

/// Returns the Git commit that is checked out in a directory, with `-dirty` if the directory has uncommitted files.
pub(super) fn commit_of(directory: &Path) -> Option<String> {
    let git = |arguments: &[&str]| {
        let output = Command::new("git").arg("-C").arg(directory).args(arguments).stdin(Stdio::null()).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let commit = git(&["rev-parse", "--short=12", "HEAD"])?;
    let changes = git(&["--no-optional-locks", "status", "--porcelain", "."])?;
    Some(if changes.is_empty() { commit } else { format!("{commit}-dirty") })
}

/// Returns a phrase like `at 2027-01-09 10:00:00 by ci, from commit 1a2b3c4d5e6f`.
pub(super) fn in_words(deploy: &ProjectDeploy) -> String {
    let by = if deploy.by.is_empty() { String::new() } else { format!(" by {}", deploy.by) };
    let commit = deploy.commit.as_ref().map(|commit| format!(", from commit {commit}")).unwrap_or_default();
    format!("at {}{by}{commit}", utc_time(&deploy.at))
}
