//! The table of idempotency keys.
//!
//! Keys are random. In their own order, each checkpoint would rewrite blocks all over the table. So the rows are in the order of
//! their jobs, where new rows are appended and expired ones leave at the front. An index in memory, with twelve bytes for each key,
//! finds the row of a hash. It also tells without a read from disk that a key is new, as nearly all are.

use crate::ledger::LoadError;
use crate::rows::tables::{self, HASHED_KEY};
use crate::rows::{Overlay, Rows};
use relais_protocol::codec;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::idempotency::{HashedKey, KeyHash};
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};

/// Keys expire in buckets of this length, in ms.
const BUCKET_MS: u64 = 10_000;

/// The first bytes of a hash, and the [place](place_of) of its row in two halves.
type IndexEntry = (u32, u32, u32);

/// The keys that expire in the same span of time, and whose jobs are from the same span. Both are numbers of spans.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Bucket {
    ends: u64,
    submitted: u64,
}

/// What memory has of the table. It follows from the rows alone, so all replicas have the same.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::ledger::jobs) struct HashedKeys {
    index: BTreeSet<IndexEntry>,
    shared: SharedEntries,
    /// The number of keys in each bucket.
    buckets: BTreeMap<Bucket, u32>,
}

/// The entries that further rows have, too, in order. That hardly ever happens.
#[derive(Debug, Default, PartialEq, Eq)]
struct SharedEntries(Vec<IndexEntry>);

impl SharedEntries {
    fn add(&mut self, entry: IndexEntry) {
        self.0.insert(self.0.partition_point(|other| *other < entry), entry);
    }

    fn remove_one(&mut self, entry: IndexEntry) -> bool {
        self.0.binary_search(&entry).map(|at| self.0.remove(at)).is_ok()
    }
}

/// Returns the time of an id and its last two bytes. The jobs of a batch differ in those, so few jobs have the same place.
fn place_of(job: JobId) -> u64 {
    job.unix_ms() << 16 | u64::from(job.0 as u16)
}

/// Returns the key of a row. The id of a run follows from its time, so after a deletion the same id can get a second key.
fn row_key(job: JobId, hash: KeyHash) -> Vec<u8> {
    [&start_of_job(job)[..], &hash.0].concat()
}

/// Returns the place of a job, and then the rest of its id.
fn start_of_job(job: JobId) -> Vec<u8> {
    let rest = (job.0 >> 16) as u64;
    [&start_of(place_of(job))[..], &rest.to_be_bytes()].concat()
}

fn start_of(place: u64) -> Vec<u8> {
    tables::key(HASHED_KEY, &place.to_be_bytes())
}

fn end_of(place: u64) -> Vec<u8> {
    place.checked_add(1).map_or_else(|| vec![HASHED_KEY + 1], start_of)
}

/// Returns the job of a row, and its key.
pub(in crate::ledger) fn decode(key: &[u8], row: &[u8]) -> Result<(JobId, HashedKey), LoadError> {
    let both = key[1..].first_chunk().map_or(0, |bytes| u128::from_be_bytes(*bytes));
    let (place, rest) = (both >> 64, both & u128::from(u64::MAX));
    let job = JobId(place >> 16 << 80 | rest << 16 | place & 0xffff);

    let hash = KeyHash(key.last_chunk().copied().unwrap_or_default());
    let (body_hash, ends_at, changed, remains) = tables::decode_row(key, row)?;
    Ok((job, HashedKey { hash, body_hash, ends_at, changed, remains }))
}

fn fingerprint(hash: KeyHash) -> u32 {
    u32::from_be_bytes(std::array::from_fn(|index| hash.0[index]))
}

fn entry_of(job: JobId, hash: KeyHash) -> IndexEntry {
    let place = place_of(job);
    (fingerprint(hash), (place >> 32) as u32, place as u32)
}

fn bucket_of(job: JobId, key: &HashedKey) -> Bucket {
    Bucket { ends: key.ends_at.0 / BUCKET_MS, submitted: job.unix_ms() / BUCKET_MS }
}

