//! Turns bytes into text. A byte order mark or a declared charset selects the encoding; everything else must be UTF-8.

use encoding_rs::{DecoderResult, Encoding, UTF_8};
use std::borrow::Cow;
use std::fmt;

/// Where and why bytes aren't valid text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidText {
    encoding: &'static Encoding,
    /// Lines and columns count from 1.
    line: usize,
    column: usize,
    byte: u8,
}

impl InvalidText {
    /// Returns whether the bytes were read as UTF-8, and contain a sequence that UTF-8 doesn't allow.
    #[must_use]
    pub fn is_malformed_utf8(&self) -> bool {
        self.encoding == UTF_8 && self.byte != 0
    }

    /// Describes the problem and its position, without advice.
    #[must_use]
    pub fn cause(&self) -> String {
        let Self { encoding, line, column, byte } = *self;
        let position = format!("line {line} contains the byte 0x{byte:02X} at column {column}");
        if encoding == UTF_8 && byte == 0 {
            format!("{position}, so it may be UTF-16 without a byte order mark")
        } else {
            format!("{position}, which is not valid {}", encoding.name())
        }
    }

    /// Finds the first malformed sequence in `bytes`.
    fn locate(encoding: &'static Encoding, bytes: &[u8]) -> Self {
        let mut decoder = encoding.new_decoder_without_bom_handling();
        let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len()).unwrap_or_default();
        let mut valid = String::with_capacity(capacity);
        let offset = match decoder.decode_to_string_without_replacement(bytes, &mut valid, true) {
            (DecoderResult::Malformed(length, read_after), read) => read - usize::from(length + read_after),
            (_, read) => read,
        };
        Self::after(&valid, encoding, bytes.get(offset).copied().unwrap_or_default())
    }

    fn after(valid: &str, encoding: &'static Encoding, byte: u8) -> Self {
        let last_line = valid.rsplit('\n').next().unwrap_or_default();
        Self { encoding, line: 1 + valid.matches('\n').count(), column: 1 + last_line.chars().count(), byte }
    }
}

impl fmt::Display for InvalidText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let advice = match self.is_malformed_utf8() {
            true => "save the file as UTF-8 (it may be in a legacy encoding, such as Windows-1252)",
            false => "convert the text to UTF-8",
        };
        write!(f, "{}; {advice}", self.cause())
    }
}

impl std::error::Error for InvalidText {}

/// Decodes UTF-8, or UTF-16 with a byte order mark. The mark is removed.
///
/// # Errors
/// If the bytes are malformed, or in another encoding.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, InvalidText> {
    decode_with_charset(bytes, None)
}

/// Like [`decode`], but bytes without a byte order mark are read in `charset`. An unknown charset is ignored.
///
/// # Errors
/// If the bytes are malformed.
pub fn decode_with_charset<'a>(bytes: &'a [u8], charset: Option<&str>) -> Result<Cow<'a, str>, InvalidText> {
    let declared = charset.and_then(|label| Encoding::for_label_no_replacement(label.as_bytes()));
    let (encoding, mark_length) = Encoding::for_bom(bytes).unwrap_or((declared.unwrap_or(UTF_8), 0));
    let content = &bytes[mark_length..];

    // ASCII text in UTF-16 is also valid UTF-8, with a NUL in every other byte. Accepting it would corrupt a password.
    if encoding == UTF_8
        && let Some(offset) = content.iter().take(2).position(|byte| *byte == 0)
    {
        return Err(InvalidText::after(&String::from_utf8_lossy(&content[..offset]), encoding, 0));
    }
    let text = encoding.decode_without_bom_handling_and_without_replacement(content);
    text.ok_or_else(|| InvalidText::locate(encoding, content))
}

/// Returns the `charset` parameter of a `Content-Type` header.
#[must_use]
pub fn charset_of(content_type: &str) -> Option<&str> {
    let mut parameters = content_type.split(';').skip(1).filter_map(|parameter| parameter.split_once('='));
    let (_, charset) = parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("charset"))?;
    Some(charset.trim().trim_matches('"'))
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

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "{\"name\": \"Übersicht 🚆\"}\r\n";

    fn utf16_bytes(unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        TEXT.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn a_byte_order_mark_or_a_charset_selects_the_encoding() {
        let (little, big) = (utf16_bytes(u16::to_le_bytes), utf16_bytes(u16::to_be_bytes));
        for (bytes, content_type) in [
            (TEXT.as_bytes().to_vec(), "text/plain"),
            (TEXT.as_bytes().to_vec(), "text/plain; charset=utf8mb4"),
            ([b"\xEF\xBB\xBF", TEXT.as_bytes()].concat(), "text/plain; charset=iso-8859-1"),
            ([b"\xFF\xFE", &little[..]].concat(), ""),
            ([b"\xFE\xFF", &big[..]].concat(), "text/plain; charset=utf-16"),
            (little, "text/plain;charset=utf-16le"),
            (big, "text/plain; a=b; Charset=\"UTF-16BE\""),
        ] {
            assert_eq!(decode_with_charset(&bytes, charset_of(content_type)).unwrap(), TEXT, "{bytes:x?}");
        }
        assert_eq!(decode_with_charset(b"f\xFCr", Some("latin1")).unwrap(), "für");
        assert_eq!(decode(b"").unwrap(), "");
    }

    #[test]
    fn malformed_text_is_rejected_with_its_position() {
        for (bytes, expected) in [
            (&b"a\n\xC3\xA4f\xFCr\n"[..], "line 2 contains the byte 0xFC at column 3, which is not valid UTF-8"),
            (b"f\xFCr", "Windows-1252"),
            (b"ab\xE2\x82", "line 1 contains the byte 0xE2 at column 3"),
            (b"\xFF\xFE\n\0a", "line 2 contains the byte 0x61 at column 1, which is not valid UTF-16LE"),
            (b"\xFF\xFE\x00\xD8", "not valid UTF-16LE"),
            (b"\xFE\xFF\xD8\x00\x00a", "line 1 contains the byte 0xD8 at column 1, which is not valid UTF-16BE"),
            (&utf16_bytes(u16::to_le_bytes), "UTF-16 without a byte order mark"),
            (&utf16_bytes(u16::to_be_bytes), "UTF-16 without a byte order mark"),
        ] {
            let error = decode(bytes).unwrap_err().to_string();
            assert!(error.contains(expected), "{bytes:x?}: {error}");
        }
    }
}
