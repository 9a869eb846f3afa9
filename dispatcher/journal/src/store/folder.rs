//! Creates, replaces and moves the folder of a journal as a whole.

use crate::checkpoints::database;
use crate::disk::double_buffered_file::DoubleBufferedFile;
use crate::disk::syncer::sync_dir;
use crate::disk::{StoreError, ballast};
use crate::log::state::{HighWaterMark, VoteState};
use crate::log::wal;
use crate::store::format;
use relais_protocol::codec;
use relais_protocol::ids::RaftId;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Moves a damaged journal to a new folder beside the old one. Returns the new path.
///
/// # Errors
/// The folder cannot be renamed.
pub fn put_aside(dir: &Path) -> io::Result<PathBuf> {
    move_aside(dir, "damaged")
}

/// Replaces the closed, [unused](is_unused) journal in `dir` by one that was moved aside. If this is interrupted, the next
/// open completes it.
///
/// # Errors
/// A directory cannot be renamed or deleted.
pub fn put_back(aside: &Path, dir: &Path) -> io::Result<()> {
    fs::rename(aside, next_folder(dir))?;
    sync_dir(parent(dir))?;
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    replace(dir)
}

/// Returns whether the journal in `dir` is missing, or has never voted, followed a leader or stored an entry. No other node
/// depends on such a journal.
#[must_use]
pub fn is_unused(dir: &Path) -> bool {
    let is_new = || read_vote_state(dir).is_some_and(|state| state == VoteState::new(state.raft_id));
    !next_folder(dir).exists() && (!dir.exists() || is_new())
}

fn move_aside(dir: &Path, why: &str) -> io::Result<PathBuf> {
    let name = dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let mut number = 1;
    let target = loop {
        let target = dir.with_file_name(format!("{name}.{why}-{number}"));
        if !target.exists() {
            break target;
        }
        number += 1;
    };
    fs::rename(dir, &target)?;
    sync_dir(parent(dir))?;
    Ok(target)
}

/// Returns the folder that contains the journal's folder.
pub(crate) fn parent(dir: &Path) -> &Path {
    dir.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Replaces the closed journal in `dir` by the one that [`prepare`] has created. Does nothing if there is none.
pub(crate) fn replace(dir: &Path) -> io::Result<()> {
    let next = next_folder(dir);
    if !next.exists() {
        return Ok(());
    }
    if dir.exists() {
        let moved_to = move_aside(dir, "healed")?;
        tracing::info!(moved_to = %moved_to.display(), "moved the old journal aside and started an empty one");
    }
    fs::rename(&next, dir)?;
    sync_dir(parent(dir))
}

/// Returns where the next journal is prepared.
pub(crate) fn next_folder(dir: &Path) -> PathBuf {
    dir.with_extension("next")
}

/// Creates an empty journal for `id` beside the one in `dir`. It takes the place of the other one when [`replace`] is
/// called, at the latest at the next open.
pub(crate) fn prepare(dir: &Path, id: RaftId) -> Result<(), StoreError> {
    create(&next_folder(dir), id)
}

/// Creates an empty journal for `id` in `dir`.
pub(crate) fn create(dir: &Path, id: RaftId) -> Result<(), StoreError> {
    create_with(dir, |new| {
        database::create(new)?;
        Ok(((), VoteState::new(id.0)))
    })
}

/// Creates a journal in `dir`. It exists once it is complete. `fill` creates the checkpoints in the folder that it gets,
/// and returns the vote state.
pub(crate) fn create_with<T>(
    dir: &Path,
    fill: impl FnOnce(&Path) -> Result<(T, VoteState), StoreError>,
) -> Result<T, StoreError> {
    let new = dir.with_extension("new");
    match fs::remove_dir_all(&new) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e.into()),
        _ => {}
    }
    fs::create_dir(&new)?;
    let (filled, vote_state) = fill(&new)?;
    DoubleBufferedFile::create(&new.join("vote"), &codec::encode(codec::FORMAT, &vote_state))?;
    DoubleBufferedFile::create(&new.join("log.mark"), &codec::encode(codec::FORMAT, &HighWaterMark { last: None }))?;
    fs::create_dir(new.join(wal::FOLDER))?;
    format::write(&new)?;
    ballast::keep(&new)?;
    sync_dir(&new)?;
    fs::rename(&new, dir)?;
    sync_dir(parent(dir))?;
    Ok(filled)
}

/// Returns the raft id of the journal in `dir`, if it can be read.
#[must_use]
pub fn read_raft_id(dir: &Path) -> Option<RaftId> {
    read_vote_state(dir).map(|vote_state| RaftId(vote_state.raft_id))
}

fn read_vote_state(dir: &Path) -> Option<VoteState> {
    let (_, bytes) = DoubleBufferedFile::open(&dir.join("vote")).ok()?;
    VoteState::decode(&bytes).ok()
}
