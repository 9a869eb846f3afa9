//! F36: a data directory that another version wrote.

use super::{Fault, Run, Scenario, Variant};
use crate::cluster::{Node, Options};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The time limit for a node to refuse its start.
const EXIT_LIMIT: Duration = Duration::from_secs(20);
const LATER_SUBMITS: usize = 60;

/// Data of an older and of a newer version.
pub(crate) const F36: Fault = Fault {
    id: "F36",
    title: "an old journal opened by a newer version, and the other way round",
    variants: &[
        Variant::new("newer journal", |run| refused(run, newer_journal)),
        Variant::new("newer node.json", |run| refused(run, newer_node_file)),
        Variant::new("older journal", older),
    ],
};

/// Returns all files below a folder, with their content.
fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(folder).expect("a folder").flatten() {
        let path = entry.path();
        if path.is_dir() {
            found.extend(contents(&path));
        } else {
            found.insert(path.clone(), std::fs::read(&path).expect("a file"));
        }
    }
    found
}

fn current(node: &Node) -> PathBuf {
    node.journal().join("current")
}

/// Marks the journal as one of a newer version, and returns that format.
fn newer_journal(node: &Node) -> u32 {
    relais_journal::write_format(&current(node), relais_journal::FORMAT + 1).expect("a format file");
    relais_journal::FORMAT + 1
}

fn newer_node_file(node: &Node) -> u32 {
    let file = node.data_dir.join("node.json");
    let text = std::fs::read_to_string(&file).expect("node.json");
    let mut content: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    content["format"] = 99.into();
    std::fs::write(&file, content.to_string()).expect("node.json");
    99
}

/// A node must refuse files of a newer version, say so and change nothing. With the original files it must start.
fn refused(run: &mut Run, make_newer: fn(&Node) -> u32) {
    let mut scenario = Scenario::start(run, 3, Options { slots: 16, ..Options::default() });
    let (dispatcher, _) = scenario.cluster.dispatcher();
    let old = scenario.cluster.others(dispatcher)[run.number % 2];
    let fault = scenario.inject(old, |node| node.kill());
    let folder = scenario.cluster.nodes[old].data_dir.clone();
    let good = contents(&folder);
    let format = make_newer(&scenario.cluster.nodes[old]);
    let before = contents(&folder);
    assert!(good != before, "nothing was made newer");
    scenario.cluster.nodes[old].start();
    let ended = scenario.cluster.nodes[old].reap(EXIT_LIMIT);
    assert_eq!(ended.code(), Some(1), "its end: {ended}");
    let after = contents(&folder);
    let changed: Vec<_> =
        before.iter().filter(|(path, bytes)| after.get(*path) != Some(bytes)).map(|(p, _)| p).collect();
    assert!(changed.is_empty() && before.len() == after.len(), "it changed {changed:?}");
    let log = scenario.cluster.nodes[old].log();
    let said = log.lines().rev().find(|line| line.starts_with("relais: ")).unwrap_or_default().to_owned();
    assert!(said.contains(&format!("uses format {format}")) && said.contains("newer version"), "it says: {said}");
    run.note(said);
    scenario.await_acknowledged(LATER_SUBMITS);
    for (path, bytes) in &good {
        if before.get(path) != Some(bytes) {
            std::fs::write(path, bytes).expect("the old content");
        }
    }
    scenario.cluster.nodes[old].start();
    scenario.cluster.await_whole();
    scenario.declare_outage(&fault);
    scenario.heal();
    let _ = scenario.close(run);
}

/// A journal without a format file, as an old version wrote it, opens and gets one.
fn older(run: &mut Run) {
    let mut scenario = Scenario::start(run, 3, Options { slots: 16, ..Options::default() });
    let (dispatcher, _) = scenario.cluster.dispatcher();
    let old = scenario.cluster.others(dispatcher)[run.number % 2];
    let fault = scenario.inject(old, |node| node.kill());
    let file = current(&scenario.cluster.nodes[old]).join("format");
    std::fs::remove_file(&file).expect("a format file");
    scenario.cluster.nodes[old].start();
    scenario.cluster.await_whole();
    assert!(file.is_file(), "it has a format file again");
    assert!(!scenario.cluster.nodes[old].log().contains("the journal is damaged"), "it is no damage");
    scenario.declare_outage(&fault);
    scenario.heal();
    let _ = scenario.close(run);
}
