//! Tells without a read from disk that a key is not among those that are [stored as text](super::text). Random keys lie all over
//! that table, so each read would unpack another block.
//!
//! This is a Bloom filter. It may take a new key for a stored one, and then the rows decide. So replicas with different
//! filters still agree. A filter can't forget a key, so there is one for each day on which keys expire.

use crate::rows::{Rows, tables};
use relais_protocol::jobs::job::KeyRow;
use relais_protocol::time::UnixMs;
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64;

const DAY_MS: u64 = 86_400_000;
/// The filter of a day has 1 MiB. With a million keys, it is wrong for about 4 in 100 new ones.
const WORDS: usize = 1 << 17;
const BITS_PER_KEY: u32 = 3;
/// More keys than this would slow down the start of a node, and fill the filters anyway.
const LOADED_KEYS_MAX: usize = 2_000_000;

#[derive(Default)]
pub(in crate::ledger::jobs) struct TextFilter {
    /// The filters, by the end of their day.
    days: BTreeMap<UnixMs, Vec<u64>>,
    /// Whether some stored keys were not loaded.
    is_incomplete: bool,
}

/// Returns the word of a key, and its bits in that word.
fn place_of(key: &[u8]) -> (usize, u64) {
    let hash = xxh3_64(key);
    let bits = (0..BITS_PER_KEY).fold(0, |bits, number| bits | (1 << ((hash >> (6 * number)) % 64)));
    ((hash >> 32) as usize % WORDS, bits)
}

impl TextFilter {
    pub(in crate::ledger::jobs) fn load(rows: &dyn Rows) -> Self {
        let mut filter = Self::default();
        let mut loaded = 0;
        rows.scan(&[tables::IDEMPOTENCY_KEY], &[tables::IDEMPOTENCY_KEY + 1], false, &mut |key, row| {
            if let Ok(row) = tables::decode_row::<KeyRow>(key, row) {
                filter.add(&key[1..], row.ends_at);
            }
            loaded += 1;
            loaded < LOADED_KEYS_MAX
        });

        filter.is_incomplete = loaded >= LOADED_KEYS_MAX;
        filter
    }

    /// Must be called for each row that is written.
    pub(super) fn add(&mut self, key: &[u8], ends_at: UnixMs) {
        let end_of_day = UnixMs(ends_at.0 - ends_at.0 % DAY_MS).plus(DAY_MS);
        let (word, bits) = place_of(key);
        self.days.entry(end_of_day).or_insert_with(|| vec![0; WORDS])[word] |= bits;
    }

    pub(super) fn may_have(&self, key: &[u8]) -> bool {
        let (word, bits) = place_of(key);
        self.is_incomplete || self.days.values().any(|words| words[word] & bits == bits)
    }

    /// Drops the days before `time`. Their rows must be deleted: a corrected clock makes an expired row valid again.
    pub(super) fn forget_before(&mut self, time: UnixMs) {
        self.days.retain(|end_of_day, _| *end_of_day > time);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ops::Range;

    #[test]
    fn a_key_is_known_until_its_day_is_forgotten() {
        let mut filter = TextFilter::default();
        for number in 0..2_000_u64 {
            filter.add(&number.to_le_bytes(), UnixMs(DAY_MS - 1_000 + number));
        }
        let known =
            |filter: &TextFilter, keys: Range<u64>| keys.filter(|key| filter.may_have(&key.to_le_bytes())).count();

        filter.forget_before(UnixMs(DAY_MS - 1));
        assert_eq!(known(&filter, 0..2_000), 2_000);
        assert!(known(&filter, 2_000..9_000) < 5);

        filter.forget_before(UnixMs(DAY_MS));
        assert_eq!(known(&filter, 1_000..2_000), 1_000);
        assert!(known(&filter, 0..1_000) < 5);
    }
}