/// Calls `visit` for the rows from the place `first` to the place `last`, until it returns `false`.
fn scan(overlay: &Overlay, first: u64, last: u64, mut visit: impl FnMut(JobId, HashedKey) -> bool) {
    overlay.scan(&start_of(first), &end_of(last), false, |key, row| {
        decode(key, row).map_or(true, |(job, key)| visit(job, key))
    });
}

impl HashedKeys {
    pub(in crate::ledger::jobs) fn load(rows: &dyn Rows) -> Result<Self, LoadError> {
        let (mut entries, mut buckets, mut result) = (Vec::new(), BTreeMap::new(), Ok(()));
        rows.scan(&[HASHED_KEY], &[HASHED_KEY + 1], false, &mut |key, row| {
            result = decode(key, row).map(|(job, key)| {
                entries.push(entry_of(job, key.hash));
                *buckets.entry(bucket_of(job, &key)).or_default() += 1;
            });
            result.is_ok()
        });

        entries.sort_unstable();
        let shared = SharedEntries(entries.windows(2).filter(|pair| pair[0] == pair[1]).map(|pair| pair[0]).collect());
        result.map(|()| Self { index: BTreeSet::from_iter(entries), shared, buckets })
    }

    /// Returns the job that has a key, even if the key has expired.
    pub(super) fn find(&self, overlay: &Overlay, hash: KeyHash) -> Option<(JobId, HashedKey)> {
        let start = fingerprint(hash);
        let mut found = None;
        for (_, high, low) in self.index.range((start, 0, 0)..).take_while(|entry| entry.0 == start) {
            let place = u64::from(*high) << 32 | u64::from(*low);
            scan(overlay, place, place, |job, key| {
                if key.hash == hash {
                    found = Some((job, key));
                }
                found.is_none()
            });
        }
        found
    }

    /// Returns the key of a job that retention has deleted, even if the key has expired.
    pub(super) fn of_deleted_job(overlay: &Overlay, job: JobId) -> Option<HashedKey> {
        let from = start_of_job(job);
        let to = [&from[..], &[u8::MAX; size_of::<KeyHash>() + 1]].concat();
        let mut found = None;
        overlay.scan(&from, &to, false, |key, row| {
            found = decode(key, row).ok().map(|(_, key)| key).filter(|key| key.remains.is_some());
            found.is_none()
        });
        found
    }

    /// Returns a key if this job has it.
    pub(super) fn get(&self, overlay: &Overlay, job: JobId, hash: KeyHash) -> Option<HashedKey> {
        self.index.get(&entry_of(job, hash))?;
        let key = row_key(job, hash);
        decode(&key, &overlay.read(&key)?).ok().map(|(_, key)| key)
    }

    /// Stores a key that is not in the table.
    pub(super) fn insert(&mut self, overlay: &mut Overlay, job: JobId, key: &HashedKey) {
        let entry = entry_of(job, key.hash);
        if !self.index.insert(entry) {
            self.shared.add(entry);
        }
        *self.buckets.entry(bucket_of(job, key)).or_default() += 1;
        Self::update(overlay, job, key);
    }

    /// Stores a key again, with the same hash and the same end.
    pub(super) fn update(overlay: &mut Overlay, job: JobId, key: &HashedKey) {
        // The random field comes first, so that the others compress together.
        let fields = (key.body_hash, key.ends_at, key.changed, &key.remains);
        let mut row = Vec::with_capacity(codec::encoded_len(&fields));
        codec::append(codec::FORMAT, &fields, &mut row);
        overlay.write(row_key(job, key.hash), Some(row));
    }

