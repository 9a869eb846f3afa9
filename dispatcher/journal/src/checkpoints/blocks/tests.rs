//! Compares blocks of rows with a model.

use super::*;
use crate::checkpoints::key_space::CHUNK_BYTES;
use std::collections::BTreeMap;

const SPACE: KeySpace = KeySpace { main: b'a', overflow: b'A' };
type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

impl KeySpace {
    fn read_row(self, kv: &KvStore, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.read_row_cached(&mut BlockCache::default(), kv, key)
    }
}

struct Fixture {
    _dir: tempfile::TempDir,
    kv: KvStore,
    meta: CheckpointMeta,
    model: Rows,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let kv = KvStore::open(&dir.path().join("book")).unwrap();
        Self { _dir: dir, kv, meta: CheckpointMeta::default(), model: Rows::new() }
    }

    fn change(&mut self, changes: &BTreeMap<Vec<u8>, Option<Vec<u8>>>) {
        let rows = changes.iter().map(|(key, row)| (key.as_slice(), row.as_deref()));
        let write_batches = SPACE.write_batches(&self.kv, rows, &mut self.meta).unwrap();
        assert_eq!(write_batches.iter().map(|batch| batch.rows).sum::<usize>(), changes.len());
        for (key, value) in write_batches.into_iter().flat_map(|batch| batch.changes) {
            self.kv.write(&key, value.as_deref()).unwrap();
        }
        for (key, row) in changes {
            match row {
                Some(row) => drop(self.model.insert(key.clone(), row.clone())),
                None => drop(self.model.remove(key)),
            }
        }
    }

    /// Returns all rows, and the number of keys that they take in the store.
    fn stored(&self) -> (Rows, usize) {
        let (mut rows, mut keys) = (Rows::new(), 0);
        self.kv
            .scan(b"", b"", false, &mut |full, stored| {
                keys += 1;
                if full[0] == SPACE.main {
                    assert!(stored.len() <= CHUNK_BYTES + 5, "a value of {} bytes", stored.len());
                    rows.extend(SPACE.decode_block(&self.kv, full, stored)?);
                }
                Ok(true)
            })
            .unwrap();
        (rows, keys)
    }

    fn check(&self) -> usize {
        let (rows, keys) = self.stored();
        assert!(rows == self.model, "other rows than were written");
        let mut meta = CheckpointMeta::default();
        self.model.iter().for_each(|(key, row)| meta.add(key, row));
        assert_eq!((meta.rows, meta.hash), (self.meta.rows, self.meta.hash));
        let mut block_cache = BlockCache::default();
        for (key, row) in &self.model {
            assert_eq!(SPACE.read_row(&self.kv, key).unwrap().as_ref(), Some(row));
            assert_eq!(SPACE.read_row_cached(&mut block_cache, &self.kv, key).unwrap().as_ref(), Some(row));
            let beside = [key.as_slice(), &[0]].concat();
            assert_eq!(SPACE.read_row(&self.kv, &beside).unwrap(), self.model.get(&beside).cloned());
            assert_eq!(
                SPACE.read_row_cached(&mut block_cache, &self.kv, &beside).unwrap(),
                self.model.get(&beside).cloned()
            );
        }
        keys
    }
}

/// Returns bytes that can be compressed for some lengths, and cannot for others.
fn bytes(number: u32, length: usize) -> Vec<u8> {
    let mut seed = u64::from(number) + 1;
    let byte = |_| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        if length % 2 == 0 { number as u8 } else { (seed >> 56) as u8 }
    };
    (0..length).map(byte).collect()
}

fn row(number: u32, length: usize) -> (Vec<u8>, Option<Vec<u8>>) {
    ([b"j".as_slice(), &number.to_be_bytes()].concat(), Some(bytes(number, length)))
}

#[test]
fn rows_in_order_fill_their_blocks_and_deleted_rows_free_them() {
    let mut fixture = Fixture::new();
    for batch in 0..20 {
        fixture.change(&(0..100).map(|n| row(batch * 100 + n, 190)).collect());
    }
    let keys = fixture.check();
    assert!(keys <= 2_000 / 19, "{keys} keys for 2,000 rows of 200 bytes");
    // Delete them in about the same order.
    for batch in 0..20 {
        fixture.change(&(0..100).map(|n| (row(batch * 100 + n, 0).0, None)).collect());
        fixture.check();
    }
    assert_eq!(fixture.stored().1, 0);
}

#[test]
fn many_new_rows_get_large_blocks_if_they_compress_well() {
    for (length, keys) in [(190, 125..135), (191, 490..1_000)] {
        let mut fixture = Fixture::new();
        fixture.change(&(0..10_000).map(|n| row(n, length)).collect());
        let stored = fixture.check();
        assert!(keys.contains(&stored), "{stored} keys for 10,000 rows of {length} bytes");
        fixture.change(&(0..10_000).step_by(7).map(|n| (row(n, 0).0, row(n, 33).1.filter(|_| n % 2 == 0))).collect());
        fixture.check();
    }
}

