//! Shows which files of an object change, and their changed lines. A dry run stores nothing, so the comparison is made here.

use super::changes;
use crate::shared::failure::Failure;
use crate::shared::job_files::bundle::Bundle;
use crate::shared::job_files::transfer;
use bytes::Bytes;
use relais_client::Client;
use relais_protocol::jobs::file::{FileHash, JobFile};
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// So many changed files of one list are shown.
const FILES_SHOWN: usize = 100;
/// The lines of larger files are not compared.
const COMPARED_BYTES_MAX: u64 = 1 << 20;

/// Describes the changes of one `apply` or `diff`.
pub(super) struct FileChanges<'a> {
    client: &'a Client,
    /// After a real `apply`, the old contents may be deleted already.
    shows_lines: bool,
    contents: BTreeMap<FileHash, Bytes>,
    /// The old and new entries that were described, with the object at which that was. Many objects can share a folder.
    described: BTreeMap<[Vec<JobFile>; 2], String>,
}

fn entries_of(list: &Value) -> Result<Vec<JobFile>, Failure> {
    let entries = Option::<Vec<JobFile>>::deserialize(list).map_err(relais_client::Error::from)?;
    Ok(entries.unwrap_or_default())
}

impl<'a> FileChanges<'a> {
    pub(super) fn new(client: &'a Client, bundles: &[&Bundle], shows_lines: bool) -> Self {
        let contents =
            transfer::contents_of(bundles).into_iter().map(|(hash, local)| (hash, local.content.clone())).collect();
        Self { client, shows_lines, contents, described: BTreeMap::new() }
    }

    /// Returns the lines for the list `field` of an object.
    pub(super) async fn describe(
        &mut self,
        object: &str,
        field: &str,
        before: &Value,
        after: &Value,
    ) -> Result<Vec<String>, Failure> {
        let (before, after) = (entries_of(before)?, entries_of(after)?);
        let without = |own: &[JobFile], other: &[JobFile]| -> Vec<JobFile> {
            own.iter().filter(|file| !other.contains(file)).cloned().collect()
        };
        let key = [without(&before, &after), without(&after, &before)];
        if let Some(first) = self.described.get(&key) {
            return Ok(vec![format!("  {field}: the same changes as in {first}")]);
        }

        let (Some(old), Some(new)) = (self.by_path(&before).await?, self.by_path(&after).await?) else {
            return Ok(vec![format!("  {field}: the files changed")]);
        };
        let paths: BTreeSet<&String> =
            old.keys().chain(new.keys()).filter(|path| old.get(*path) != new.get(*path)).collect();
        if self.shows_lines {
            let replaced = paths
                .iter()
                .take(FILES_SHOWN)
                .filter(|path| new.contains_key(**path))
                .filter_map(|path| old.get(*path));
            self.load(replaced.filter(|file| file.size <= COMPARED_BYTES_MAX).cloned().collect()).await?;
        }

        let mut lines = Vec::new();
        for &path in paths.iter().take(FILES_SHOWN) {
            lines.extend(self.of_file(&format!("{field}.{path}"), old.get(path), new.get(path)));
        }
        if paths.len() > FILES_SHOWN {
            lines.push(format!("  {field}: … and {} more", paths.len() - FILES_SHOWN));
        } else if paths.is_empty() {
            lines.push(format!("  {field}: the same files, listed differently"));
        }
        self.described.insert(key, object.to_owned());
        Ok(lines)
    }

    async fn load(&mut self, mut files: Vec<JobFile>) -> Result<(), Failure> {
        files.retain(|file| !self.contents.contains_key(&file.sha256));
        let found = transfer::download(self.client, &files).await?;
        self.contents.extend(found);
        Ok(())
    }

    /// Returns `None` if the list of a set is no longer stored.
    async fn by_path(&mut self, entries: &[JobFile]) -> Result<Option<BTreeMap<String, JobFile>>, Failure> {
        self.load(entries.iter().filter(|entry| entry.is_set()).cloned().collect()).await?;
        let mut files = Vec::new();
        for entry in entries {
            match self.contents.get(&entry.sha256) {
                _ if !entry.is_set() => files.push(entry.clone()),
                Some(list) => files.extend(transfer::members(list)?),
                None => return Ok(None),
            }
        }
        Ok(Some(files.into_iter().map(|file| (file.path.clone(), file)).collect()))
    }

    fn of_file(&self, name: &str, old: Option<&JobFile>, new: Option<&JobFile>) -> Vec<String> {
        let (Some(old), Some(new)) = (old, new) else {
            return vec![format!("  {name}: {}", if old.is_none() { "added" } else { "removed" })];
        };

        let mut lines = Vec::new();
        if old.mode != new.mode {
            lines.push(format!("  {name}: mode {:04o} -> {:04o}", old.mode, new.mode));
        }
        if old.sha256 != new.sha256 {
            match self.text_of(old).zip(self.text_of(new)) {
                Some((old, new)) => lines.extend(changes::describe(name, &old.into(), &new.into())),
                None => lines.push(format!("  {name}: changed")),
            }
        }
        lines
    }

    fn text_of(&self, file: &JobFile) -> Option<String> {
        // The output of `diff` often lands in the log of a pipeline, and such files usually have passwords.
        let is_private = file.path.split('/').any(|name| name.starts_with(".env") || name.ends_with(".env"));
        if !self.shows_lines || is_private || file.size > COMPARED_BYTES_MAX {
            return None;
        }
        let text = str::from_utf8(self.contents.get(&file.sha256)?).ok()?;
        let is_binary = text.contains(|c: char| c.is_control() && !"\n\r\t".contains(c));
        (!is_binary).then(|| text.replace('\r', "\\r"))
    }
}