    pub(super) fn remove(&mut self, overlay: &mut Overlay, job: JobId, key: &HashedKey) {
        overlay.write(row_key(job, key.hash), None);
        let entry = entry_of(job, key.hash);
        if !self.shared.remove_one(entry) {
            self.index.remove(&entry);
        }

        let bucket = bucket_of(job, key);
        match self.buckets.get_mut(&bucket) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.buckets.remove(&bucket)),
        }
    }

    /// Returns whether a whole bucket has expired.
    pub(super) fn has_expired(&self, now: UnixMs) -> bool {
        self.buckets.first_key_value().is_some_and(|(bucket, _)| bucket.ends < now.0 / BUCKET_MS)
    }

    /// Returns at most `limit` keys of the buckets that have expired.
    pub(super) fn expired(&self, overlay: &Overlay, now: UnixMs, limit: usize) -> Vec<(JobId, HashedKey)> {
        let buckets = self.buckets.keys().take_while(|bucket| bucket.ends < now.0 / BUCKET_MS);
        keys_in(overlay, buckets, limit, |_| true)
    }

    /// Returns at most `limit` keys that expire after `time`.
    pub(super) fn ending_after(&self, overlay: &Overlay, time: UnixMs, limit: usize) -> Vec<(JobId, HashedKey)> {
        let first = Bucket { ends: time.0 / BUCKET_MS, submitted: 0 };
        keys_in(overlay, self.buckets.range(first..).map(|(bucket, _)| bucket), limit, |key| key.ends_at > time)
    }
}

fn keys_in<'a>(
    overlay: &Overlay,
    buckets: impl Iterator<Item = &'a Bucket>,
    limit: usize,
    is_wanted: impl Fn(&HashedKey) -> bool,
) -> Vec<(JobId, HashedKey)> {
    let mut found = Vec::new();
    for bucket in buckets {
        let first = (bucket.submitted * BUCKET_MS) << 16;
        let last = first.saturating_add((BUCKET_MS << 16) - 1);
        scan(overlay, first, last, |job, key| {
            if bucket_of(job, &key) == *bucket && is_wanted(&key) {
                found.push((job, key));
            }
            found.len() < limit
        });

        if found.len() >= limit {
            break;
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::MemoryRows;
    use proptest::prelude::*;
    use relais_protocol::cluster::history::Stamp;
    use std::sync::Arc;

    fn key(number: u8, ends_at: u64) -> HashedKey {
        // All have the same fingerprint.
        let hash = KeyHash([0, 0, 0, 0, 0, 0, 0, 0, 0, number]);
        HashedKey { hash, body_hash: 0, ends_at: UnixMs(ends_at), changed: Stamp::default(), remains: None }
    }

    #[test]
    fn the_stored_form_of_a_key_never_changes() {
        let mut overlay = Overlay::new(Arc::new(MemoryRows::default()));
        HashedKeys::update(&mut overlay, JobId(0x0102_0304_0506_1112_1314_1516_1718_0708), &key(9, 10));

        let stored_key =
            [&b"I\x01\x02\x03\x04\x05\x06\x07\x08\x11\x12\x13\x14\x15\x16\x17\x18"[..], &[0; 9], &[9]].concat();
        let stored_row = [&[1][..], &[0; 8], &10_u64.to_le_bytes(), &[0; 16], &[0]].concat();
        assert_eq!(overlay.read(&stored_key), Some(stored_row));
    }

    proptest! {
        #[test]
        fn keys_are_found_until_their_bucket_expires_whatever_the_clocks_of_their_ids(
            jobs in proptest::collection::btree_map(prop_oneof![any::<u128>(), (0..99_u128).prop_map(|id| id << 16)], 0..60_000_u64, 1..40),
        ) {
            let (mut keys, mut overlay) = (HashedKeys::default(), Overlay::new(Arc::new(MemoryRows::default())));
            let all: Vec<_> = (0..).zip(jobs).map(|(number, (job, end))| (JobId(job), key(number, end))).collect();
            all.iter().for_each(|(job, key)| keys.insert(&mut overlay, *job, key));

            for (job, key) in keys.expired(&overlay, UnixMs(35_000), usize::MAX) {
                keys.remove(&mut overlay, job, &key);
            }
            for (job, key) in all {
                let expected = (key.ends_at.0 >= 30_000).then(|| (job, key.clone()));
                prop_assert_eq!(keys.find(&overlay, key.hash), expected);
            }
            prop_assert_eq!(HashedKeys::load(&overlay).unwrap(), keys);
        }
    }
}
