//! The lines that wait to be written. If there are too many, the oldest are dropped: the last ones say why a node ended.

use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::io;
use std::time::Duration;

/// How much waits for a slow reader.
const BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stream {
    Stdout,
    Stderr,
}

struct Line {
    number: u64,
    stream: Stream,
    text: Vec<u8>,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Line>,
    bytes: usize,
    last_added: u64,
    /// All lines up to this number are written or lost.
    last_done: u64,
    lost: u64,
}

/// A queue with one writer.
#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    added: Condvar,
    done: Condvar,
}

impl Queue {
    pub(super) fn push(&self, stream: Stream, text: Vec<u8>) {
        let mut state = self.state.lock();
        state.bytes += text.len();
        while state.bytes > BYTES_MAX
            && let Some(oldest) = state.lines.pop_front()
        {
            state.bytes -= oldest.text.len();
            state.lost += 1;
        }

        state.last_added += 1;
        let number = state.last_added;
        state.lines.push_back(Line { number, stream, text });
        self.added.notify_one();
    }

    /// Waits for a line, and writes it. Returns whether the log works and has caught up.
    pub(super) fn write_next(&self, write: impl FnOnce(Stream, &[u8]) -> io::Result<()>) -> bool {
        let line = self.take();
        let written = write(line.stream, &line.text);

        let mut state = self.state.lock();
        state.last_done = line.number;
        state.lost += u64::from(written.is_err());
        self.done.notify_all();
        written.is_ok() && state.lines.is_empty()
    }

    fn take(&self) -> Line {
        let mut state = self.state.lock();
        loop {
            if let Some(line) = state.lines.pop_front() {
                state.bytes -= line.text.len();
                return line;
            }
            self.added.wait(&mut state);
        }
    }

    /// Waits for the lines so far, but not for longer than `limit`.
    pub(super) fn flush(&self, limit: Duration) {
        let mut state = self.state.lock();
        let last = state.last_added;
        self.done.wait_while_for(&mut state, |state| state.last_done < last, limit);
    }

    pub(super) fn lost(&self) -> u64 {
        self.state.lock().lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_reader_the_oldest_lines_are_lost_and_a_flush_ends() {
        let queue = Queue::default();
        for number in 0..5 {
            queue.push(Stream::Stderr, vec![number; BYTES_MAX / 2]);
        }
        queue.flush(Duration::from_millis(1));
        assert_eq!(queue.lost(), 3);

        for number in [3_u8, 4] {
            let has_caught_up = queue.write_next(|_, text| {
                assert_eq!(text[0], number);
                Ok(())
            });
            assert_eq!(has_caught_up, number == 4);
        }
    }

    #[test]
    fn a_flush_waits_for_the_writer_which_counts_its_failures() {
        let queue = Queue::default();
        queue.push(Stream::Stderr, b"last words".to_vec());
        std::thread::scope(|scope| {
            scope.spawn(|| queue.write_next(|_, _| Err(io::ErrorKind::BrokenPipe.into())));
            queue.flush(Duration::from_secs(3_600));
            assert_eq!(queue.lost(), 1);
        });
    }
}
