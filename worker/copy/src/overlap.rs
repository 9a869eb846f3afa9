//! Finds out whether the two ends are one place, although their addresses differ: a share, and a server in front of it.
//!
//! The listings show where that could be. An empty marker file then shows whether it is so.

use crate::ends::Ends;
use crate::error::{Error, Result, if_present};
use crate::plan::{Pair, Plan};
use crate::store::{Entry, Store, short_hash, split};
use crate::throttle::Throttle;
use bytes::Bytes;
use relais_formats::{CopyTask, check_name};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The folders that could be the other end. Each is empty, or ends with a slash.
#[derive(Default)]
pub(crate) struct Suspects {
    /// Below the source's folder.
    in_source: BTreeSet<String>,
    /// Below the target's folder.
    in_target: BTreeSet<String>,
    /// Whether both ends have a file with the same path.
    has_common_files: bool,
}

/// Returns the folder in which `name` is `inner`.
fn folder_above<'a>(name: &'a str, inner: &str) -> Option<&'a str> {
    name.strip_suffix(inner).filter(|folder| !inner.is_empty() && folder.ends_with('/') && check_name(name).is_ok())
}

impl Suspects {
    /// If one end lies in the other, then its file with the longest path is in both listings. A mirror has no such file.
    pub(crate) fn add(&mut self, plan: &Plan, pair: &Pair) {
        if let Some(source) = &pair.source {
            let name = &source.name[plan.source_folder.len()..];
            self.in_source.extend(folder_above(name, &plan.longest_target).map(str::to_owned));
            if pair.target.is_some() && name.to_lowercase() == pair.key.folded {
                self.has_common_files = true;
            } else if pair.target.is_some()
                && split(name).1.to_lowercase() == pair.key.folded
                && check_name(name).is_ok()
            {
                // `flatten` could put this file onto itself, or onto another file of the source.
                self.in_source.extend([split(name).0.to_owned(), String::new()]);
            }
        }
        if pair.target.is_some() {
            self.in_target.extend(folder_above(&pair.key.name, &plan.longest_source).map(str::to_owned));
        }
    }
}

pub(crate) struct Probe<'a> {
    ends: &'a Ends,
    plan: &'a Plan,
    marker: String,
}

/// One end, and a folder in it.
type Side<'a> = (&'a dyn Store, &'a str);

impl<'a> Probe<'a> {
    pub(crate) fn new(ends: &'a Ends, plan: &'a Plan, task: &CopyTask) -> Self {
        let owner = short_hash(&format!("{} {}", task.job_id, task.shard_index));
        Self { ends, plan, marker: format!(".relais-{owner}-probe-{}.partial", task.fence) }
    }

    async fn put(&self, store: &dyn Store, name: &str) -> Result<()> {
        store.put(name, &Entry::default(), Bytes::new(), &Arc::<Throttle>::default()).await.map(drop)
    }

    /// Returns whether the target takes names that differ only by case for the same.
    pub(crate) async fn target_ignores_case(&self) -> Result<bool> {
        let (target, folder) = (&*self.ends.target, &self.plan.target_folder);
        let name = format!("{folder}{}", self.marker);
        self.put(target, &name).await?;
        let in_capitals = target.stat(&format!("{folder}{}", self.marker.to_uppercase())).await;
        target.delete(&name).await?;
        Ok(if_present(in_capitals)?.is_some())
    }

    /// Writes the marker to a folder of one end, and returns whether it shows up in one of these folders of the other.
    async fn shows(&self, (own, folder): Side<'_>, (other, top): Side<'_>, below: &BTreeSet<String>) -> Result<bool> {
        let name = format!("{folder}{}", self.marker);
        self.put(own, &name).await?;
        let mut is_found = Ok(false);
        for inner in below {
            is_found =
                if_present(other.stat(&format!("{top}{inner}{}", self.marker)).await).map(|found| found.is_some());
            if !matches!(is_found, Ok(false)) {
                break;
            }
        }
        own.delete(&name).await?;
        is_found
    }

    /// Returns whether a marker in the end `own` shows that it lies in the other end, or that the other lies in it.
    async fn is_seen(
        &self,
        own: Side<'_>,
        other: Side<'_>,
        [in_own, in_other]: [&BTreeSet<String>; 2],
    ) -> Result<bool> {
        if !in_other.is_empty() && self.shows(own, other, in_other).await? {
            return Ok(true);
        }
        for inner in in_own.iter().filter(|inner| !inner.is_empty()) {
            if self.shows((own.0, &format!("{}{inner}", own.1)), other, &BTreeSet::from([String::new()])).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Fails if the ends overlap. A copy onto itself does no harm, so that is tried only if the job `deletes` files.
    pub(crate) async fn check(&self, suspects: &Suspects, deletes: bool, moves: bool) -> Result<()> {
        let Some(source) = self.ends.source_store.as_deref() else { return Ok(()) };
        let (source, target) = ((source, &*self.plan.source_folder), (&*self.ends.target, &*self.plan.target_folder));
        let (mut in_source, mut in_target) = (suspects.in_source.clone(), suspects.in_target.clone());
        if deletes && suspects.has_common_files {
            in_source.insert(String::new());
            in_target.insert(String::new());
        }
        let about = |error: Error| {
            error.about("can't use an empty marker file to check whether the source and destination overlap")
        };
        if self.is_seen(target, source, [&in_target, &in_source]).await.map_err(about)? {
            return Err(Error::overlap());
        }
        // A server that caches its listings misses the first marker. Only a move may change its source.
        if moves {
            match self.is_seen(source, target, [&in_source, &in_target]).await {
                Ok(true) => return Err(Error::overlap()),
                Ok(false) => {}
                // Many mailboxes only let their users fetch and delete.
                Err(_) => source.0.sweep(true).await,
            }
        }
        Ok(())
    }
}
