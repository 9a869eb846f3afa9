//! The copies of other nodes' output that this node keeps.
//!
//! ```text
//!   <folder>/copies/<job id>.<attempt>         the output of an ended attempt, packed
//!                   <job id>.<attempt>.end     the end of a running attempt's output, packed
//!                   <job id>.<attempt>.part    a copy of which the rest has not arrived yet
//! ```
//!
//! Job ids grow with time, so the copies of the oldest jobs come first.

use super::packed::PackedFile;
use super::protected;
use super::segments::Attempt;
use bytes::Bytes;
use parking_lot::Mutex;
use relais_protocol::ids::JobId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The folder of the copies, below that of the output.
const FOLDER: &str = "copies";

/// A part of the packed output of an attempt. Nodes send it to each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyPart {
    /// The job.
    pub job: JobId,
    /// The attempt.
    pub attempt: u16,
    /// Whether the attempt is still running, and this is only the end of its output.
    pub is_end: bool,
    /// The position of the part.
    pub offset: u64,
    /// The size of all parts together.
    pub total: u64,
    /// The content.
    pub bytes: Bytes,
}

/// What is stored of an attempt.
#[derive(Debug, Clone, Copy, Default)]
struct Copy {
    bytes: u64,
    /// Whether it has all output of the ended attempt.
    is_whole: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Whole,
    End,
    Part,
}

/// A copy that an earlier run of this node has left.
pub(super) struct FoundCopy {
    pub(super) attempt: Attempt,
    pub(super) meta: fs::Metadata,
}

/// All copies on this node.
pub(super) struct Copies {
    folder: PathBuf,
    /// Held while a file becomes a copy, or is deleted.
    known: Mutex<BTreeMap<Attempt, Copy>>,
    /// The copies that are deleted first. It changes only while `known` is locked.
    unprotected: Mutex<BTreeSet<Attempt>>,
}

impl Copies {
    /// The copies below the folder of the output.
    pub(super) fn new(output: &Path) -> Self {
        Self { folder: output.join(FOLDER), known: Mutex::default(), unprotected: Mutex::default() }
    }

    fn path(&self, (job, attempt): Attempt, kind: Kind) -> PathBuf {
        let extension = match kind {
            Kind::Whole => "",
            Kind::End => ".end",
            Kind::Part => ".part",
        };
        self.folder.join(format!("{job}.{attempt}{extension}"))
    }

    /// Returns whether all output of an ended attempt is here.
    pub(super) fn has(&self, attempt: Attempt) -> bool {
        self.known.lock().get(&attempt).is_some_and(|copy| copy.is_whole)
    }

    /// Returns the attempt whose copy is deleted first.
    pub(super) fn oldest(&self) -> Option<Attempt> {
        self.unprotected.lock().first().copied()
    }

    /// Returns the whole copies that are not protected.
    pub(super) fn unprotected(&self) -> Vec<Attempt> {
        let known = self.known.lock();
        let is_whole = |attempt: &Attempt| known.get(attempt).is_some_and(|copy| copy.is_whole);
        self.unprotected.lock().iter().copied().filter(is_whole).collect()
    }

    /// Sets whether a copy is protected. Returns its size if that has changed.
    pub(super) fn set_protected(&self, attempt: Attempt, is_protected: bool) -> Option<u64> {
        let known = self.known.lock();
        let copy = known.get(&attempt)?;
        if copy.is_whole {
            protected::mark(&self.path(attempt, Kind::Whole), is_protected);
        }

        let mut unprotected = self.unprotected.lock();
        let has_changed = if is_protected { unprotected.remove(&attempt) } else { unprotected.insert(attempt) };
        has_changed.then_some(copy.bytes)
    }

    /// Returns the jobs that have copies.
    pub(super) fn jobs(&self) -> Vec<JobId> {
        let mut jobs: Vec<JobId> = self.known.lock().keys().map(|(job, _)| *job).collect();
        jobs.dedup();
        jobs
    }

