//! The captured output of jobs. It is stored on the node that ran the job, separately for stdout and stderr. Its size
//! is limited, and it may contain any bytes.
//!
//! ```text
//!   <folder>/<job id>/<attempt>.out.0  .1 … .9          head: the first ten segments, kept
//!                     <attempt>.out.4711 … .4721        tail: the last ten segments, and the current one
//!                     <attempt>.err.0
//! ```
//!
//! A segment consists of a header and frames. Each frame contains its position in both streams taken together, so the
//! merged view needs no index, and gaps are visible. Positions count all written bytes, so they stay correct when the
//! middle is dropped. An attempt that writes nothing has no files, and neither has a quick command whose output is [`inline`].
//!
//! Output is not synced to disk, since that would slow down the jobs. If the disk is full, a job continues: the rest of
//! its output is dropped, and [`OutputSummary::problem`] has the reason. A [`Quota`] limits the output of all jobs
//! together.
//!
//! Nodes keep [copies](copying) of each other's output, so that it survives the loss of its node.

mod capture;
mod copies;
mod copy_queue;
mod copying;
mod held;
mod inline;
mod json_log;
mod packed;
mod protected;
mod quota;
mod read;
mod recording;
mod search;
mod segments;
mod shelves;
mod sink;
mod sorting;
mod times;
mod writer;

pub use capture::{Capture, OutputSummary};
pub use copies::CopyPart;
pub use copying::CopiedChunk;
pub use inline::InlineOutput;
pub use json_log::JsonLog;
pub use quota::{Quota, Usage};
pub use read::{Chunk, Piece};
pub use search::{FoundLine, LINE_BYTES_MAX, MISSING_NOTE, Matcher, Pattern, Search, SearchTarget, Searched, Source};
pub use shelves::{Batch, Protection, Shelf};
pub use times::{LineStamper, STAMP_BYTES, TimeMark};

use held::HeldAttempts;
use parking_lot::Mutex;
use quota::SegmentStore;
use relais_protocol::ids::JobId;
use relais_protocol::time::UnixMs;
use segments::SegmentFiles;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch;

/// The number of bytes at the end of the output that become part of the attempt's record, and that are copied to another
/// node while the attempt runs.
pub const TAIL_BYTES: usize = 4096;

/// One of the two output streams of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Stream {
    /// The standard output, or the body of an HTTP answer.
    Stdout,
    /// The standard error, and messages of Relais about the attempt.
    Stderr,
}

/// The streams of an attempt to read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum View {
    /// One stream.
    Only(Stream),
    /// Both streams, in the order in which the node received them.
    Merged,
}

/// A position in the output of an attempt: how much of each stream is before it. In the merged view, the offset is the
/// sum. Nodes send it to each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Position {
    /// The offset in stdout.
    pub stdout: u64,
    /// The offset in stderr.
    pub stderr: u64,
}

impl Position {
    /// Returns the offset in a view.
    #[must_use]
    pub fn of(&self, view: View) -> u64 {
        match view {
            View::Only(Stream::Stdout) => self.stdout,
            View::Only(Stream::Stderr) => self.stderr,
            View::Merged => self.stdout.saturating_add(self.stderr),
        }
    }

    /// Returns the offset in one of the streams.
    pub fn of_stream(&mut self, stream: Stream) -> &mut u64 {
        match stream {
            Stream::Stdout => &mut self.stdout,
            Stream::Stderr => &mut self.stderr,
        }
    }
}

/// Where a read begins. Nodes send it to each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Start {
    /// After this many bytes of the view.
    Offset(u64),
    /// This many bytes before the end of the view.
    End(u64),
    /// Where another read ended. It may have been a read of other streams.
    After(Position),
}

/// How much of each stream is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StreamLimits {
    /// The size of a segment file, in bytes.
    pub segment_bytes: u64,
    /// How many segments are kept from the start.
    pub head_segments: u32,
    /// How many complete segments are kept before the current one.
    pub tail_segments: u32,
}

impl Default for StreamLimits {
    /// 5 MiB from the start and 5 MiB from the end of each stream, in segments of 512 KiB.
    fn default() -> Self {
        Self { segment_bytes: 512 * 1024, head_segments: 10, tail_segments: 10 }
    }
}

