//! Searches a file for secrets while it is being read for another purpose, so that a large one is read only once.

use super::{HEAD_BYTES, Mask};
use std::io::{self, Read};

/// A reader that notices whether a secret passes through it.
pub(crate) struct Search<'a, R> {
    content: R,
    mask: Option<&'a Mask>,
    /// The end of what was read so far, because a secret can span two reads.
    window: Vec<u8>,
    has_found: bool,
}

impl<'a, R> Search<'a, R> {
    pub(crate) fn new(content: R, mask: Option<&'a Mask>) -> Self {
        Self { content, mask, window: Vec::new(), has_found: false }
    }

    pub(crate) fn has_found(&self) -> bool {
        self.has_found
    }
}

impl<R: Read> Read for Search<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.content.read(buffer)?;
        if let Some(mask) = self.mask.filter(|_| !self.has_found) {
            self.window.extend_from_slice(&buffer[..length]);
            self.has_found = mask.find(&self.window, 0).is_some();
            self.window.drain(..self.window.len().saturating_sub(HEAD_BYTES));
        }
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use relais_protocol::access::secret::Plaintext;

    #[test]
    fn a_secret_is_found_wherever_the_reads_split_it() {
        for secret in ["the-key-4711".to_owned(), "0123456789".repeat(20)] {
            let mask = Mask::of(&[Plaintext(secret.clone())]);
            let padding = "-".repeat(100);
            for (text, has_secret) in [(format!("{padding}{secret}{padding}"), true), (padding.clone(), false)] {
                for split in 0..text.len() {
                    let (start, end) = text.as_bytes().split_at(split);
                    let mut search = Search::new(start.chain(end), mask.as_ref());
                    io::copy(&mut search, &mut io::sink()).unwrap();
                    assert_eq!(search.has_found(), has_secret, "split at {split}");
                }
            }
        }
    }
}
