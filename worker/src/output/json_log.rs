//! Writes the masked output of jobs a second time, as JSON lines for a log shipper.
//!
//! A thread of its own does the writing, so a slow reader or a full disk holds up no job. Lines that can't wait are counted.

use super::{Stream, WallClock};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::role::JobRole;
use serde::Serialize;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// The path that stands for standard output.
const STDOUT: &str = "-";
/// A longer line is split.
const LINE_BYTES_MAX: usize = 16 << 10;
/// While so many bytes wait for the thread, new lines are dropped.
const WAITING_BYTES_MAX: usize = 16 << 20;
/// A file of this size is rotated.
const FILE_BYTES_MAX: u64 = 100 << 20;
/// The thread writes up to so many lines at once.
const BATCH_LINES: usize = 1_000;
const FLUSH_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The log of one node. Cheap to clone.
#[derive(Clone)]
pub struct JsonLog {
    node: String,
    lines: mpsc::Sender<Vec<u8>>,
    counts: Arc<Counts>,
}

#[derive(Default)]
struct Counts {
    waiting_bytes: AtomicUsize,
    lost_lines: AtomicU64,
}

impl JsonLog {
    /// Opens the log at `path`, or on standard output if that is `-`.
    ///
    /// # Errors
    /// If the file can't be written.
    pub fn open(path: PathBuf, node: String) -> io::Result<Self> {
        open_file(&path)?;

        let (lines, waiting) = mpsc::channel();
        let log = Self { node, lines, counts: Arc::default() };
        let counts = Arc::clone(&log.counts);
        std::thread::Builder::new()
            .name("output-log".to_owned())
            .spawn(move || keep_writing(&path, &waiting, &counts))?;
        Ok(log)
    }

    /// Returns the number of lines that could not be written.
    #[must_use]
    pub fn lost_lines(&self) -> u64 {
        self.counts.lost_lines.load(Ordering::Relaxed)
    }

    /// Waits until no line is left to write.
    pub async fn flush(&self) {
        while self.counts.waiting_bytes.load(Ordering::Acquire) > 0 {
            tokio::time::sleep(FLUSH_CHECK_INTERVAL).await;
        }
    }

    fn send(&self, line: &Line<'_>) {
        if self.counts.waiting_bytes.load(Ordering::Relaxed) < WAITING_BYTES_MAX
            && let Ok(mut bytes) = serde_json::to_vec(line)
        {
            bytes.push(b'\n');
            self.counts.waiting_bytes.fetch_add(bytes.len(), Ordering::Relaxed);
            if self.lines.send(bytes).is_ok() {
                return;
            }
        }
        self.counts.lost_lines.fetch_add(1, Ordering::Relaxed);
    }
}

fn keep_writing(path: &Path, waiting: &mpsc::Receiver<Vec<u8>>, counts: &Counts) {
    let mut is_failing = false;
    while let Ok(first) = waiting.recv() {
        let lines: Vec<Vec<u8>> = std::iter::once(first).chain(waiting.try_iter()).take(BATCH_LINES).collect();
        let bytes = lines.concat();

        // A failed write can leave half a line, which must not spoil the next one.
        let separator: &[u8] = if is_failing { b"\n" } else { b"" };
        let written = open_file(path).and_then(|mut file| {
            file.write_all(separator)?;
            file.write_all(&bytes)
        });
        if let Err(error) = &written {
            counts.lost_lines.fetch_add(lines.len() as u64, Ordering::Relaxed);
            if !is_failing {
                tracing::warn!(%error, path = %path.display(), "the output log can't be written, so lines are being lost");
            }
        }
        is_failing = written.is_err();
        counts.waiting_bytes.fetch_sub(bytes.len(), Ordering::Release);
    }
}

/// Each batch opens the file anew, so another program may move or delete it at any time.
fn open_file(path: &Path) -> io::Result<File> {
    if path == Path::new(STDOUT) {
        return io::stdout().as_fd().try_clone_to_owned().map(File::from);
    }

    match fs::symlink_metadata(path) {
        // A pipe would block the start of the node, and the rotation would move a link in place of its file.
        Ok(found) if !found.is_file() => {
            return Err(io::Error::other("it is not a regular file; use `-` for standard output"));
        }
        Ok(found) if found.len() >= FILE_BYTES_MAX => {
            let mut older = path.as_os_str().to_owned();
            older.push(".1");
            fs::rename(path, older)?;
        }
        _ => {}
    }
    File::options().append(true).create(true).mode(0o640).open(path)
}