/// The length of an attempt's output so far. Nodes send it to each other, in a [`Chunk`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct OutputLengths {
    /// Bytes written to stdout, stored or not.
    pub stdout: u64,
    /// Bytes written to stderr, stored or not.
    pub stderr: u64,
    /// Whether output in the middle was dropped.
    pub truncated: bool,
    /// Whether the attempt may write more.
    pub running: bool,
}

impl View {
    /// Returns the streams of this view.
    #[must_use]
    pub fn streams(self) -> &'static [Stream] {
        match self {
            Self::Only(Stream::Stdout) => &[Stream::Stdout],
            Self::Only(Stream::Stderr) => &[Stream::Stderr],
            Self::Merged => &[Stream::Stdout, Stream::Stderr],
        }
    }
}

impl OutputLengths {
    /// Returns the length of a view.
    #[must_use]
    pub fn of(&self, view: View) -> u64 {
        Position { stdout: self.stdout, stderr: self.stderr }.of(view)
    }
}

type LiveAttempts = Arc<Mutex<HashMap<(JobId, u16), watch::Sender<OutputLengths>>>>;

type WallClock = Arc<dyn Fn() -> UnixMs + Send + Sync>;

/// Stores the output of all attempts on this node. Cheap to clone.
#[derive(Clone)]
pub struct Output {
    folder: Arc<Path>,
    limits: StreamLimits,
    live: LiveAttempts,
    held: HeldAttempts,
    store: Arc<SegmentStore>,
    clock: Option<WallClock>,
    json_log: Option<JsonLog>,
    /// Searches take turns, so that they use one core at most.
    search_turn: Arc<tokio::sync::Mutex<()>>,
}

impl Output {
    /// Opens the store in `folder`. The folder is created with mode 0700 if it does not exist. By default, the store
    /// may use a quarter of the file system.
    ///
    /// # Errors
    /// If the folder can't be created.
    pub fn open(folder: PathBuf) -> io::Result<Self> {
        Self::with_limits(folder, StreamLimits::default())
    }

