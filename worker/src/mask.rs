//! Replaces the values of secrets in the texts and the output of an attempt. This guards against accidents: a job that
//! wants to reveal its secret can always encode it in another way.

use aho_corasick::{AhoCorasick, MatchKind};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use relais_protocol::secret::Plaintext;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Stands in the place of a secret.
const MARK: &str = "***";
/// Shorter values are not masked: they are part of too many other texts.
const VALUE_BYTES_MIN: usize = 4;
/// The same for the lines of a value, and for its base64.
const PART_BYTES_MIN: usize = 12;

/// Finds the secrets of an attempt. It is cheap to clone.
#[derive(Clone)]
pub struct Mask {
    spellings: Arc<BTreeSet<String>>,
    finder: AhoCorasick,
}

/// Returns the forms in which programs commonly print a value.
fn spellings(value: &str) -> Vec<String> {
    let (bytes, json) = (value.as_bytes(), Value::from(value).to_string());
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let in_url = |byte: &u8| match byte.is_ascii_alphanumeric() || b"-._~".contains(byte) {
        true => char::from(*byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    let mut all = vec![value.to_owned(), json[1..json.len() - 1].to_owned(), bytes.iter().map(in_url).collect()];
    all.extend([hex.to_ascii_uppercase(), hex, STANDARD.encode(bytes)]);
    // In the base64 of a longer text, the value begins at any of three offsets.
    let embedded = (0..3).map(|skipped| STANDARD.encode(bytes[skipped..].as_chunks::<3>().0.as_flattened()));
    let lines = value.lines().map(|line| line.trim().to_owned());
    all.extend(embedded.chain(lines).filter(|part| part.len() >= PART_BYTES_MIN));
    all
}

impl Mask {
    /// Returns a mask for these values; `None` if there is nothing to mask.
    ///
    /// # Panics
    /// If the values have billions of bytes.
    #[must_use]
    pub fn of(values: &[Plaintext]) -> Option<Self> {
        let values = values.iter().map(|value| value.0.trim()).filter(|value| value.len() >= VALUE_BYTES_MIN);
        let spellings: BTreeSet<String> = values.flat_map(spellings).collect();
        spellings.first()?;
        let mut finder = AhoCorasick::builder();
        // The faster kind would take a kilobyte for each byte of a secret.
        finder.match_kind(MatchKind::LeftmostLongest).kind(Some(aho_corasick::AhoCorasickKind::ContiguousNFA));
        Some(Self { finder: finder.build(&spellings).expect("secrets are short"), spellings: Arc::new(spellings) })
    }

    /// Masks a whole text.
    #[must_use]
    pub fn text(&self, text: &str) -> String {
        String::from_utf8_lossy(&self.stream(&mut text.as_bytes().to_vec(), true)).into_owned()
    }

    /// Takes bytes from the front of `pending`, and returns them masked. Bytes that may be the beginning of a secret stay
    /// there, unless the stream has ended.
    pub fn stream(&self, pending: &mut Vec<u8>, has_ended: bool) -> Vec<u8> {
        let may_continue = |at: &usize| {
            let rest = &pending[*at..];
            self.spellings.iter().any(|one| one.len() > rest.len() && one.as_bytes().starts_with(rest))
        };
        let mut tail = pending.len().saturating_sub(self.finder.max_pattern_len())..pending.len();
        let undecided = if has_ended { None } else { tail.find(may_continue) }.unwrap_or(pending.len());
        let (mut masked, mut done) = (Vec::with_capacity(pending.len()), 0);
        for found in self.finder.find_iter(pending.as_slice()).take_while(|found| found.start() < undecided) {
            masked.extend_from_slice(&pending[done..found.start()]);
            masked.extend_from_slice(MARK.as_bytes());
            done = found.end();
        }
        masked.extend_from_slice(&pending[done..undecided.max(done)]);
        pending.drain(..undecided.max(done));
        masked
    }
}

/// Returns masked JSON text as valid JSON. It becomes a string if a secret stood outside of one.
#[must_use]
pub fn valid_json(masked: String) -> String {
    if serde_json::from_str::<serde::de::IgnoredAny>(&masked).is_ok() {
        masked
    } else {
        Value::from(masked).to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mask(values: &[&str]) -> Mask {
        Mask::of(&values.iter().map(|value| Plaintext((*value).to_owned())).collect::<Vec<_>>()).unwrap()
    }

    #[test]
    fn a_secret_is_masked_wherever_the_stream_is_cut() {
        let (mask, text) = (mask(&["abab", "ababcd\n", "x"]), "aabab x ababcd abababab aba");
        for size in 1..=text.len() {
            let (mut pending, mut masked) = (Vec::new(), Vec::new());
            for piece in text.as_bytes().chunks(size) {
                pending.extend(piece);
                masked.extend(mask.stream(&mut pending, false));
            }
            assert_eq!(pending, b"aba");
            masked.extend(mask.stream(&mut pending, true));
            assert_eq!(String::from_utf8(masked).unwrap(), "a*** x *** ****** aba", "pieces of {size}");
        }
    }

    #[test]
    fn common_encodings_are_masked() {
        let mask = mask(&["pa\"ss word/42é", "123456"]);
        assert_eq!(mask.text(r#"pa\"ss word/42é pa%22ss%20word%2F42%C3%A9 313233343536 MTIzNDU2"#), "*** *** *** ***");
        for user in ["a:", "ab:", "abc:"] {
            assert!(mask.text(&STANDARD.encode(format!("{user}pa\"ss word/42é\n"))).contains(MARK), "{user}");
        }
        assert_eq!(valid_json(mask.text(r#"["123456"]"#)), r#"["***"]"#);
        assert_eq!(valid_json(mask.text("[123456]")), r#""[***]""#);
    }
}
