//! Keeps the last lines of a job's output, each with its stream.

use std::collections::VecDeque;

/// The last lines of both streams, in the order of their beginnings.
pub(super) struct LastLines {
    count: usize,
    /// Whether each line is of standard error, and its bytes.
    lines: VecDeque<(bool, Vec<u8>)>,
}

impl LastLines {
    pub(super) fn new(count: usize) -> Self {
        Self { count, lines: VecDeque::new() }
    }

    /// Adds output, which may begin or end inside a line.
    pub(super) fn add(&mut self, is_stderr: bool, bytes: &[u8]) {
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            match self.lines.iter_mut().rfind(|(stream, _)| *stream == is_stderr) {
                Some((_, line)) if !line.ends_with(b"\n") => line.extend_from_slice(piece),
                _ => self.lines.push_back((is_stderr, piece.to_vec())),
            }
            if self.lines.len() > self.count {
                self.lines.pop_front();
            }
        }
    }

    pub(super) fn into_lines(self) -> VecDeque<(bool, Vec<u8>)> {
        self.lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_stay_whole_and_with_their_stream() {
        let mut last = LastLines::new(3);
        for (is_stderr, text) in [(false, "1\n2\nth"), (true, "oops\n"), (false, "ree\nno end")] {
            last.add(is_stderr, text.as_bytes());
        }
        let lines = [(false, "three\n"), (true, "oops\n"), (false, "no end")];
        assert_eq!(last.into_lines(), lines.map(|(is_stderr, text)| (is_stderr, text.as_bytes().to_vec())));
    }
}