    /// Opens the store with other limits for each stream.
    ///
    /// # Errors
    /// If the folder can't be created.
    pub fn with_limits(folder: PathBuf, limits: StreamLimits) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
        let (folder, live): (Arc<Path>, _) = (folder.into(), LiveAttempts::default());
        let store = Arc::new(SegmentStore::new(folder.clone(), Quota::default(), live.clone()));
        let held = HeldAttempts::default();
        Ok(Self { folder, limits, live, held, store, clock: None, json_log: None, search_turn: Arc::default() })
    }

    /// Sets the quota. Call this before any output is captured.
    #[must_use]
    pub fn with_quota(self, quota: Quota) -> Self {
        let store = Arc::new(SegmentStore::new(self.folder.clone(), quota, self.live.clone()));
        Self { store, ..self }
    }

    /// Stores all later output with the time of its arrival.
    #[must_use]
    pub fn with_clock(self, clock: impl Fn() -> UnixMs + Send + Sync + 'static) -> Self {
        Self { clock: Some(Arc::new(clock)), ..self }
    }

    /// Sets the log for a log shipper.
    #[must_use]
    pub fn with_json_log(self, json_log: Option<JsonLog>) -> Self {
        Self { json_log, ..self }
    }

    /// Returns that log, if the node has one.
    #[must_use]
    pub fn json_log(&self) -> Option<&JsonLog> {
        self.json_log.as_ref()
    }

    /// Returns the disk usage and the quota.
    #[must_use]
    pub fn usage(&self) -> Usage {
        self.store.usage()
    }

    /// Counts the output that earlier runs of this node have left, so that the quota includes it.
    ///
    /// # Errors
    /// If the folder can't be read.
    pub async fn count_stored(&self) -> io::Result<()> {
        let store = Arc::clone(&self.store);
        blocking(move || store.count_stored()).await
    }

    /// Deletes old output if the store exceeds its quota, or the disk is almost full.
    ///
    /// # Errors
    /// If the runtime shuts down.
    pub async fn make_room(&self) -> io::Result<()> {
        if self.store.shortfall(0) == 0 {
            return Ok(());
        }
        let store = Arc::clone(&self.store);
        blocking(move || {
            store.make_room(0);
            Ok(())
        })
        .await
    }

    /// Starts to capture the output of an attempt. The first write removes the output of an earlier run of the same
    /// attempt.
    #[must_use]
    pub fn capture(&self, job: JobId, attempt: u16) -> Capture {
        Capture::new(
            self.job_folder(job),
            self.limits,
            (job, attempt),
            Arc::clone(&self.live),
            &self.store,
            self.clock.clone(),
        )
    }

    /// Like [`Output::capture`], but keeps only the end of each stream, and so twice as much of that.
    #[must_use]
    pub fn capture_tail(&self, job: JobId, attempt: u16) -> Capture {
        let tail_segments = self.limits.head_segments + self.limits.tail_segments;
        Self { limits: StreamLimits { head_segments: 0, tail_segments, ..self.limits }, ..self.clone() }
            .capture(job, attempt)
    }

    /// Reads up to `bytes_max` bytes. Output that is no longer stored is skipped and counted.
    ///
    /// # Errors
    /// If a file exists and can't be read. If there is no output, the result is empty.
    pub async fn read(
        &self,
        job: JobId,
        attempt: u16,
        view: View,
        start: Start,
        bytes_max: usize,
    ) -> io::Result<Chunk> {
        let (output, lengths) = (self.clone(), self.running_lengths(job, attempt));
        blocking(move || output.with_files(job, attempt, |files| read::read(files, view, start, bytes_max, lengths)))
            .await
    }

    /// Returns the length of an attempt's output.
    ///
    /// # Errors
    /// See [`Output::read`].
    pub async fn lengths(&self, job: JobId, attempt: u16) -> io::Result<OutputLengths> {
        match self.running_lengths(job, attempt) {
            Some(lengths) => Ok(lengths),
            None => {
                let output = self.clone();
                blocking(move || output.with_files(job, attempt, |files| read::stored_lengths(files))).await
            }
        }
    }

    /// Returns a receiver for the output length of a running attempt, or `None` if it does not run here. The last value
    /// has `running` set to `false`.
    #[must_use]
    pub fn follow(&self, job: JobId, attempt: u16) -> Option<watch::Receiver<OutputLengths>> {
        self.live.lock().get(&(job, attempt)).map(watch::Sender::subscribe)
    }

    /// Returns the attempts of a job that have output here, in order.
    ///
    /// # Errors
    /// If the folder of the job can't be read.
    pub async fn attempts(&self, job: JobId) -> io::Result<Vec<u16>> {
        let folder = self.job_folder(job);
        blocking(move || segments::attempts(&folder)).await
    }

    /// Returns the jobs that have output or copies here.
    ///
    /// # Errors
    /// If the folder can't be read.
    pub async fn jobs(&self) -> io::Result<Vec<JobId>> {
        let (folder, store) = (Arc::clone(&self.folder), Arc::clone(&self.store));
        blocking(move || {
            let names = fs::read_dir(folder)?.flatten().map(|entry| entry.file_name());
            let own = names.filter_map(|name| name.to_str()?.parse().ok());
            Ok(own.chain(store.copies.jobs()).collect())
        })
        .await
    }

    /// Deletes all output and copies of a job. It is fine if there are none.
    ///
    /// # Errors
    /// If a file can't be deleted.
    pub async fn remove(&self, job: JobId) -> io::Result<()> {
        let store = Arc::clone(&self.store);
        blocking(move || store.remove_job(job)).await
    }

    /// Calls `read` with the files of an attempt, which contain everything that it wrote before this call. This call blocks.
    fn with_files<T>(&self, job: JobId, attempt: u16, read: impl FnOnce(&SegmentFiles<'_>) -> T) -> T {
        self.release_for_read((job, attempt));
        read(&SegmentFiles { folder: &self.job_folder(job), attempt })
    }

    fn job_folder(&self, job: JobId) -> PathBuf {
        self.folder.join(job.to_string())
    }

    fn running_lengths(&self, job: JobId, attempt: u16) -> Option<OutputLengths> {
        self.live.lock().get(&(job, attempt)).map(|sender| *sender.borrow())
    }

    /// Lets a new capture hold its output in memory, and describe it for the job's row if it is short.
    #[must_use]
    pub fn with_inline_output(&self, capture: Capture) -> Capture {
        capture.holding(held::Hold::new(&self.held))
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}
