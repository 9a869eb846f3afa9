//! Captures the output of one attempt.

use super::held::Hold;
use super::json_log::{AttemptLog, JsonLog};
use super::quota::SegmentStore;
use super::recording::Recording;
use super::sink::Sink;
use super::{LiveAttempts, OutputLengths, Stream, StreamLimits, TAIL_BYTES, View, WallClock};
use crate::mask::Mask;
use futures::FutureExt;
use parking_lot::Mutex;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::inline_output::OutputPart;
use relais_protocol::jobs::role::JobRole;
use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::unix::pipe;
use tokio::sync::watch;

/// The largest number of bytes that are read from a pipe before they are written to disk.
const READ_BYTES: usize = 64 * 1024;
/// How often to check whether a slow write has ended.
const WRITE_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// A summary of an attempt's output.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OutputSummary {
    /// The last 4 KiB of both streams, in the order in which the node received them.
    pub tail: Vec<u8>,
    /// The streams and times of `tail`, if it is the whole output and may be stored inline.
    pub parts: Option<Vec<OutputPart>>,
    /// Bytes written to stdout, stored or not.
    pub stdout: u64,
    /// Bytes written to stderr, stored or not.
    pub stderr: u64,
    /// Whether output in the middle was dropped.
    pub truncated: bool,
    /// Why the output is incomplete, if the disk returned an error.
    pub problem: Option<String>,
}

/// Stores the output of one attempt. Dropping it ends the output, and notifies its followers.
pub struct Capture {
    state: Arc<Mutex<Sink>>,
    lengths: watch::Sender<OutputLengths>,
    live: LiveAttempts,
    key: (JobId, u16),
    hold: Option<Hold>,
}

impl Capture {
    pub(super) fn new(
        folder: PathBuf,
        limits: StreamLimits,
        key: (JobId, u16),
        live: LiveAttempts,
        store: &Arc<SegmentStore>,
        clock: Option<WallClock>,
    ) -> Self {
        let recording = Recording::new(&folder, limits, key, store);
        let state = Sink { recording, mask: None, log: None, clock, pending: Default::default() };
        let (lengths, _) = watch::channel(OutputLengths { running: true, ..OutputLengths::default() });
        live.lock().insert(key, lengths.clone());
        Self { state: Arc::new(Mutex::new(state)), lengths, live, key, hold: None }
    }

    pub(super) fn holding(mut self, hold: Hold) -> Self {
        self.state.lock().recording.hold();
        self.hold = Some(hold);
        self
    }

    /// Masks secrets in all later output.
    pub fn mask(&self, mask: Mask) {
        self.state.lock().mask = Some(mask);
    }

    /// Also writes all later output to `log`, after it is masked.
    pub fn log_to(&self, log: &JsonLog, role: JobRole<'_>) {
        let mut state = self.state.lock();
        state.log = Some(AttemptLog::new(log.clone(), self.key, role, state.clock.clone()));
    }

    /// Stores some output.
    pub async fn write(&self, stream: Stream, data: Vec<u8>) {
        self.write_reused(stream, data).await;
    }

    /// Stores some output and returns the buffer for the next read.
    async fn write_reused(&self, stream: Stream, mut data: Vec<u8>) -> Vec<u8> {
        if let Some(fits_inline) = self.write_to_memory(stream, &data) {
            if fits_inline {
                return data;
            }
            // The data is in memory already, and only has to be released.
            data.clear();
        }

        let state = Arc::clone(&self.state);
        let lengths = self.lengths.clone();
        let written = tokio::task::spawn_blocking(move || {
            let mut state = state.lock();
            state.recording.release();
            state.write(stream, &data, false);
            lengths.send_replace(state.recording.lengths());
            data
        });
        // Only a runtime that shuts down cancels this task. The data written by then is kept.
        written.await.unwrap_or_default()
    }

    /// Adds data to held output, which needs no other thread. Returns whether the output still fits into the job's row, or `None` if
    /// the data must go to disk.
    fn write_to_memory(&self, stream: Stream, data: &[u8]) -> Option<bool> {
        if self.hold.as_ref().is_none_or(Hold::is_over) || data.len() > TAIL_BYTES {
            return None;
        }
        let mut state = self.state.try_lock().filter(|state| state.recording.is_held())?;
        state.write(stream, data, false);
        self.publish_lengths(&state.recording);
        Some(state.recording.fits_inline())
    }

