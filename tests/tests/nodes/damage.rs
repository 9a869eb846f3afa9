//! A damaged store is detected at start, put aside, and copied anew from the other nodes.

mod rebuilds;

use relais_tests::cluster::{Cluster, Options};
use relais_tests::load_generator::{LoadGenerator, LoadReport, Outage, Plan};
use relais_tests::tier;
use serde_json::{Value, json};
use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A text in every job's payload, by which its record is found in the store.
const MARKER: &str = "a-marker-in-the-payload";

/// Returns the positions of the marker in a file.
fn places(file: &Path) -> Vec<u64> {
    let bytes = std::fs::read(file).unwrap_or_default();
    let found = bytes.windows(MARKER.len()).enumerate().filter(|(_, window)| *window == MARKER.as_bytes());
    found.map(|(place, _)| place as u64).collect()
}

/// Returns the log file of a journal.
fn database(journal: &Path) -> PathBuf {
    journal.join("current/wal/0000000000000001")
}

/// Flips one bit in each record of a file. Some records may be unused copies, whose damage alone would be harmless.
fn flip(file: &Path) {
    let open = OpenOptions::new().read(true).write(true).open(file).expect("the database");
    for place in places(file) {
        let mut byte = [0];
        open.read_exact_at(&mut byte, place + 3).expect("a byte");
        byte[0] ^= 0x10;
        open.write_all_at(&byte, place + 3).expect("a changed byte");
    }
}

/// Truncates a file in the middle of its last record.
fn cut(file: &Path) {
    let last = *places(file).last().expect("a record");
    OpenOptions::new().write(true).open(file).and_then(|open| open.set_len(last + 5)).expect("a shorter file");
}

fn journal_number(cluster: &Cluster, node: usize) -> u64 {
    let text = std::fs::read_to_string(cluster.nodes[node].data_dir.join("node.json")).expect("node.json");
    let json: Value = serde_json::from_str(&text).expect("JSON");
    json["journal"].as_u64().expect("the number of its journal")
}

fn put_aside(cluster: &Cluster, node: usize) -> usize {
    let entries = std::fs::read_dir(cluster.nodes[node].journal()).expect("its journal folder").flatten();
    entries.filter(|entry| entry.file_name().to_string_lossy().contains(".damaged-")).count()
}

/// Returns the applied index of a node once it has caught up with the dispatcher.
fn has_caught_up(cluster: &Cluster, node: usize) -> Option<u64> {
    let (dispatcher, _) = cluster.dispatcher();
    let index = |number: usize| cluster.nodes[number].figure("relais_applied_index");
    let (there, here) = (index(dispatcher)?, index(node)?);
    (here >= there).then_some(here)
}

fn survives(what: &str, damage: fn(&Path)) {
    let mut cluster = Cluster::start(3, Options::default());
    let spec = json!({"kind": "noop", "payload": {}, "metadata": {"text": MARKER}});
    let load =
        LoadGenerator::start(&cluster, &[Plan { clients: 4, per_second: 100.0, prefix: "before", spec: spec.clone() }]);
    cluster.until("acknowledged jobs", |_| (load.acknowledged() >= tier::size(20, 300)).then_some(()));
    let mut sent = load.finish();
    let (dispatcher, _) = cluster.dispatcher();
    cluster.await_all_ended(dispatcher, Duration::from_secs(60));
    let hit = cluster.others(dispatcher)[0];
    cluster.until("the jobs in its journal", |cluster| has_caught_up(cluster, hit));
    let from = cluster.now();
    cluster.nodes[hit].kill();
    let file = database(&cluster.nodes[hit].journal());
    let records = places(&file).len();
    assert!(records > 0, "{} holds no record with the marker", file.display());
    damage(&file);
    let number = journal_number(&cluster, hit);
    let load = LoadGenerator::start(
        &cluster,
        &[Plan { clients: 2, per_second: tier::size(10.0, 50.0), prefix: "during", spec }],
    );
    load.avoid(hit);
    cluster.nodes[hit].start();
    cluster.until("the journal to be moved aside", |cluster| (put_aside(cluster, hit) == 1).then_some(()));
    let said = cluster.until("the log to say so", |cluster| {
        cluster.nodes[hit].log().lines().find(|line| line.contains("the journal is damaged")).map(str::to_owned)
    });
    println!("{what}: {said}");
    cluster.until("a new raft id that votes", |cluster| {
        (journal_number(cluster, hit) == number + 1 && cluster.known_voters(hit) == 3).then_some(())
    });
    cluster.await_whole();
    // A job may have been assigned to the node before its death was detected.
    let away = Outage { node: cluster.nodes[hit].name.clone(), from, until: cluster.now() };
    sent.extend(load.finish());
    cluster.await_all_ended(dispatcher, Duration::from_secs(60));
    let index = cluster.until("the node to catch up", |cluster| has_caught_up(cluster, hit));
    let verdict = LoadReport::of(&sent, &cluster.nodes[hit].jobs(), &[away]);
    println!("{what}: {records} records were in the file; caught up at {index}; as the mended node has it: {verdict}");
    verdict.assert_flawless();
}

