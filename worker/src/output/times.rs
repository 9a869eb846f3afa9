//! The times at which output arrived, and how they are shown in front of its lines.

use relais_protocol::time::UnixMs;
use serde::{Deserialize, Serialize};

/// The length of what stands before each line: a time in RFC 3339, and a space.
pub const STAMP_BYTES: usize = 25;

/// Says when the bytes of a piece arrived, from one place up to the next mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeMark {
    /// The number of bytes of the piece before them.
    pub place: usize,
    /// The time, by the clock of the node that stored them first.
    pub time: UnixMs,
}

/// Puts a time before each line of a text that comes in parts.
#[derive(Debug, Clone, Copy, Default)]
pub struct LineStamper {
    is_in_line: bool,
}

impl LineStamper {
    /// Returns the next part, with `time` before each line that begins in it. A dash stands for an unknown time.
    pub fn stamp(&mut self, time: Option<&str>, part: &[u8]) -> Vec<u8> {
        let stamp = format!("{:STAMP_BYTES$}", time.unwrap_or("-"));

        let mut stamped = Vec::new();
        for line in part.split_inclusive(|byte| *byte == b'\n') {
            if !self.is_in_line {
                stamped.extend(stamp.as_bytes());
            }
            stamped.extend(line);
            self.is_in_line = !line.ends_with(b"\n");
        }
        stamped
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_the_time_of_its_first_byte() {
        let mut stamper = LineStamper::default();
        assert_eq!(stamper.stamp(Some(&UnixMs(5).rfc3339()), b"lo"), b"1970-01-01T00:00:00.005Z lo");
        assert_eq!(stamper.stamp(None, b"ng\nold\n"), b"ng\n-                        old\n");
    }
}
