//! Text files as editors and shells save them: UTF-8 or UTF-16, with or without a byte order mark.

use std::borrow::Cow;
use std::fmt;

const UTF8_MARK: &[u8] = &[0xEF, 0xBB, 0xBF];
const UTF16_LITTLE_MARK: &[u8] = &[0xFF, 0xFE];
const UTF16_BIG_MARK: &[u8] = &[0xFE, 0xFF];

/// The reason why bytes are not text that this program can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidText {
    /// A byte that is not valid UTF-8. Usually the file was saved in an old code page.
    NotUtf8 {
        /// The number of the line, from 1.
        line: usize,
        /// The byte.
        byte: u8,
    },
    /// It begins like UTF-16, but is damaged or incomplete.
    BrokenUtf16,
}

impl fmt::Display for InvalidText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotUtf8 { line, byte } => write!(
                f,
                "line {line} contains the byte 0x{byte:02X}, which is not valid UTF-8; save the file as UTF-8 (it may be in a \
                 legacy encoding, such as Windows-1252)"
            ),
            Self::BrokenUtf16 => f.write_str("it looks like UTF-16 text, but is damaged; save the file as UTF-8"),
        }
    }
}

impl std::error::Error for InvalidText {}

/// Decodes UTF-8 and UTF-16 text, and removes a byte order mark. UTF-16 without a mark is recognised if its first
/// character is ASCII.
///
/// # Errors
/// If the bytes are in another encoding.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, InvalidText> {
    match bytes {
        _ if bytes.starts_with(UTF8_MARK) => utf8(&bytes[UTF8_MARK.len()..]),
        _ if bytes.starts_with(UTF16_LITTLE_MARK) => utf16(&bytes[2..], u16::from_le_bytes),
        _ if bytes.starts_with(UTF16_BIG_MARK) => utf16(&bytes[2..], u16::from_be_bytes),
        [first, 0, ..] if *first != 0 => utf16(bytes, u16::from_le_bytes),
        [0, second, ..] if *second != 0 => utf16(bytes, u16::from_be_bytes),
        _ => utf8(bytes),
    }
}

/// Replaces each escape of half a surrogate pair in JSON text by U+FFFD. Use it only for text that people read.
///
/// Python writes such an escape for a file name that is not UTF-8, and JavaScript for a text that was cut inside an emoji.
#[must_use]
pub fn without_lone_surrogates(json: &str) -> String {
    const ESCAPE_BYTES: usize = r"\ud800".len();
    let unit_at = |at: usize| u16::from_str_radix(json.get(at..at + ESCAPE_BYTES)?.strip_prefix(r"\u")?, 16).ok();

    let mut mended = json.to_owned();
    let mut at = 0;
    while at < json.len() {
        if json.as_bytes()[at] != b'\\' {
            at += 1;
            continue;
        }
        match (unit_at(at), unit_at(at + ESCAPE_BYTES)) {
            (Some(0xD800..=0xDBFF), Some(0xDC00..=0xDFFF)) => at += 2 * ESCAPE_BYTES,
            (Some(0xD800..=0xDFFF), _) => {
                mended.replace_range(at..at + ESCAPE_BYTES, r"\ufffd");
                at += ESCAPE_BYTES;
            }
            // The escaped character can be another backslash.
            _ => at += 2,
        }
    }
    mended
}

fn utf8(bytes: &[u8]) -> Result<Cow<'_, str>, InvalidText> {
    std::str::from_utf8(bytes).map(Cow::Borrowed).map_err(|error| {
        let valid = &bytes[..error.valid_up_to()];
        InvalidText::NotUtf8 {
            line: 1 + valid.iter().filter(|byte| **byte == b'\n').count(),
            byte: bytes[error.valid_up_to()],
        }
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Cow<'static, str>, InvalidText> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let text = char::decode_utf16(pairs.iter().map(|pair| unit(*pair))).collect::<Result<String, _>>();
    text.ok().filter(|_| rest.is_empty()).map(Cow::Owned).ok_or(InvalidText::BrokenUtf16)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "{\"name\": \"Übersicht 🚆\"}\r\n";

    fn utf16_bytes(unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        TEXT.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn every_unicode_encoding_gives_the_same_text() {
        let (little, big) = (utf16_bytes(u16::to_le_bytes), utf16_bytes(u16::to_be_bytes));
        let saved = [
            TEXT.as_bytes().to_vec(),
            [UTF8_MARK, TEXT.as_bytes()].concat(),
            [UTF16_LITTLE_MARK, &little].concat(),
            [UTF16_BIG_MARK, &big].concat(),
            little,
            big,
        ];
        for bytes in saved {
            assert_eq!(decode(&bytes).unwrap(), TEXT, "{bytes:x?}");
        }
        assert_eq!(decode(b"").unwrap(), "");
    }

    #[test]
    fn other_encodings_are_refused_with_the_line() {
        assert_eq!(decode(b"a\nf\xFCr\n"), Err(InvalidText::NotUtf8 { line: 2, byte: 0xFC }));
        assert_eq!(decode(b"\xFF\xFEa"), Err(InvalidText::BrokenUtf16));
        assert_eq!(decode(b"\xFF\xFE\x00\xD8"), Err(InvalidText::BrokenUtf16));
        assert!(decode(b"f\xFCr").unwrap_err().to_string().contains("Windows-1252"));
    }
}
