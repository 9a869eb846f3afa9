//! The entries that a released program has written give the rows that it has stored, byte for byte. So a node of this version
//! stays equal to one of that version, and can go back to it.

use super::Archive;
use relais_core::ledger::{Ledger, dump};
use relais_core::rows::{MemoryRows, Rows};
use relais_journal::inspect::{DumpContent, DumpEntry, InspectError, Inspection};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The first bytes of the keys in the archive: each stands for a table. The others need a split pair, a wrong clock or the
/// rules of 0.5.0.
const TABLES_OF_0_6_0: &str = "ACDNSabcdefghijkmnpqrstuvxyz";
/// Of the new tables, only `X` is missing. It has a row only while a large run is being deleted.
const TABLES_OF_0_7_0: &str = "ACDHKNRSYabcdefghijkmnpqrstuvxyz";
/// `I` replaces `K`, `k` and `x`. Of the new tables, `M` and `P` are missing, because they need a merge.
const TABLES_OF_0_8_0: &str = "ACDFHINRSYabcdefghijmnpqrstuvyz";

fn all_of(rows: &dyn Rows) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let mut all = BTreeMap::new();
    rows.scan(&[0], &[u8::MAX], false, &mut |key, row| {
        all.insert(key.to_vec(), row.to_vec());
        true
    });
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_entries_of_0_6_0_give_the_rows_that_it_has_stored() {
    assert_replays("0.6.0", TABLES_OF_0_6_0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_entries_of_0_7_0_give_the_rows_that_it_has_stored() {
    assert_replays("0.7.0", TABLES_OF_0_7_0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_entries_of_0_8_0_give_the_rows_that_it_has_stored() {
    assert_replays("0.8.0", TABLES_OF_0_8_0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_entries_of_0_9_0_give_the_rows_that_it_has_stored() {
    // 0.9.0 added no tables.
    assert_replays("0.9.0", TABLES_OF_0_8_0).await;
}

async fn assert_replays(version: &str, expected_tables: &str) {
    let archive = Archive::of(version);
    let journal = Inspection::of(&archive.path("data/journal/current"), &archive.path("copy")).await.unwrap();
    let checkpoint = journal.verify().await.unwrap().checkpoint.expect("the checkpoint of the backup");

    let rows = Arc::new(MemoryRows::default());
    let mut ledger = Ledger::new(rows.clone());
    let apply = |entry: DumpEntry| {
        match entry.content {
            DumpContent::Batch { batch } if entry.index <= checkpoint.index => {
                drop(ledger.apply_batch(entry.index, *batch))
            }
            DumpContent::Unknown { .. } => panic!("entry {} can't be read", entry.index),
            _ => {}
        }
        Ok::<(), InspectError>(())
    };
    journal.export(apply, |_| Ok(())).await.unwrap();
    rows.keep(&ledger.drain_changes());

    let stored = all_of(journal.rows());
    let replayed = all_of(&*rows);
    for key in stored.keys().chain(replayed.keys()) {
        assert_eq!(replayed.get(key), stored.get(key), "the row {}", key.escape_ascii());
    }
    let tables: BTreeSet<char> = stored.keys().map(|key| char::from(key[0])).collect();
    assert_eq!(String::from_iter(tables), expected_tables);
}

/// Only a wrong clock writes this row, so no archive has it.
#[test]
fn the_row_of_a_clock_correction_keeps_its_bytes() {
    let numbers = |numbers: &[u64]| numbers.iter().flat_map(|number| number.to_le_bytes()).collect::<Vec<u8>>();
    let format: &[u8] = &[1];
    let some: &[u8] = &[1];
    let row = [
        format,
        some,
        &numbers(&[1, 2]),
        some,
        &numbers(&[3, 4, 5, 6, 7, 8]),
        some,
        &9_u128.to_le_bytes(),
        &numbers(&[10]),
        some,
        &numbers(&[11, 12, 13, 14]),
    ];

    let read = dump::dump(&MemoryRows::default(), b"o", &row.concat()).unwrap();
    let correction = json!({"by": [3, 4], "from": 5, "to": 6, "error": {"since": 7, "ms": 8},
        "rest": "00000000-0000-0000-0000-000000000009"});
    let expected = json!({"leap": {"since": 1, "ms": 2}, "correction": correction, "ahead_until": 10,
        "other_side": [{"generation": 11, "epoch": 12}, {"since": 13, "ms": 14}]});
    assert_eq!(json!(read)["row"], expected);
}