#[test]
fn a_flipped_bit_is_detected_and_repaired() {
    survives("flipped bit", flip);
}

#[test]
fn a_truncated_log_is_detected_and_repaired() {
    survives("cut tail", cut);
}

/// Overwrites the start of each file in a folder.
fn wipe(folder: &Path) {
    for entry in std::fs::read_dir(folder).expect("a folder").flatten() {
        let path = entry.path();
        if path.is_dir() {
            wipe(&path);
            continue;
        }
        let open = OpenOptions::new().write(true).open(&path).expect("a file");
        let len = open.metadata().expect("its length").len().min(4_096);
        open.write_all_at(&vec![0; len as usize], 0).expect("a wiped file");
    }
}

/// Damages the journal of the only node and starts it, waits for its instructions, and stops it. Returns the folder of
/// the journal and that of an intact copy.
fn lose_the_only_journal(cluster: &mut Cluster, copy: &str) -> (PathBuf, PathBuf) {
    let copy = cluster.folder().join(copy);
    let node = &mut cluster.nodes[0];
    node.kill();
    let current = node.journal().join("current");
    let copied = std::process::Command::new("cp").arg("-a").args([&current, &copy]).status();
    assert!(copied.expect("cp runs").success());
    wipe(&current);
    node.start();
    let command = format!("relais cluster recover --data-dir {}", node.data_dir.display());
    cluster.until("the node to say what to do", |cluster| {
        let said = cluster.nodes[0].ask("GET", "/readyz?verbose", "")?.text();
        (said.contains("current.damaged-1") && said.contains(&command)).then_some(())
    });
    cluster.until("its log to say so", |cluster| cluster.nodes[0].log().contains(&command).then_some(()));
    let node = &mut cluster.nodes[0];
    let refused = node.relais(&["cluster", "recover", "--data-dir", &node.data_dir.display().to_string(), "--yes"]);
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && said.contains("is in use by process"), "{said}");
    node.kill();
    (node.journal().join("current.damaged-1"), copy)
}

#[test]
fn a_single_node_starts_from_restored_files_or_empty() {
    let mut cluster = Cluster::start(1, Options::default());
    let id = cluster.nodes[0].submit(&json!({"kind": "noop", "payload": {}}));
    cluster.await_state(&id, "succeeded");
    let data_dir = cluster.nodes[0].data_dir.display().to_string();
    let recover = |cluster: &Cluster, more: &[&str]| {
        let args = [&["cluster", "recover", "--data-dir", &data_dir][..], more].concat();
        let output = cluster.nodes[0].relais(&args);
        let said = [output.stdout, output.stderr].concat();
        (output.status.code(), String::from_utf8_lossy(&said).into_owned())
    };
    let (aside, copy) = lose_the_only_journal(&mut cluster, "copy");
    let (code, said) = recover(&cluster, &[]);
    assert!(code == Some(2) && said.contains("current.damaged-1") && said.contains("again with --yes"), "{said}");
    std::fs::remove_dir_all(&aside).and_then(|()| std::fs::rename(copy, &aside)).expect("its files as they were");
    let (code, said) = recover(&cluster, &["--yes"]);
    assert!(code == Some(0) && said.contains("yes: ") && said.contains("the journal was restored"), "{said}");
    cluster.nodes[0].start();
    cluster.await_whole();
    cluster.await_state(&id, "succeeded");
    cluster.nodes[0].kill();
    let (code, said) = recover(&cluster, &["--yes"]);
    assert!(code == Some(1) && said.contains("refused"), "a whole journal is left alone: {said}");

    cluster.nodes[0].start();
    cluster.await_whole();
    lose_the_only_journal(&mut cluster, "another-copy");
    let (code, said) = recover(&cluster, &["--yes"]);
    assert!(code == Some(0) && said.contains("no: ") && said.contains("will create a new cluster"), "{said}");
    cluster.nodes[0].start();
    cluster.await_whole();
    let gone = cluster.nodes[0].ask("GET", &format!("/v1/jobs/{id}"), "").expect("an answer");
    assert_eq!(gone.status, 404, "{}", gone.text());
    let next = cluster.nodes[0].submit(&json!({"kind": "noop", "payload": {}}));
    cluster.await_state(&next, "succeeded");
    assert_eq!(put_aside(&cluster, 0), 1, "what was put aside stays");
}