    /// Finds the copies of earlier runs.
    pub(super) fn load(&self) -> io::Result<Vec<FoundCopy>> {
        let entries = match fs::read_dir(&self.folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut found = Vec::new();
        for entry in entries.flatten() {
            let Some((attempt, kind)) = entry.file_name().to_str().and_then(parse_name) else { continue };
            let mut known = self.known.lock();
            if known.contains_key(&attempt) {
                // It has arrived in this run.
                continue;
            }
            if kind == Kind::Part {
                fs::remove_file(entry.path())?;
            } else if let Ok(meta) = entry.metadata() {
                known.insert(attempt, Copy { bytes: meta.len(), is_whole: kind == Kind::Whole });
                if !protected::is_marked(&meta) {
                    self.unprotected.lock().insert(attempt);
                }
                found.push(FoundCopy { attempt, meta });
            }
        }
        Ok(found)
    }

    /// Stores a part. The last one completes the copy, which replaces an earlier one. Returns the sizes of both; `None`
    /// if an earlier part is missing.
    pub(super) fn store(&self, part: &CopyPart) -> io::Result<Option<(u64, u64)>> {
        let attempt = (part.job, part.attempt);
        let path = self.path(attempt, Kind::Part);
        let file = match part.offset {
            0 => self.create(&path)?,
            offset => match OpenOptions::new().write(true).open(&path) {
                Ok(file) if file.metadata()?.len() == offset => file,
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => return Ok(None),
            },
        };
        file.write_all_at(&part.bytes, part.offset)?;
        let mut known = self.known.lock();
        if !known.contains_key(&attempt) {
            self.unprotected.lock().insert(attempt);
        }
        let copy = known.entry(attempt).or_default();
        if part.offset + (part.bytes.len() as u64) < part.total {
            return Ok(Some((copy.bytes, copy.bytes)));
        }
        if part.is_end && copy.is_whole {
            fs::remove_file(path)?;
            return Ok(Some((copy.bytes, copy.bytes)));
        }
        fs::rename(path, self.path(attempt, if part.is_end { Kind::End } else { Kind::Whole }))?;
        let before = std::mem::replace(copy, Copy { bytes: part.total, is_whole: !part.is_end });
        if before.bytes > 0 && !before.is_whole && !part.is_end {
            fs::remove_file(self.path(attempt, Kind::End))?;
        }
        Ok(Some((before.bytes, part.total)))
    }

    fn create(&self, path: &Path) -> io::Result<File> {
        let create = || OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path);
        match create() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                DirBuilder::new().recursive(true).mode(0o700).create(&self.folder)?;
                create()
            }
            created => created,
        }
    }

    /// Opens the copy of an attempt. If the attempt was running when it was made, also returns when that was.
    pub(super) fn open(&self, attempt: Attempt) -> io::Result<Option<(PackedFile, Option<SystemTime>)>> {
        for kind in [Kind::Whole, Kind::End] {
            let path = self.path(attempt, kind);
            match PackedFile::open(&path) {
                Ok(packed) if kind == Kind::Whole => return Ok(Some((packed, None))),
                Ok(packed) => return Ok(Some((packed, Some(fs::metadata(path)?.modified()?)))),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Deletes the copy of an attempt, and returns its size.
    pub(super) fn remove(&self, attempt: Attempt) -> u64 {
        let mut known = self.known.lock();
        self.unprotected.lock().remove(&attempt);
        self.remove_files(attempt);
        known.remove(&attempt).map_or(0, |copy| copy.bytes)
    }

    /// Returns the attempts of a job that have copies.
    pub(super) fn of_job(&self, job: JobId) -> Vec<Attempt> {
        self.known.lock().range((job, 0)..=(job, u16::MAX)).map(|(attempt, _)| *attempt).collect()
    }

    fn remove_files(&self, attempt: Attempt) {
        for path in [Kind::Whole, Kind::End, Kind::Part].map(|kind| self.path(attempt, kind)) {
            match fs::remove_file(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    tracing::warn!(path = %path.display(), %error, "failed to delete a copy of a job's output");
                }
                _ => {}
            }
        }
    }
}

fn parse_name(name: &str) -> Option<(Attempt, Kind)> {
    let mut parts = name.split('.');
    let attempt = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    let kind = match parts.next() {
        None => Kind::Whole,
        Some("end") => Kind::End,
        Some("part") => Kind::Part,
        Some(_) => return None,
    };
    Some((attempt, kind))
}
