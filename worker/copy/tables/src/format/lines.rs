//! Decodes a text file and splits it into lines. It never guesses an encoding, and never replaces a character.

use super::packing::unpack;
use crate::error::{Error, Result};
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};
use relais_formats::Format;
use std::fs::File;
use std::io::{self, Cursor, Read};

/// The most bytes in a row.
pub(super) const ROW_MAX: usize = 16 << 20;
const CHUNK: usize = 64 << 10;

#[derive(PartialEq)]
enum Rest {
    Unread,
    Malformed,
    Nothing,
}

pub(super) struct Lines {
    content: Box<dyn Read + Send>,
    decoder: Decoder,
    text: String,
    /// Where the next line begins in the text.
    start: usize,
    /// What the file has after the text.
    rest: Rest,
    /// The number of the last line that was read.
    pub(super) number: u64,
}

/// An error that does not come from the system comes from unpacking.
fn unreadable(error: io::Error) -> Error {
    match error.raw_os_error() {
        Some(_) => error.into(),
        None => {
            Error::Fatal(format!("the compressed file is corrupt or truncated ({error}); check that it is complete"))
        }
    }
}

impl Lines {
    pub(super) fn open(file: File, format: &Format) -> Result<Self> {
        let label = format.encoding.as_deref().unwrap_or(UTF_8.name());
        let encoding = Encoding::for_label_no_replacement(label.as_bytes()).ok_or_else(|| {
            Error::Fatal(format!(
                "the encoding {label} is unknown; use an encoding like windows-1252, shift_jis or utf-16le"
            ))
        })?;
        let (mut content, mut head) = (unpack(file)?, Vec::new());
        content.by_ref().take(5).read_to_end(&mut head).map_err(unreadable)?;
        let problem = match head[..] {
            [0x1f, 0x8b, ..] | [0x28, 0xb5, 0x2f, 0xfd, ..] => {
                "is compressed twice; decompress it once before loading it"
            }
            [b'B', b'Z', b'h', b'1'..=b'9', b'1'] | [0xfd, b'7', b'z', b'X', b'Z'] => {
                "is compressed with bzip2 or xz; use gzip or zstd"
            }
            [b'P', b'K', 3, 4, ..] | [0xd0, 0xcf, 0x11, 0xe0, ..] => "is a workbook or an archive; save it as CSV",
            [b'P', b'A', b'R', b'1', 0x15] => "is Parquet; set `format` to parquet",
            [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => "is UTF-32; save it as UTF-8",
            [_, 0, _, 0, ..] if encoding == UTF_8 => "looks like UTF-16; set `format.encoding` to utf-16le",
            [0, _, 0, ..] if encoding == UTF_8 => "looks like UTF-16; set `format.encoding` to utf-16be",
            _ => {
                // The decoder follows a byte order mark, and removes it.
                let (decoder, content) = (encoding.new_decoder(), Box::new(Cursor::new(head).chain(content)));
                return Ok(Self { content, decoder, text: String::new(), start: 0, rest: Rest::Unread, number: 0 });
            }
        };
        Err(Error::Fatal(format!("the file {problem}")))
    }

    /// Returns the next line with its end, which is LF, CRLF or CR.
    pub(super) fn read(&mut self) -> Result<Option<&str>> {
        let (start, length) = self.find().map(|length| (self.start, length))?;
        self.start += length;
        self.number += 1;
        Ok((length > 0).then(|| &self.text[start..self.start]))
    }

    /// Returns what `read` will return, or an empty text at the end.
    pub(super) fn peek(&mut self) -> Result<&str> {
        let length = self.find()?;
        Ok(&self.text[self.start..][..length])
    }

    /// Returns the text that is decoded but not read yet, for a format whose rows aren't lines.
    pub(super) fn pending(&self) -> &str {
        &self.text[self.start..]
    }

    /// Reads this many bytes of the pending text.
    pub(super) fn take(&mut self, length: usize) -> &str {
        let taken = &self.text[self.start..][..length];
        self.start += length;
        self.number += taken.matches('\n').count() as u64;
        taken
    }

    /// Decodes more text. Returns `false` at the end of the file.
    pub(super) fn extend(&mut self) -> Result<bool> {
        let has_more = self.rest != Rest::Nothing;
        if has_more {
            self.decode()?;
        }
        Ok(has_more)
    }

    /// Decodes the next line, and returns its length.
    fn find(&mut self) -> Result<usize> {
        let mut length = 0;
        loop {
            let text = &self.text.as_bytes()[self.start..];
            length += text[length..].iter().take_while(|byte| !matches!(byte, b'\r' | b'\n')).count();
            match text[length..] {
                [b'\r', b'\n', ..] => return Ok(length + 2),
                [b'\n', ..] | [b'\r', _, ..] => return Ok(length + 1),
                _ if self.rest == Rest::Nothing => return Ok(text.len()),
                _ => self.decode()?,
            }
        }
    }

    fn decode(&mut self) -> Result<()> {
        let line = self.number + 1;
        if self.rest == Rest::Malformed {
            return Err(Error::Fatal(format!(
                "line {line} is not valid {}; set `format.encoding` to the file's encoding, such as windows-1252",
                self.decoder.encoding().name()
            )));
        }
        self.text.drain(..std::mem::take(&mut self.start));
        if self.text.len() > ROW_MAX {
            return Err(Error::Fatal(format!("line {line} is longer than 16 MiB; check the file's format")));
        }
        let mut bytes = vec![0; CHUNK];
        let length = self.content.read(&mut bytes).map_err(unreadable)?;
        // No byte becomes more than three, so the decoder takes them all.
        let mut text = String::with_capacity(4 * CHUNK);
        self.rest = match self.decoder.decode_to_string_without_replacement(&bytes[..length], &mut text, length == 0).0
        {
            DecoderResult::InputEmpty if length == 0 => Rest::Nothing,
            DecoderResult::InputEmpty => Rest::Unread,
            _ => Rest::Malformed,
        };
        self.text.push_str(&text);
        Ok(())
    }
}
