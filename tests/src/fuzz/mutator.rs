//! Seeded mutations of an input, as a fuzzer without feedback makes them.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::ops::Range;

/// The limit of changes to one input.
const CHANGES_MAX: u32 = 6;
/// The size limit of an input.
const BYTES_MAX: usize = 64 << 10;
/// One input in this many is made deep, instead of being changed in small ways.
const DEEP_ONE_IN: u32 = 8;
/// One input of a text in this many is changed without regard to its words.
const WITHOUT_WORDS_ONE_IN: u32 = 4;
/// Numbers at which readers often fail.
const EDGE_VALUES: [u64; 9] = [0, 1, 0x7f, 0xff, 0xffff, 0x7fff_ffff, 0xffff_ffff, 1 << 40, u64::MAX];

/// Creates inputs from others, reproducibly for each seed.
pub struct Mutator(StdRng);

impl Mutator {
    /// Creates a mutator with this seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(StdRng::seed_from_u64(seed))
    }

    /// Returns a mutation of a random input of `corpus`.
    pub fn next(&mut self, corpus: &[Vec<u8>]) -> Vec<u8> {
        let mut bytes = corpus.get(self.below(corpus.len())).cloned().unwrap_or_default();
        if self.0.random_ratio(1, DEEP_ONE_IN) {
            return self.deepen(&bytes);
        }
        for _ in 0..self.0.random_range(1..=CHANGES_MAX) {
            self.change(&mut bytes, corpus);
        }
        bytes.truncate(BYTES_MAX);
        bytes
    }

    /// Like [`Mutator::next`], but most changes put one of `words` between two tokens, or in place of one.
    pub fn next_with_words(&mut self, corpus: &[Vec<u8>], words: &[&str]) -> Vec<u8> {
        if words.is_empty() || self.0.random_ratio(1, WITHOUT_WORDS_ONE_IN) {
            return self.next(corpus);
        }

        let mut bytes = corpus.get(self.below(corpus.len())).cloned().unwrap_or_default();
        for _ in 0..self.0.random_range(1..=2) {
            let word = words[self.below(words.len())];
            let mut place = token_at(&bytes, self.below(bytes.len() + 1));
            if self.0.random_ratio(1, 3) {
                place.start = place.end;
            }
            bytes.splice(place, word.bytes());
        }
        bytes.truncate(BYTES_MAX);
        bytes
    }

    /// Puts a value in place of one inside it, again and again up to the size limit: `{"a":[]}` becomes
    /// `{"a":{"a":…[]…}}`. Without brackets, it repeats any two parts.
    fn deepen(&mut self, bytes: &[u8]) -> Vec<u8> {
        let values = bracketed(bytes);
        let cuts = match values.get(self.below(values.len())) {
            Some(outer) => {
                let inside: Vec<_> = values.iter().filter(|value| value.0 > outer.0 && value.1 < outer.1).collect();
                let inner = inside.get(self.below(inside.len())).map_or((outer.0 + 1, outer.1 - 1), |inner| **inner);
                [outer.0, inner.0, inner.1, outer.1]
            }
            None => {
                let mut cuts = [(); 4].map(|()| self.below(bytes.len() + 1));
                cuts.sort_unstable();
                cuts
            }
        };
        let (opening, closing) = (&bytes[cuts[0]..cuts[1]], &bytes[cuts[2]..cuts[3]]);
        let more = BYTES_MAX.saturating_sub(bytes.len()) / (opening.len() + closing.len()).max(1);
        [&bytes[..cuts[1]], &opening.repeat(more), &bytes[cuts[1]..cuts[2]], &closing.repeat(more), &bytes[cuts[2]..]]
            .concat()
    }

    fn below(&mut self, end: usize) -> usize {
        if end == 0 { 0 } else { self.0.random_range(0..end) }
    }

    fn change(&mut self, bytes: &mut Vec<u8>, corpus: &[Vec<u8>]) {
        let at = self.below(bytes.len() + 1);
        let end = at + self.below((bytes.len() - at).min(64) + 1);
        match self.0.random_range(0..8) {
            0 if at < bytes.len() => bytes[at] ^= 1 << self.0.random_range(0..8),
            1 if at < bytes.len() => bytes[at] = self.0.random(),
            2 => drop(bytes.drain(at..end)),
            3 => {
                let part = bytes[at..end].to_vec();
                bytes.splice(at..at, part);
            }
            4 => {
                let random: Vec<u8> = (0..self.0.random_range(1..16)).map(|_| self.0.random()).collect();
                bytes.splice(at..at, random);
            }
            5 => bytes.truncate(at),
            6 => {
                let other = corpus.get(self.below(corpus.len())).map_or(&[][..], Vec::as_slice);
                let from = self.below(other.len() + 1);
                bytes.truncate(at);
                bytes.extend_from_slice(&other[from..]);
            }
            _ => self.edge(bytes, at),
        }
    }

    /// Writes an edge case number in a random width and byte order.
    fn edge(&mut self, bytes: &mut [u8], at: usize) {
        let number = EDGE_VALUES[self.below(EDGE_VALUES.len())];
        let (width, big) = (1 << self.0.random_range(0..4), self.0.random());
        let text = if big { number.to_be_bytes() } else { number.to_le_bytes() };
        let text = if big { &text[8 - width..] } else { &text[..width] };
        if let Some(place) = bytes.get_mut(at..at + width) {
            place.copy_from_slice(text);
        }
    }
}

/// Returns the part in brackets that begins at a position, or else the word around it, with its quotes.
fn token_at(bytes: &[u8], at: usize) -> Range<usize> {
    if let Some((start, end)) = bracketed(bytes).into_iter().find(|(start, _)| *start == at) {
        return start..end;
    }
    let is_in_word = |byte: &&u8| byte.is_ascii_alphanumeric() || b"_.\"'".contains(byte);
    at - bytes[..at].iter().rev().take_while(is_in_word).count()..at + bytes[at..].iter().take_while(is_in_word).count()
}

/// Returns the start and the end of each part in brackets.
fn bracketed(bytes: &[u8]) -> Vec<(usize, usize)> {
    let (mut open, mut found) = (Vec::new(), Vec::new());
    for (at, byte) in bytes.iter().enumerate() {
        match byte {
            b'{' | b'[' => open.push(at),
            b'}' | b']' => found.extend(open.pop().map(|start| (start, at + 1))),
            _ => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_inputs_are_long_chains_of_a_value_in_itself() {
        let (corpus, mut mutator) = ([br#"{"next":{}}"#.to_vec()], Mutator::new(1));
        let chain = [r#"{"next":"#.repeat(7_281), "{}".to_owned(), "}".repeat(7_281)].concat();
        assert!((0..200).any(|_| mutator.next(&corpus) == chain.as_bytes()));
    }
}
