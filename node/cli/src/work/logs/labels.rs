//! Begins each line of a stream with a label. Only whole lines come out, so the lines of several jobs don't run into each other.

/// A line that has no end after so many bytes gets one.
const LINE_BYTES_MAX: usize = 64 << 10;

pub(super) struct LabelledLines {
    prefix: String,
    partial: Vec<u8>,
}

impl LabelledLines {
    pub(super) fn new(label: &str) -> Self {
        Self { prefix: format!("{label} | "), partial: Vec::new() }
    }

    /// Returns the lines that these bytes complete.
    pub(super) fn add(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut lines = Vec::new();
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.partial.extend_from_slice(piece);
            if piece.ends_with(b"\n") || self.partial.len() >= LINE_BYTES_MAX {
                lines.extend(self.end_line());
            }
        }
        lines
    }

    /// Returns the line that has begun, if there is one.
    pub(super) fn end_line(&mut self) -> Vec<u8> {
        let mut line = std::mem::take(&mut self.partial);
        if line.is_empty() {
            return line;
        }
        if !line.ends_with(b"\n") {
            line.push(b'\n');
        }
        [self.prefix.as_bytes(), line.as_slice()].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_lines_come_out() {
        let mut lines = LabelledLines::new("1");
        assert_eq!(lines.add(b"one\n\ntw"), b"1 | one\n1 | \n");
        assert!(lines.add(b"o").is_empty());
        assert_eq!(lines.end_line(), b"1 | two\n");
        assert!(lines.end_line().is_empty());
    }
}
