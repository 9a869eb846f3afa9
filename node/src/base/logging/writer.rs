//! The thread that writes to standard error and standard output.

use super::queue::{Queue, Stream};
use nix::errno::Errno;
use std::io;
use std::sync::LazyLock;
use std::time::Duration;

/// The pause before another write to a full pipe that does not block.
const RETRY_AFTER: Duration = Duration::from_millis(20);

static QUEUE: LazyLock<Queue> = LazyLock::new(Queue::default);
static HAS_THREAD: LazyLock<bool> =
    LazyLock::new(|| std::thread::Builder::new().name("relais-log".to_owned()).spawn(write_lines).is_ok());

/// Takes the lines of `tracing`, which writes each of them with one call.
pub(super) struct LogWriter;

impl io::Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        send(Stream::Stderr, line.to_vec());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns how many lines this process has dropped, or has failed to write.
pub(crate) fn lost_lines() -> u64 {
    QUEUE.lost()
}

pub(super) fn send(stream: Stream, text: Vec<u8>) {
    if *HAS_THREAD {
        QUEUE.push(stream, text);
    } else {
        // A node that gets no threads can't start, and has to say so.
        write_all(stream, &text).ok();
    }
}

pub(super) fn flush(limit: Duration) {
    QUEUE.flush(limit);
}

fn write_lines() {
    let mut reported = 0;
    loop {
        let has_caught_up = QUEUE.write_next(write_all);
        let lost = lost_lines();
        if has_caught_up && lost > reported {
            tracing::warn!(
                lines = lost - reported,
                "log lines were lost; check the process that reads the log, or the disk \
                it is written to"
            );
            reported = lost;
        }
    }
}

/// It takes no lock of the standard library, since a write that hangs would keep it.
fn write_all(stream: Stream, mut text: &[u8]) -> io::Result<()> {
    while !text.is_empty() {
        let written = match stream {
            Stream::Stdout => nix::unistd::write(io::stdout(), text),
            Stream::Stderr => nix::unistd::write(io::stderr(), text),
        };
        match written {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => text = &text[count..],
            Err(Errno::EINTR) => {}
            Err(Errno::EAGAIN) => std::thread::sleep(RETRY_AFTER),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}
