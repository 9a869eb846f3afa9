//! Journals of other versions. Those of older versions can be opened with all of their data. Those of newer versions
//! are refused and not changed.

use super::fixture::LIMIT;
use crate::SharedLedger;
use crate::memory::InMemoryNetwork;
use crate::*;
use relais_protocol::codec;
use relais_protocol::feature::RULES;
use relais_protocol::ids::{ClusterId, Epoch, Generation, Incarnation, JobId, NodeId};
use relais_protocol::jobs::spec::{JobOptions, JobSpec, QueueName};
use relais_protocol::record::{Batch, Outcome, Record, Submit};
use relais_protocol::time::UnixMs;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

const GOLDEN_1: &str = include_str!("golden-1.txt");
const GOLDEN_2: &str = include_str!("golden-2.txt");

/// Creates the folder that a golden file describes. The first lines of the file explain its syntax.
fn unpack(text: &str, dir: &Path) {
    let mut current: Option<(PathBuf, Vec<u8>)> = None;
    let write = |file: Option<(PathBuf, Vec<u8>)>| {
        if let Some((path, bytes)) = file {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, bytes).unwrap();
        }
    };
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let words: Vec<&str> = line.split(' ').collect();
        match words[..] {
            ["folder", path] => fs::create_dir_all(dir.join(path)).unwrap(),
            ["file", path, length] => {
                write(current.replace((dir.join(path), vec![0; length.parse().unwrap()])));
            }
            [offset, hex] => {
                let at: usize = offset.parse().unwrap();
                let bytes = (0..hex.len()).step_by(2).map(|n| u8::from_str_radix(&hex[n..n + 2], 16).unwrap());
                let file = &mut current.as_mut().unwrap().1;
                bytes.enumerate().for_each(|(n, byte)| file[at + n] = byte);
            }
            _ => panic!("no line of a golden folder: {line}"),
        }
    }
    write(current);
}

/// Describes a folder in the syntax that [`unpack`] reads.
fn pack(dir: &Path) -> String {
    use std::fmt::Write as _;
    let mut text = String::from(
        "# A journal folder as the version before the format file left it when it was killed: one node, three jobs\n\
         # (keys golden-1 to golden-3). `file PATH LENGTH`, then runs of bytes that are not zero: `OFFSET HEX`.\n",
    );
    for (path, bytes) in contents(dir) {
        writeln!(text, "file {} {}", path.strip_prefix(dir).unwrap().display(), bytes.len()).unwrap();
        let mut at = 0;
        while at < bytes.len() {
            let line = &bytes[at..bytes.len().min(at + 64)];
            let used = line.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
            if used > 0 {
                let hex: String = line[..used].iter().map(|byte| format!("{byte:02x}")).collect();
                writeln!(text, "{at} {hex}").unwrap();
            }
            at += line.len();
        }
    }
    text + "folder ledger/blobs\nfolder log/blobs\n"
}

/// Creates a folder like the one in the golden file.
async fn make(dir: &Path) {
    let Opened::Clean(store) = open(options(dir)).await.unwrap() else { panic!("taken for damaged") };
    let network = InMemoryNetwork::new();
    let id = RaftId::new(NodeId(1), 1);
    let state_machine = Arc::new(SharedLedger::new(Box::new(|_, _| {})));
    let journal = RaftJournal::start(store, state_machine, network.link(id)).await.unwrap();
    journal.bootstrap().await.unwrap();
    let mut status = journal.status();
    tokio::time::timeout(LIMIT, status.wait_for(|status| status.role == Role::Leader)).await.unwrap().unwrap();
    let spec = JobSpec {
        kind: "noop".into(),
        queue: QueueName::default(),
        priority: 50,
        name: String::new(),
        payload: "{}".into(),
        options: None,
        fields: Default::default(),
    };
    let submit = |number: u128| {
        let options = JobOptions { idempotency_key: Some(format!("golden-{number}")), ..JobOptions::default() };
        let spec = spec.clone().with_options(options);
        Record::Submit(Box::new(Submit { id: JobId(number), spec, body_hash: 7, submitted_by: String::new() }))
    };
    let found = Record::Bootstrap { cluster: ClusterId(9), name: "n1".into() };
    let promote = Record::Promote { node: NodeId(1), incarnation: Incarnation(1) };
    for (epoch, records) in [(0, vec![found, promote]), (1, (1..=3).map(submit).collect())] {
        let (generation, epoch, stamp) = (Generation(0), Epoch(epoch), UnixMs(1_790_000_000_000));
        let batch = Batch { rules: RULES, generation, epoch, stamp, records };
        let outcomes = journal.propose(codec::encode(codec::FORMAT, &batch).into()).await.unwrap().1;
        assert!(!outcomes.each.iter().any(|outcome| matches!(outcome, Outcome::Refused(_))), "{outcomes:?}");
    }
    journal.shutdown().await;
    // The old version did not have these files.
    for later in ["format", "ballast"] {
        fs::remove_file(dir.join(later)).unwrap();
    }
}

