//! A filter for the places at which a spelling may begin: one bit for each hash of the first four bytes.
//!
//! An automaton is as quick for a short secret. For the thousand lines of a large one, it is five times slower, and takes
//! longer to build than to search 3 MB.

use super::VALUE_BYTES_MIN;
use std::sync::Arc;

/// About one of that many places is found by mistake.
const BITS_PER_SPELLING: usize = 512;
/// The largest filter has 2 MiB.
const BITS_MAX: usize = 1 << 24;

/// It is cheap to clone.
#[derive(Clone)]
pub(super) struct Starts(Arc<[u64]>);

/// Returns the index of a word, of which there is a power of two, and the bit in it.
fn place(start: [u8; VALUE_BYTES_MIN], words: usize) -> (usize, u64) {
    let hash = u64::from(u32::from_le_bytes(start)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    ((hash >> 40) as usize & (words - 1), 1 << (hash >> 58))
}

impl Starts {
    /// Returns the filter for at least one spelling.
    pub(super) fn of(spellings: &[String]) -> Self {
        let mut words = vec![0; (spellings.len() * BITS_PER_SPELLING).next_power_of_two().min(BITS_MAX) / 64];
        for spelling in spellings {
            let (word, bit) = place(*spelling.as_bytes().first_chunk().expect("no spelling is shorter"), words.len());
            words[word] |= bit;
        }
        Self(words.into())
    }

    /// Returns the first place in `text` at which a spelling may begin.
    pub(super) fn first_in(&self, text: &[u8]) -> Option<usize> {
        let words = &*self.0;
        text.windows(VALUE_BYTES_MIN).position(|start| {
            let (word, bit) = place([start[0], start[1], start[2], start[3]], words.len());
            words[word] & bit != 0
        })
    }
}
