//! Makes the output of jobs safe for a terminal. Colours and progress bars stay; a job can't change the terminal's
//! title, move to other lines or hide text there.

use crate::shared::failure::is_unsafe;
use anstyle_parse::{DefaultCharAccumulator, Params, Parser, Perform};

/// Filters one stream, which may arrive in any pieces.
#[derive(Default)]
pub(super) struct TerminalFilter {
    parser: Parser<DefaultCharAccumulator>,
    /// The beginning of a character whose other bytes have not arrived yet.
    partial: Vec<u8>,
    shown: Shown,
}

/// The text for the terminal, and the state in which it leaves the terminal.
#[derive(Default)]
struct Shown {
    text: String,
    is_in_line: bool,
    is_styled: bool,
}

impl TerminalFilter {
    /// Returns the text to print for the next bytes of the stream. Bytes that are not UTF-8 become U+FFFD.
    pub(super) fn filter(&mut self, bytes: &[u8]) -> String {
        let mut all = std::mem::take(&mut self.partial);
        all.extend_from_slice(bytes);
        let mut chunks = all.utf8_chunks().peekable();
        while let Some(chunk) = chunks.next() {
            for byte in chunk.valid().bytes() {
                if byte == b'\n' {
                    // An unfinished escape sequence must not hide the next line.
                    self.parser = Parser::default();
                }
                self.parser.advance(&mut self.shown, byte);
            }
            let is_partial = std::str::from_utf8(chunk.invalid()).is_err_and(|error| error.error_len().is_none());
            if is_partial && chunks.peek().is_none() {
                self.partial = chunk.invalid().to_vec();
            } else if !chunk.invalid().is_empty() {
                self.shown.print(char::REPLACEMENT_CHARACTER);
            }
        }
        std::mem::take(&mut self.shown.text)
    }

    /// Returns whether the last line has text and has not ended.
    pub(super) fn is_in_line(&self) -> bool {
        self.shown.is_in_line
    }

    /// Returns what ends the current line and its colours.
    pub(super) fn end_line(&mut self) -> &'static str {
        let was = (std::mem::take(&mut self.shown.is_styled), std::mem::take(&mut self.shown.is_in_line));
        match was {
            (true, true) => "\x1b[0m\n",
            (true, false) => "\x1b[0m",
            (false, true) => "\n",
            (false, false) => "",
        }
    }
}

impl Perform for Shown {
    fn print(&mut self, c: char) {
        if !is_unsafe(c) {
            self.text.push(c);
            self.is_in_line = true;
        }
    }

    fn execute(&mut self, byte: u8) {
        // A carriage return and a backspace only change the current line. Progress bars need them.
        if matches!(byte, b'\n' | b'\r' | b'\t' | 0x08) {
            self.text.push(char::from(byte));
            self.is_in_line &= byte != b'\n';
        }
    }

    fn csi_dispatch(&mut self, params: &Params, intermediates: &[u8], ignore: bool, action: u8) {
        // `m` sets colours. `K` clears a part of the current line.
        let is_allowed = action == b'K' || (action == b'm' && !hides_text(params));
        if !is_allowed || ignore || !intermediates.is_empty() {
            return;
        }
        let code = |code: &[u16]| code.iter().map(u16::to_string).collect::<Vec<_>>().join(":");
        let codes: Vec<String> = params.iter().map(code).collect();
        self.is_styled |= action == b'm';
        self.text += &format!("\x1b[{}{}", codes.join(";"), char::from(action));
    }
}

/// Removes the codes of colours, which tools like dbt also write into a pipe. Other escape sequences stay.
pub(super) fn without_colours(line: &str) -> String {
    const START: &str = "\x1b[";
    let mut pieces = line.split(START);
    let mut plain = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        match piece.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';').strip_prefix('m') {
            Some(text) => plain.push_str(text),
            None => plain.extend([START, piece]),
        }
    }
    plain
}

/// Returns whether a style has the code 8, which makes text invisible. In the codes of a colour, 8 is a number.
fn hides_text(params: &Params) -> bool {
    let mut codes = params.iter();
    while let Some(code) = codes.next() {
        let colour_codes = match code {
            [8] => return true,
            [38 | 48 | 58] => match codes.next() {
                Some([5]) => 1,
                Some([2]) => 3,
                _ => 0,
            },
            _ => 0,
        };
        for _ in 0..colour_codes {
            codes.next();
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tree_of_a_run_gets_no_colours() {
        assert_eq!(without_colours("\x1b[0m12:00 [\x1b[1;32mOK\x1b[m] \x1b[2Jm"), "12:00 [OK] \x1b[2Jm");
    }

    #[test]
    fn colours_and_progress_bars_stay() {
        let texts = [
            "plain\ttext\n",
            "\x1b[1;31mred\x1b[0m \x1b[38;5;8mgrey\x1b[38;2;8;8;8m \x1b[4:3mwave\x1b[0m\n",
            "10 %\r\x1b[0K20 %\r\x1b[2Kdone\x08\n",
            "héllo, 世界 👩‍💻\n",
        ];
        for text in texts {
            assert_eq!(TerminalFilter::default().filter(text.as_bytes()), text);
        }
    }

    #[test]
    fn a_job_cannot_control_the_terminal() {
        let table: [(&[u8], &str); 12] = [
            (b"\x1b]0;a new title\x07text", "text"),
            (b"\x1b]8;;http://example.com\x1b\\link\x1b]8;;\x1b\\", "link"),
            (b"one\n\x1b[1A\x1b[2Jtwo", "one\ntwo"),
            (b"\x1b[8mhidden\x1b[0;8mhidden", "hiddenhidden"),
            (b"\x1b[?1049h\x1bc\x1b(0text\x0e\x07", "text"),
            (b"\x1b]0;no end\nnext line\n", "\nnext line\n"),
            (b"\x1bPno end\nnext line\n", "\nnext line\n"),
            (b"\x1b[3\nnext line\n", "\nnext line\n"),
            ("\u{9b}2J\u{9d}0;t\u{9c}".as_bytes(), "2J0;t"),
            ("a\u{202e}b".as_bytes(), "ab"),
            (b"\x9b2Jpr\xeat", "\u{fffd}2Jpr\u{fffd}t"),
            (b"\xff\n\xfe", "\u{fffd}\n\u{fffd}"),
        ];
        for (bytes, expected) in table {
            assert_eq!(TerminalFilter::default().filter(bytes), expected, "{}", bytes.escape_ascii());
        }
    }

    #[test]
    fn the_text_does_not_depend_on_the_pieces() {
        let bytes = "é\x1b[31mré\x1b]0;títle\x07d\x1b[0m\n世".as_bytes();
        for size in 1..bytes.len() {
            let mut filter = TerminalFilter::default();
            let text: String = bytes.chunks(size).map(|piece| filter.filter(piece)).collect();
            assert_eq!(text, "é\x1b[31mréd\x1b[0m\n世", "pieces of {size}");
            assert!(filter.is_in_line());
            assert_eq!((filter.end_line(), filter.end_line()), ("\x1b[0m\n", ""));
        }
    }
}