/// With `RELAIS_GOLDEN=FILE`, also writes a new golden file. This is only for records whose format had to change before
/// their release.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn golden_files_can_be_written_and_read() {
    let dir = tempfile::tempdir().unwrap();
    let made = dir.path().join("made");
    make(&made).await;
    let text = pack(&made);
    let again = dir.path().join("again");
    unpack(&text, &again);
    assert!(pack(&again) == text, "what is unpacked is not what was packed");
    if let Ok(path) = std::env::var("RELAIS_GOLDEN") {
        fs::write(path, text).unwrap();
    }
}

fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap().flatten() {
        let path = entry.path();
        if path.is_dir() {
            found.extend(contents(&path));
        } else {
            found.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    found
}

fn options(dir: &Path) -> StoreOptions {
    StoreOptions::new(dir, RaftId::new(NodeId(1), 1), Arc::new(|reason| panic!("fatal: {reason}")))
}

/// Opens a journal of an older version and reads its jobs.
async fn assert_opens_with_all_jobs(dir: &Path) {
    let Opened::Clean(store) = open(options(dir)).await.unwrap() else { panic!("taken for damaged") };
    let last = Index(store.last_index().unwrap());
    let state_machine = Arc::new(SharedLedger::new(Box::new(|_, _| {})));
    let network = InMemoryNetwork::new();
    let journal =
        RaftJournal::start(store, state_machine.clone(), network.link(RaftId::new(NodeId(1), 1))).await.unwrap();
    journal.campaign().await.unwrap();
    tokio::time::timeout(LIMIT, journal.wait_applied(last)).await.unwrap().unwrap();
    let jobs = state_machine.read().jobs_between(JobId(0), JobId(u128::MAX), 10);
    let mut keys: Vec<_> = jobs.iter().filter_map(|job| job.spec.options().idempotency_key.clone()).collect();
    keys.sort();
    assert_eq!(keys, ["golden-1", "golden-2", "golden-3"]);
    journal.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn older_journals_are_upgraded_without_loss() {
    for (golden, format) in [(GOLDEN_1, None), (GOLDEN_2, Some(2))] {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("journal");
        unpack(golden, &dir);
        if let Some(format) = format {
            write_format(&dir, format).unwrap();
        }
        assert_opens_with_all_jobs(&dir).await;
        assert!(dir.join("format").exists() && check_format(&dir).is_ok());
        assert!(!dir.join("log").exists() && !dir.join("ledger").exists(), "what it had before is left behind");
        // Without its format file, the folder must not be mistaken for an older one.
        fs::remove_file(dir.join("format")).unwrap();
        assert_opens_with_all_jobs(&dir).await;
    }
}

/// If the process ends during an upgrade, the next one overwrites the incomplete files.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_upgrade_is_repeated() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("journal");
    unpack(GOLDEN_2, &dir);
    write_format(&dir, 2).unwrap();
    for leftover in ["wal/0000000000000001", "checkpoints/1/db", "checkpoint", "log.old/db"] {
        fs::create_dir_all(dir.join(leftover).parent().unwrap()).unwrap();
        fs::write(dir.join(leftover), b"half").unwrap();
    }
    assert_opens_with_all_jobs(&dir).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_newer_journal_is_refused_and_not_changed() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("journal");
    unpack(GOLDEN_1, &dir);
    write_format(&dir, FORMAT + 1).unwrap();
    let before = contents(&dir);
    let refused = open(options(&dir)).await.err().map(|error| error.to_string()).unwrap_or_default();
    assert!(refused.contains(&format!("format {}", FORMAT + 1)) && refused.contains("newer version"), "{refused}");
    assert!(contents(&dir) == before, "it was changed");
}