    fn publish_lengths(&self, recording: &Recording) {
        // This comes first, because a reader that sees the new length must also find the held bytes.
        if let Some(hold) = self.hold.as_ref().filter(|_| recording.is_held()) {
            hold.register(self.key, &self.state);
        }
        self.lengths.send_replace(recording.lengths());
    }

    /// Stores the output of two pipes until all their writers have closed them. If a writer never closes its pipe, this
    /// future never completes; the caller has to drop it.
    ///
    /// # Errors
    /// If a descriptor is not a pipe, or reading fails.
    pub async fn pump(&self, stdout: OwnedFd, stderr: OwnedFd) -> io::Result<()> {
        let mut pipes = [Pipe::open(Stream::Stdout, stdout)?, Pipe::open(Stream::Stderr, stderr)?];
        while pipes.iter().any(|pipe| pipe.is_open) {
            let [stdout, stderr] = &pipes;
            tokio::select! {
                ready = stdout.receiver.readable(), if stdout.is_open => ready?,
                ready = stderr.receiver.readable(), if stderr.is_open => ready?,
            }

            // The real order of waiting data is unknown. An error usually follows the lines that led to it, so stdout is first.
            for pipe in pipes.iter_mut().filter(|pipe| pipe.is_open) {
                self.record_available(pipe).await?;
            }
        }
        Ok(())
    }

    async fn record_available(&self, pipe: &mut Pipe) -> io::Result<()> {
        // The buffer is allocated when there is something to read: most jobs write nothing, and many run at once.
        if pipe.receiver.ready(Interest::READABLE).now_or_never().is_none() {
            return Ok(());
        }
        let mut buffer = std::mem::take(&mut pipe.buffer);
        if !read_available(&pipe.receiver, &mut buffer)? {
            return Ok(());
        }
        if buffer.is_empty() {
            pipe.is_open = false;
            return Ok(());
        }

        let was_full = buffer.len() >= READ_BYTES;
        buffer = self.write_reused(pipe.stream, buffer).await;
        // A job that seldom writes a line should not hold a buffer of 64 KiB.
        if was_full {
            buffer.clear();
            pipe.buffer = buffer;
        }
        Ok(())
    }

    /// Waits for a write that is still under way, such as one left behind by a dropped [`Capture::pump`]. On a hung disk, that
    /// write would make [`Capture::finish`] block the runtime.
    pub(crate) async fn until_written(&self) {
        while self.state.is_locked() {
            tokio::time::sleep(WRITE_CHECK_INTERVAL).await;
        }
    }

    /// Returns the end of the output so far.
    pub(crate) fn tail(&self) -> Vec<u8> {
        self.state.lock().recording.tail().to_vec()
    }

    /// Ends the output and returns its summary.
    #[must_use]
    pub fn finish(self) -> OutputSummary {
        let mut state = self.state.lock();
        if state.mask.is_some() {
            state.write(Stream::Stdout, &[], true);
            state.write(Stream::Stderr, &[], true);
            self.publish_lengths(&state.recording);
        }
        state.recording.take_summary()
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        let mut live = self.live.lock();
        // If the attempt was started again meanwhile, the entry belongs to the new run.
        if live.get(&self.key).is_some_and(|sender| sender.same_channel(&self.lengths)) {
            live.remove(&self.key);
        }
        drop(live);
        if self.lengths.borrow().of(View::Merged) > 0 {
            self.state.lock().recording.end();
        }
        self.lengths.send_modify(|lengths| lengths.running = false);
    }
}

/// The read end of one of a process's output streams.
struct Pipe {
    stream: Stream,
    receiver: pipe::Receiver,
    buffer: Vec<u8>,
    is_open: bool,
}

impl Pipe {
    fn open(stream: Stream, fd: OwnedFd) -> io::Result<Self> {
        Ok(Self { stream, receiver: pipe::Receiver::from_owned_fd(fd)?, buffer: Vec::new(), is_open: true })
    }
}

/// Reads the available bytes, up to the size of the buffer. Returns `false` if there are none yet. Returns `true` with
/// an empty buffer if the pipe is closed.
fn read_available(receiver: &pipe::Receiver, buffer: &mut Vec<u8>) -> io::Result<bool> {
    buffer.reserve_exact(READ_BYTES.saturating_sub(buffer.capacity()));
    while buffer.len() < READ_BYTES {
        match receiver.try_read_buf(buffer) {
            Ok(0) => break,
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(!buffer.is_empty()),
            Err(error) => return Err(error),
        }
    }
    Ok(true)
}
