//! Copies of output on other nodes.
//!
//! ```text
//!   node of the attempt                                          another node
//!   attempt ends ─► queue ─► Output::pack ─► CopyPart, in groups ─► Output::store_copies
//!                                                                   Output::read_copy
//! ```
//!
//! While an attempt runs, only the end of its output is copied, with [`Output::pack_end`].

use super::packed::{pack, pack_end};
use super::segments::{Attempt, SegmentFiles};
use super::{Chunk, CopyPart, Output, OutputLengths, Protection, Shelf, Start, View, blocking, read};
use bytes::Bytes;
use relais_protocol::ids::JobId;
use relais_protocol::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

/// Output that was read from a copy. Nodes send it to each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedChunk {
    /// The output.
    pub chunk: Chunk,
    /// If the attempt was still running when the copy was made: when that was. Later output is missing.
    pub until: Option<UnixMs>,
}

impl Output {
    /// Waits until an attempt with output has ended here.
    pub async fn wait_for_end(&self) {
        self.store.copy_queue.changed.notified().await;
    }

    /// Takes up to `max` ended attempts whose output is not copied yet, the newest first.
    #[must_use]
    pub fn take_uncopied(&self, max: usize) -> Vec<Attempt> {
        self.store.copy_queue.take(max)
    }

    /// Returns attempts whose output could not be copied, in the same order.
    pub fn return_uncopied(&self, newest_first: Vec<Attempt>) {
        self.store.copy_queue.put_back(newest_first);
    }

    /// Adds attempts of which a copy is missing, the newest first. They come after those that wait already.
    pub fn add_uncopied(&self, newest_first: Vec<Attempt>) {
        self.store.copy_queue.push_old(newest_first);
    }

    /// Returns the number of ended attempts whose output is not copied yet.
    #[must_use]
    pub fn uncopied(&self) -> usize {
        self.store.copy_queue.len()
    }

    /// Returns whether the queue had no room for some attempts since the last call.
    #[must_use]
    pub fn has_forgotten_uncopied(&self) -> bool {
        self.store.copy_queue.has_forgotten()
    }

    /// Returns the ended attempts that have output here, the newest first; `None` until those of earlier runs are
    /// counted.
    #[must_use]
    pub fn ended(&self) -> Option<Vec<Attempt>> {
        self.store.ended()
    }

    /// Returns the running attempts that have written output to disk, and how much.
    #[must_use]
    pub fn writing(&self) -> Vec<(Attempt, OutputLengths)> {
        let lengths: Vec<_> = self.live.lock().iter().map(|(attempt, sender)| (*attempt, *sender.borrow())).collect();
        let held = self.held.lock();
        lengths
            .into_iter()
            .filter(|(attempt, lengths)| lengths.of(View::Merged) > 0 && !held.contains_key(attempt))
            .collect()
    }

    /// Packs the output of ended attempts until it has `bytes_max` bytes or more. Attempts whose output is deleted are
    /// left out. Returns the attempts for which there was no room, too.
    pub async fn pack(&self, attempts: Vec<Attempt>, bytes_max: usize) -> (Vec<(Attempt, Bytes)>, Vec<Attempt>) {
        let (folder, mut attempts) = (Arc::clone(&self.folder), attempts.into_iter());
        let packing = blocking(move || {
            let (mut packed, mut bytes) = (Vec::new(), 0);
            while bytes < bytes_max
                && let Some((job, attempt)) = attempts.next()
            {
                let folder = folder.join(job.to_string());
                match pack(&SegmentFiles { folder: &folder, attempt }) {
                    Ok(Some(output)) => {
                        bytes += output.len();
                        packed.push(((job, attempt), output.into()));
                    }
                    Ok(None) => {}
                    Err(error) => {
                        tracing::warn!(%job, attempt, %error, "cannot read a job's output, so it can't be copied to \
                        other nodes")
                    }
                }
            }
            Ok((packed, attempts.collect()))
        });
        // Only a runtime that shuts down cancels this task.
        packing.await.unwrap_or_default()
    }

    /// Packs the end of a running attempt's output, which has these lengths.
    ///
    /// # Errors
    /// If a file can't be read.
    pub async fn pack_end(&self, job: JobId, attempt: u16, lengths: OutputLengths) -> io::Result<Option<Vec<u8>>> {
        let output = self.clone();
        blocking(move || output.with_files(job, attempt, |files| pack_end(files, lengths))).await
    }

    /// Returns for each of these attempts whether this node would take a copy: it has none, and has room.
    #[must_use]
    pub fn wants_copies(&self, attempts: &[Attempt]) -> Vec<bool> {
        self.store.wants_copies(attempts)
    }

    /// Stores parts of copies. Returns for each whether it was taken: there may be no room.
    ///
    /// # Errors
    /// If a file can't be written.
    pub async fn store_copies(&self, parts: Vec<CopyPart>) -> io::Result<Vec<bool>> {
        let shelves = vec![Shelf::unnamed(Protection::Ordinary); parts.len()];
        self.store_copies_on(parts, shelves).await
    }

    /// Like [`Output::store_copies`], with the shelf of each part.
    ///
    /// # Errors
    /// If a file can't be written.
    pub async fn store_copies_on(&self, parts: Vec<CopyPart>, shelves: Vec<Shelf>) -> io::Result<Vec<bool>> {
        let store = Arc::clone(&self.store);
        blocking(move || parts.iter().zip(shelves).map(|(part, shelf)| store.store_copy(part, shelf)).collect()).await
    }

    /// Reads up to `bytes_max` bytes from a copy. `None` if there is none here.
    ///
    /// # Errors
    /// If the copy can't be read.
    pub async fn read_copy(
        &self,
        job: JobId,
        attempt: u16,
        view: View,
        start: Start,
        bytes_max: usize,
    ) -> io::Result<Option<CopiedChunk>> {
        let store = Arc::clone(&self.store);
        blocking(move || {
            let Some((packed, made_at)) = store.copies.open((job, attempt))? else { return Ok(None) };
            let chunk = read::read(&packed, view, start, bytes_max, Some(packed.lengths()))?;
            let since_1970 = made_at.map(|at| at.duration_since(UNIX_EPOCH).unwrap_or_default());
            let until = since_1970.map(|since| UnixMs(u64::try_from(since.as_millis()).unwrap_or(u64::MAX)));
            Ok(Some(CopiedChunk { chunk, until }))
        })
        .await
    }
}
