//! The files of the log: entries can be read again, and the effects of power cuts are repaired.

use super::*;
use crate::disk::syncer::{Counters, SyncMode};
use crate::log::memory_index::MemoryIndex;
use crate::type_config::Entry;
use crate::types::log_id;
use openraft::EntryPayload;

struct Log {
    dir: tempfile::TempDir,
    memory: MemoryIndex,
    wal: Wal,
}

fn syncer(dir: &Path) -> Arc<Syncer> {
    let on_fatal = Arc::new(|reason| panic!("fatal: {reason}"));
    Arc::new(Syncer::new(SyncMode::default(), None, dir.to_path_buf(), on_fatal, Arc::new(Counters::default())))
}

fn entry(term: u64, index: u64, length: usize) -> Entry {
    let log_id = log_id(term, 1, index);
    let payload = crate::type_config::Payload::new(vec![index as u8; length].into());
    Entry { log_id, payload: EntryPayload::Normal(payload) }
}

fn open(dir: &Path, covered: u64) -> Result<(Wal, RecoveredLog), StoreError> {
    Wal::open(dir, syncer(dir), covered)
}

impl Log {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let wal = open(dir.path(), 0).unwrap().0;
        Self { memory: MemoryIndex::default(), wal, dir }
    }

    fn append(&mut self, term: u64, indexes: std::ops::Range<u64>, length: usize) {
        let entries = indexes.map(|index| entry(term, index, length)).collect();
        self.wal.append(&Append::new(entries, &mut self.memory)).unwrap();
    }

    fn truncate(&mut self, since: u64) {
        self.memory.truncate(since);
        self.wal.truncate(&self.memory.last_entry()).unwrap();
    }

    /// Opens the log again and compares it with the index in memory.
    fn reopen(&mut self, covered: u64) {
        let (wal, found) = open(self.dir.path(), covered).unwrap();
        let kept = found.entries.iter().filter(|entry| entry.id.index >= self.memory.first_index()).copied();
        assert_eq!(kept.collect::<VecDeque<_>>(), self.memory.entries);
        for entry in &found.entries {
            let frame = wal.frames().read(entry.id.index, entry.bytes).unwrap().unwrap();
            assert_eq!(frame::decode(&frame, None).unwrap().hash, entry.hash);
        }
        self.wal = wal;
    }

    fn files(&self) -> Vec<u64> {
        numbers(self.dir.path()).unwrap()
    }
}

#[test]
fn entries_span_files_and_old_files_are_removed() {
    let mut log = Log::new();
    for n in 0..20 {
        log.append(1, n * 3..n * 3 + 3, 200_000);
    }
    assert_eq!(log.files(), [1, 2, 3]);
    log.reopen(0);
    log.append(1, 60..61, 10);
    log.reopen(0);
    log.memory.purge(log_id(1, 1, 40));
    log.wal.remove_before(41).unwrap();
    assert_eq!(log.files().first(), Some(&2));
    log.reopen(41);
    assert!(open(log.dir.path(), 5).is_err_and(|why| why.to_string().contains("entries from 0 to")));
}

#[test]
fn truncated_entries_do_not_return() {
    let mut log = Log::new();
    log.append(1, 0..10, 100);
    log.append(1, 10..20, 100);
    for (term, since) in [(2, 15), (3, 4), (4, 0)] {
        log.truncate(since);
        log.reopen(0);
        log.append(term, since..since + 2, 100);
        log.append(term, since + 2..since + 9, 100);
        log.reopen(0);
    }
    assert_eq!(log.memory.next_index(), 9);
}

#[test]
fn the_log_continues_after_a_snapshot() {
    let mut log = Log::new();
    log.append(1, 0..10, 100);
    log.memory.purge(log_id(3, 1, 99));
    log.append(3, 100..105, 100);
    log.reopen(100);
    assert_eq!(log.files().len(), 1);
}

/// Each sector of the newest record, and of the zeros around it, may be on disk or not.
#[test]
fn a_torn_record_is_ignored() {
    let mut log = Log::new();
    log.append(1, 0..3, 700);
    let before = fs::read(path(log.dir.path(), 1)).unwrap();
    let known = log.memory.entries.clone();
    log.append(1, 3..5, 700);
    let after = fs::read(path(log.dir.path(), 1)).unwrap();
    let sectors: Vec<_> =
        (0..after.len()).step_by(512).filter(|at| before[*at..at + 512] != after[*at..at + 512]).collect();
    assert!(sectors.len() > 2);
    for lost in 1..(1u32 << sectors.len()) {
        let mut left = after.clone();
        for (_, at) in sectors.iter().enumerate().filter(|(n, _)| lost & (1 << n) != 0) {
            left[*at..at + 512].copy_from_slice(&before[*at..at + 512]);
        }
        fs::write(path(log.dir.path(), 1), left).unwrap();
        let (mut wal, found) = open(log.dir.path(), 0).unwrap();
        assert_eq!(found.entries, known, "{lost:b}");
        let mut memory = MemoryIndex::new(found.base, found.entries, None);
        wal.append(&Append::new(vec![entry(2, 3, 5)], &mut memory)).unwrap();
        assert_eq!(open(log.dir.path(), 0).unwrap().1.entries, memory.entries, "{lost:b}");
    }
}

#[test]
fn an_incomplete_new_file_is_ignored() {
    let mut log = Log::new();
    log.append(1, 0..3, 100);
    for content in [&[][..], &[0; 4_096], &[7; 100]] {
        fs::write(path(log.dir.path(), 2), content).unwrap();
        log.reopen(0);
    }
    log.append(1, 3..90, 100_000);
    log.append(1, 90..91, 100);
    assert_eq!(log.files(), [1, 2]);
    log.reopen(0);
}
