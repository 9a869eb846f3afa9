//! Works out which files a step gets from the steps before it.
//!
//! A step that keeps a path *changes* the files in it that differ from those it has got: it writes, replaces or removes them. The
//! change of a later step wins. Two steps side by side must agree, but a file that one of them only passes on is no change.

use crate::definition::Workflow;
use relais_formats::KeepPattern;
use relais_protocol::jobs::file::{FILES_MAX, FileHash, JobFile};
use relais_protocol::jobs::job::Job;
use std::collections::{BTreeMap, BTreeSet};

/// The most paths that are followed, with those that were removed again. Each of a million items can keep a thousand files, so the
/// check of the job would come too late.
const PATHS_MAX: usize = 10 * FILES_MAX;

#[derive(Clone, Copy)]
struct Content {
    mode: u32,
    size: u64,
    sha256: FileHash,
}

impl PartialEq for Content {
    /// Where it is stored makes no difference.
    fn eq(&self, other: &Self) -> bool {
        self.sha256 == other.sha256 && self.mode | JobFile::LOCATION == other.mode | JobFile::LOCATION
    }
}

struct Change {
    /// The position of the step.
    step: usize,
    /// `None` if the step has removed the file.
    content: Option<Content>,
}

/// The changes of each path, in the order of the steps.
pub(crate) struct Artifacts<'a> {
    workflow: &'a Workflow,
    changes: BTreeMap<String, Vec<Change>>,
    /// Each one is compiled once for all items.
    patterns: BTreeMap<String, KeepPattern>,
}

impl<'a> Artifacts<'a> {
    pub(crate) fn new(workflow: &'a Workflow) -> Self {
        Self { workflow, changes: BTreeMap::new(), patterns: BTreeMap::new() }
    }

    /// Adds a job of the step at this position. The steps before that one must be added first.
    pub(crate) fn add(&mut self, step: usize, job: &Job) -> Result<(), String> {
        // Marks depend on the secrets of each step, so a different mark must not count as a change.
        for file @ JobFile { path, size, sha256, .. } in job.kept_files() {
            self.note(step, path, Some(Content { mode: file.unmarked_mode(), size: *size, sha256: *sha256 }))?;
        }

        let keep = job.role().step().into_iter().flat_map(|step| &step.keep);
        let (patterns, names): (Vec<_>, Vec<_>) = keep.partition(|path| path.contains(['*', '?', '[', '{']));
        let roots: BTreeSet<&str> = names.into_iter().map(|path| path.trim_end_matches('/')).collect();
        for pattern in &patterns {
            self.patterns.entry((*pattern).clone()).or_insert_with(|| KeepPattern::new(pattern));
        }

        let present: BTreeSet<&str> = job.kept_files().iter().map(|file| file.path.as_str()).collect();
        for JobFile { path, .. } in job.spec.files() {
            let mut with_folders = path.match_indices('/').map(|(at, _)| &path[..at]).chain([path.as_str()]);
            let is_covered = with_folders.any(|above| roots.contains(above))
                || patterns.iter().any(|pattern| self.patterns[*pattern].takes(path));
            if is_covered && !present.contains(path.as_str()) {
                self.note(step, path, None)?;
            }
        }

        if self.changes.len() > PATHS_MAX { Err(too_many()) } else { Ok(()) }
    }

    fn note(&mut self, step: usize, path: &str, content: Option<Content>) -> Result<(), String> {
        let own = &self.workflow.steps[step];
        let changes = self.changes.entry(path.to_owned()).or_default();
        let received = changes.iter().rfind(|change| own.before[change.step]).and_then(|change| change.content);
        if content == received {
            return Ok(());
        }

        match changes.last().filter(|last| last.step == step) {
            None => changes.push(Change { step, content }),
            Some(of_other_item) if of_other_item.content == content => {}
            Some(_) => {
                return Err(format!(
                    "two items of `{}` produced different versions of artifact `{path}`; give each file a unique name",
                    own.name
                ));
            }
        }
        Ok(())
    }

    /// Returns the files for a step that comes after all that were added, by path.
    pub(crate) fn into_files(self) -> Result<BTreeMap<String, JobFile>, String> {
        let mut files = BTreeMap::new();
        for (path, changes) in &self.changes {
            if let Some(Content { mode, size, sha256 }) = self.final_content(path, changes)? {
                files.insert(path.clone(), JobFile { path: path.clone(), mode, size, sha256 });
            }
        }
        if files.len() > FILES_MAX { Err(too_many()) } else { Ok(files) }
    }

    fn final_content(&self, path: &str, changes: &[Change]) -> Result<Option<Content>, String> {
        let steps = &self.workflow.steps;
        let Some(last) = changes.last() else { return Ok(None) };

        let is_replaced = |change: &Change| changes.iter().rev().any(|later| steps[later.step].before[change.step]);
        match changes.iter().find(|change| change.content != last.content && !is_replaced(change)) {
            None => Ok(last.content),
            Some(other) => Err(format!(
                "`{}` and `{}` produced different versions of artifact `{path}`; give each file a unique name, or \
                 order the two steps with `needs`",
                steps[other.step].name, steps[last.step].name
            )),
        }
    }
}

fn too_many() -> String {
    format!("earlier steps produced more than {FILES_MAX} artifacts; transfer the data with a `copy` step instead")
}

/// Returns the files of a job: its own, and the kept ones, which replace those.
pub(crate) fn joined(own: &[JobFile], kept: BTreeMap<String, JobFile>) -> Result<Vec<JobFile>, String> {
    let own: Vec<JobFile> = own.iter().filter(|file| !kept.contains_key(&file.path)).cloned().collect();
    let all: Vec<JobFile> = own.into_iter().chain(kept.into_values()).collect();
    if all.len() > FILES_MAX {
        return Err(too_many());
    }

    let files: BTreeSet<&str> = all.iter().filter(|file| !file.is_folder()).map(|file| file.path.as_str()).collect();
    let mut folders = all.iter().flat_map(|file| file.path.match_indices('/').map(move |(at, _)| &file.path[..at]));
    if let Some(path) = folders.find(|folder| files.contains(folder)) {
        return Err(format!(
            "`{path}` is both a file and a directory among the step's files and artifacts; rename one of them"
        ));
    }
    Ok(all)
}