#[test]
fn rows_after_a_large_block_are_no_append_because_its_rows_move() {
    let mut fixture = Fixture::new();
    fixture.change(&(0..1_000).map(|n| row(2 * n, 190)).collect());
    let second = fixture.kv.first_after(&SPACE.key(&row(0, 0).0), &SPACE.end()).unwrap().unwrap();
    let third = fixture.kv.first_after(&second, &SPACE.end()).unwrap().unwrap();
    let (key, new) = row(u32::from_be_bytes(third[2..].try_into().unwrap()) - 1, 190);
    let changes = std::iter::once((key.as_slice(), new.as_deref()));
    let batches = SPACE.write_batches(&fixture.kv, changes, &mut fixture.meta).unwrap();
    assert!(matches!(&batches[..], [batch] if !batch.is_append && batch.changes.len() > 1), "{batches:?}");
}

#[test]
fn inserted_rows_leave_no_tiny_blocks() {
    let mut fixture = Fixture::new();
    for batch in [16u32, 8, 4, 2, 1] {
        fixture.change(&(0..512).filter(|n| n % batch == 0).map(|n| row(n, 190)).collect());
    }
    for n in 0..512 {
        fixture.change(&[row(n, 60)].into());
    }
    let keys = fixture.check();
    assert!(keys <= 512 / 5, "{keys} keys for 512 rows");
}

/// Readers can come between any two changes of an append.
#[test]
fn readers_see_appended_rows_whole_or_not_at_all() {
    let mut fixture = Fixture::new();
    for (batch, length) in (0u32..).zip([190, 4_001, 5_001, 70_001, 100, 9_000]) {
        let changes: BTreeMap<_, _> = (0..6).map(|n| row(batch * 6 + n, length)).collect();
        let rows = changes.iter().map(|(key, row)| (key.as_slice(), row.as_deref()));
        let write_batches = SPACE.write_batches(&fixture.kv, rows, &mut fixture.meta).unwrap();
        assert!(write_batches.iter().all(|batch| batch.is_append), "rows of {length} bytes behind all others");
        for (key, value) in write_batches.into_iter().flat_map(|batch| batch.changes) {
            fixture.kv.write(&key, value.as_deref()).unwrap();
            for (key, row) in &fixture.model {
                assert_eq!(SPACE.read_row(&fixture.kv, key).unwrap().as_ref(), Some(row), "a row that was there");
            }
            for (key, row) in &changes {
                let seen = SPACE.read_row(&fixture.kv, key).unwrap();
                assert!(seen.is_none() || seen == *row, "a part of a new row of {length} bytes");
            }
            fixture.stored();
        }
        fixture.model.extend(changes.into_iter().filter_map(|(key, row)| Some((key, row?))));
        fixture.check();
    }
}

#[test]
fn random_changes_match_the_model() {
    let mut seed = 7u64;
    let mut rng = move |below: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) % below
    };
    let mut fixture = Fixture::new();
    for _ in 0..120 {
        let count = rng(60);
        let change = (0..count).map(|_| {
            let length = [0, 1, 100, 101, 1_501, 3_985, 3_999, 4_000, 4_001, 9_000][rng(10) as usize];
            let (key, row) = row(rng(150) as u32, length);
            (key, row.filter(|_| rng(4) > 0))
        });
        let change = change.collect();
        fixture.change(&change);
        fixture.check();
    }
    let all = fixture.model.keys().map(|key| (key.clone(), None)).collect();
    fixture.change(&all);
    fixture.check();
    assert_eq!(fixture.stored().1, 0);
}

#[test]
fn rows_without_blocks_are_readable_and_packed_when_changed() {
    let mut fixture = Fixture::new();
    for n in 0..100 {
        let (key, row) = row(n, if n % 10 == 0 { 9_000 } else { 50 });
        for (key, value) in SPACE.write(&key, row.as_ref().unwrap()) {
            fixture.kv.write(&key, value.as_deref()).unwrap();
        }
        fixture.meta.add(&key, row.as_ref().unwrap());
        fixture.model.insert(key, row.unwrap());
    }
    let before = fixture.check();
    for from in (0..100).step_by(25) {
        fixture.change(&(from..from + 25).map(|n| row(n, 51)).collect());
        fixture.check();
    }
    let keys = fixture.check();
    assert!(keys * 8 < before, "{keys} keys, before {before}");
}

#[test]
fn a_truncated_block_is_refused() {
    let mut fixture = Fixture::new();
    fixture.change(&(0..10).map(|n| row(n, 21)).collect());
    let key = SPACE.key(&row(0, 0).0);
    let compressed = fixture.kv.read(&key).unwrap().unwrap();
    let plain = decompress(compressed.clone()).unwrap();
    assert!(compressed[0] == COMPRESSED && plain[0] == PACKED);
    // In an uncompressed block, a cut between two rows is only visible by the number of rows.
    for (stored, cuts_between) in [(compressed, 0), (plain, 9)] {
        let rows = (1..stored.len()).filter_map(|cut| SPACE.decode_block(&fixture.kv, &key, &stored[..cut]).ok());
        assert_eq!(rows.filter(|rows| rows.len() < 10).count(), cuts_between);
    }
}