#[derive(Serialize)]
struct Line<'a> {
    timestamp: Option<&'a str>,
    node: &'a str,
    #[serde(flatten)]
    labels: &'a Labels,
    stream: &'static str,
    message: &'a str,
}

#[derive(Serialize)]
struct Labels {
    job: String,
    attempt: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    instance: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    schedule: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    workflow: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    step: Option<String>,
}

/// Splits the output of one attempt into lines. Dropping it logs the lines that have no end.
pub(super) struct AttemptLog {
    log: JsonLog,
    labels: Labels,
    clock: Option<WallClock>,
    /// The beginning of the next line of stdout and of stderr.
    partial: [Vec<u8>; 2],
}

impl AttemptLog {
    pub(super) fn new(log: JsonLog, (job, attempt): (JobId, u16), role: JobRole<'_>, clock: Option<WallClock>) -> Self {
        let labels = Labels {
            job: job.to_string(),
            attempt,
            service: role.instance().map(|instance| instance.service.clone()),
            instance: role.instance().map(|instance| instance.number),
            schedule: role.scheduled().map(|run| run.schedule.clone()),
            workflow: role.step().map(|step| step.run.schedule.clone()),
            step: role.step().map(|step| step.name.clone()),
        };
        Self { log, labels, clock, partial: Default::default() }
    }

    pub(super) fn write(&mut self, stream: Stream, data: &[u8]) {
        let timestamp = self.clock.as_ref().map(|clock| clock().rfc3339());
        let (stream, partial) = match stream {
            Stream::Stdout => ("stdout", &mut self.partial[0]),
            Stream::Stderr => ("stderr", &mut self.partial[1]),
        };

        for &byte in data {
            // A character has up to three more bytes, which stay with it.
            let continues_character = byte & 0xc0 == 0x80;
            let limit = if continues_character { LINE_BYTES_MAX + 3 } else { LINE_BYTES_MAX };
            if byte == b'\n' || partial.len() >= limit {
                let text = String::from_utf8_lossy(partial);
                let message = text.trim_end_matches('\r');
                self.log.send(&Line {
                    timestamp: timestamp.as_deref(),
                    node: &self.log.node,
                    labels: &self.labels,
                    stream,
                    message,
                });
                partial.clear();
            }
            if byte != b'\n' {
                partial.push(byte);
            }
        }
    }
}

impl Drop for AttemptLog {
    fn drop(&mut self) {
        for (index, stream) in [Stream::Stdout, Stream::Stderr].into_iter().enumerate() {
            if !self.partial[index].is_empty() {
                self.write(stream, b"\n");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use relais_protocol::fields::Fields;

    async fn print(log: &JsonLog, text: &str) {
        let mut attempt = AttemptLog::new(log.clone(), (JobId(1), 1), JobRole::of_order(&Fields::default()), None);
        text.as_bytes().chunks(2).for_each(|piece| attempt.write(Stream::Stdout, piece));
        drop(attempt);
        log.flush().await;
    }

    fn messages(path: &Path) -> Vec<serde_json::Value> {
        let text = fs::read_to_string(path).unwrap();
        text.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap()["message"].take()).collect()
    }

    #[tokio::test]
    async fn pieces_are_joined_and_a_long_line_is_split_between_characters() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log");
        let log = JsonLog::open(path.clone(), "n1".to_owned()).unwrap();

        let long = "世".repeat(LINE_BYTES_MAX.div_ceil(3));
        print(&log, &format!("one\r\n{long}rest")).await;
        assert_eq!(messages(&path), ["one", long.as_str(), "rest"]);
    }

    #[tokio::test]
    async fn a_full_file_is_rotated_and_lost_lines_are_counted() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log");
        let log = JsonLog::open(path.clone(), "n1".to_owned()).unwrap();

        File::create(&path).unwrap().set_len(FILE_BYTES_MAX).unwrap();
        print(&log, "new\n").await;
        assert!(folder.path().join("log.1").exists());
        assert_eq!(messages(&path), ["new"]);

        folder.close().unwrap();
        print(&log, "one\ntwo\n").await;
        assert_eq!(log.lost_lines(), 2);
    }
}
