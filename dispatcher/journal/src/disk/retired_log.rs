//! Log files that Raft has purged, but that the fallback snapshot still needs.
//!
//! Retiring a file renames it from `NUMBER` to `NUMBER.FIRST-END`, after the entries in it. A normal start then skips
//! the file, so keeping it costs neither time nor memory. Renames and deletions aren't synced: whichever of them survive
//! a power cut, the log is verified before it is used.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::fs;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

struct RetiredFile {
    path: PathBuf,
    entries: Range<u64>,
    bytes: u64,
}

/// The retired files of one log. The log's writer adds files, and the fallback snapshot's writer deletes them.
pub(crate) struct RetiredLog {
    state: Mutex<State>,
}

struct State {
    /// Oldest first.
    files: VecDeque<RetiredFile>,
    /// The first entry that is still needed.
    keep_from: u64,
}

impl RetiredLog {
    /// Finds the retired files in the log's directory. Until [`Self::keep_from`] is called, no entry is kept.
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        Ok(Self { state: Mutex::new(State { files: list(dir)?.into(), keep_from: u64::MAX }) })
    }

    /// Takes the oldest file out of the log.
    pub(crate) fn retire(&self, live: &Path, entries: Range<u64>) -> io::Result<()> {
        let bytes = fs::metadata(live)?.len();
        let path = live.with_extension(format!("{}-{}", entries.start, entries.end));
        fs::rename(live, &path)?;
        self.state.lock().files.push_back(RetiredFile { path, entries, bytes });
        self.prune()
    }

    /// Keeps the entries from `index` on, and deletes the files that have only earlier ones.
    pub(crate) fn keep_from(&self, index: u64) -> io::Result<()> {
        self.state.lock().keep_from = index;
        self.prune()
    }

    /// Deletes all files, including those that are retired later.
    pub(crate) fn keep_nothing(&self) -> io::Result<()> {
        self.keep_from(u64::MAX)
    }

    /// Returns the range of entries in each file, oldest first.
    pub(crate) fn entries(&self) -> Vec<Range<u64>> {
        self.state.lock().files.iter().map(|file| file.entries.clone()).collect()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.state.lock().files.iter().map(|file| file.bytes).sum()
    }

    fn prune(&self) -> io::Result<()> {
        // The lock is released before the slow part, so that appends never wait for another thread's deletions.
        let unneeded: Vec<RetiredFile> = {
            let State { files, keep_from } = &mut *self.state.lock();
            std::iter::from_fn(|| files.pop_front_if(|file| file.entries.end <= *keep_from)).collect()
        };
        unneeded.iter().try_for_each(|file| fs::remove_file(&file.path))
    }
}

/// Makes the retired files in `dir` part of the log again. The log must be closed.
pub(crate) fn revive(dir: &Path) -> io::Result<()> {
    for file in list(dir)? {
        let live = file.path.with_extension("");
        // Numbering starts over if a log loses all its files, and the newer file is the one that counts.
        if !fs::exists(&live)? {
            fs::rename(&file.path, live)?;
        }
    }
    Ok(())
}

fn list(dir: &Path) -> io::Result<Vec<RetiredFile>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let path = entry.path();
        if let Some(entries) = entries_in_name(&path) {
            files.push(RetiredFile { path, entries, bytes: entry.metadata()?.len() });
        }
    }
    files.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(files)
}

fn entries_in_name(path: &Path) -> Option<Range<u64>> {
    let (first, end) = path.extension()?.to_str()?.split_once('-')?;
    Some(first.parse().ok()?..end.parse().ok()?)
}
