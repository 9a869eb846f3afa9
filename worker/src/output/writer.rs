//! Writes one output stream of an attempt to segment files, and deletes segments from the middle of long streams.

use super::quota::{SegmentStore, on_disk};
use super::segments::{FRAME_HEADER_BYTES, HEADER_BYTES, header, list, path, push_frame, push_time};
use super::{Stream, StreamLimits};
use relais_protocol::time::UnixMs;
use std::collections::VecDeque;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::Arc;

/// Writes one stream of an attempt to segment files.
pub(super) struct StreamWriter {
    folder: PathBuf,
    attempt: u16,
    stream: Stream,
    limits: StreamLimits,
    store: Arc<SegmentStore>,
    current: Option<(File, u64)>,
    next_number: u32,
    /// Whether a segment was created.
    begun: bool,
    tail: VecDeque<u32>,
    length: u64,
    truncated: bool,
    /// The time of the last mark.
    marked: Option<UnixMs>,
}

impl StreamWriter {
    /// Creates a writer for an empty stream. No file is created yet.
    pub(super) fn new(
        folder: PathBuf,
        attempt: u16,
        stream: Stream,
        limits: StreamLimits,
        store: Arc<SegmentStore>,
    ) -> Self {
        Self {
            folder,
            attempt,
            stream,
            limits,
            store,
            current: None,
            next_number: 0,
            begun: false,
            tail: VecDeque::new(),
            length: 0,
            truncated: false,
            marked: None,
        }
    }

    /// Returns the number of bytes written, stored or not.
    pub(super) fn length(&self) -> u64 {
        self.length
    }

    /// Returns about how much of the disk the stream takes up.
    pub(super) fn stored_bytes(&self) -> u64 {
        let Some((_, used)) = &self.current else { return 0 };
        let segments = u64::from(self.next_number.min(self.limits.head_segments)) + self.tail.len() as u64;
        segments.saturating_sub(1) * on_disk(self.limits.segment_bytes) + on_disk(*used)
    }

    /// Returns whether segments in the middle were deleted.
    pub(super) fn truncated(&self) -> bool {
        self.truncated
    }

    /// Appends `data`, whose first byte has the merged position `merged`. If there is no room for it, the data is
    /// counted but not stored.
    ///
    /// # Errors
    /// If a disk operation fails. Then the positions no longer match the files, and nothing more may be appended.
    pub(super) fn append(&mut self, mut data: &[u8], mut merged: u64, time: Option<UnixMs>) -> io::Result<()> {
        let segment_bytes = self.limits.segment_bytes;
        let headers = if time.is_some() { 2 } else { 1 };
        let overhead = headers * FRAME_HEADER_BYTES as u64;

        while !data.is_empty() {
            let is_full = |used: u64| used + overhead >= segment_bytes;
            let needs_segment = self.current.as_ref().is_none_or(|(_, used)| is_full(*used));
            if needs_segment && !self.has_room()? {
                // Numbering from 1 tells readers that the first segment is missing.
                (self.next_number, self.truncated) = (1, true);
                self.length += data.len() as u64;
                return Ok(());
            }

            let needs_mark = needs_segment || self.marked != time;
            self.marked = time;
            let (file, used) = match &mut self.current {
                Some(current) if !needs_segment => current,
                _ => self.start_segment()?,
            };
            let room = segment_bytes.saturating_sub(*used + overhead).max(1);
            let (now, later) = data.split_at(data.len().min(usize::try_from(room).unwrap_or(usize::MAX)));
            let mut frame = Vec::new();
            push_frame(&mut frame, merged, now);
            if needs_mark && let Some(time) = time {
                push_time(&mut frame, time);
            }
            file.write_all(&frame)?;

            let before = *used;
            *used += frame.len() as u64;
            let after = *used;
            self.store.record_size(before, after);
            self.length += now.len() as u64;
            merged += now.len() as u64;
            data = later;
        }
        Ok(())
    }

    /// Returns whether another segment may be created.
    fn has_room(&mut self) -> io::Result<bool> {
        if self.store.make_room(self.limits.segment_bytes) {
            return Ok(true);
        }
        // Only segments that running jobs write are left. So the next segment replaces the previous one of this stream.
        let last = self.current.take().map(|_| path(&self.folder, self.attempt, self.stream, self.next_number - 1));
        self.truncated |= last.is_some();
        last.map_or(Ok(false), |last| self.store.remove_file(&last).map(|_| true))
    }

    fn start_segment(&mut self) -> io::Result<&mut (File, u64)> {
        if !std::mem::replace(&mut self.begun, true) {
            self.remove_leftovers()?;
        }
        let number = self.next_number;
        let mut file = self.create(number)?;
        file.write_all(&header(self.length))?;
        self.store.record_size(0, HEADER_BYTES as u64);
        self.next_number += 1;
        if number >= self.limits.head_segments {
            self.tail.push_back(number);
        }
        while self.tail.len() > self.limits.tail_segments as usize + 1 {
            let oldest = self.tail.pop_front().unwrap_or_default();
            self.truncated = true;
            self.store.remove_file(&path(&self.folder, self.attempt, self.stream, oldest))?;
        }
        Ok(self.current.insert((file, HEADER_BYTES as u64)))
    }

    /// Creates a segment file. It also creates the folder, which is deleted along with the output of an earlier
    /// attempt.
    fn create(&self, number: u32) -> io::Result<File> {
        let path = path(&self.folder, self.attempt, self.stream, number);
        let create = || OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        match create() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                DirBuilder::new().recursive(true).mode(0o700).create(&self.folder)?;
                create()
            }
            made => made,
        }
    }

    /// Removes the output of an earlier run of the same attempt, so that the two are not mixed.
    fn remove_leftovers(&self) -> io::Result<()> {
        for (attempt, stream, number) in list(&self.folder)? {
            if (attempt, stream) == (self.attempt, self.stream) {
                self.store.remove_file(&path(&self.folder, attempt, stream, number))?;
            }
        }
        Ok(())
    }
}
