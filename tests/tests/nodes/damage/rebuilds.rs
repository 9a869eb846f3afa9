//! When all nodes lose their databases at once, no node has a copy to offer. Each must recover by itself.

use super::{journal_number, put_aside};
use crate::nodes::backup::{back_up, restored};
use relais_tests::cluster::program::{has_planted_bugs, released};
use relais_tests::cluster::{Cluster, Node, Options};
use serde_json::json;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const STOP_LIMIT: Duration = Duration::from_secs(60);

fn make_sled_lose_everything(node: &mut Node) {
    assert!(has_planted_bugs(), "this needs a program with the feature `planted`: unset RELAIS_BIN");
    node.env.push(("RELAIS_PLANTED".to_owned(), "sled-loses-everything".to_owned()));
}

fn waiting_job(cluster: &Cluster) -> String {
    cluster.nodes[0].submit(&json!({"kind": "noop", "payload": {}, "delay": "240h"}))
}

/// A backup makes its node write a checkpoint.
fn write_checkpoints(cluster: &Cluster) {
    for node in 0..cluster.nodes.len() {
        back_up(cluster, node, "");
    }
}

fn assert_has_jobs(cluster: &Cluster, ids: &[String]) {
    cluster.await_whole();
    for node in &cluster.nodes {
        let has_all = |_: &Cluster| {
            let stored = node.own_jobs();
            ids.iter().all(|id| stored.iter().any(|job| job.id == *id)).then_some(())
        };
        cluster.until("every job on every node", has_all);
    }
}

fn survives_a_bug_in_sled(nodes: usize) {
    let mut cluster = Cluster::start(nodes, Options::default());
    cluster.nodes.iter_mut().for_each(make_sled_lose_everything);
    let mut ids = Vec::new();
    for is_clean in [true, false, true] {
        // Two checkpoints use both databases, and the last job is only in the log.
        for _ in 0..2 {
            ids.push(waiting_job(&cluster));
            write_checkpoints(&cluster);
        }
        ids.push(waiting_job(&cluster));

        for node in &mut cluster.nodes {
            if is_clean {
                node.stop(STOP_LIMIT);
            } else {
                node.kill();
            }
        }
        cluster.nodes.iter_mut().for_each(Node::start);
        assert_has_jobs(&cluster, &ids);
    }

    for (number, node) in cluster.nodes.iter().enumerate() {
        assert_eq!(node.log().matches("rebuilt the databases").count(), 3);
        assert_eq!(put_aside(&cluster, number), 0);
    }
}

#[test]
fn a_single_node_survives_a_bug_in_sled() {
    survives_a_bug_in_sled(1);
}

#[test]
fn three_nodes_survive_a_bug_in_sled() {
    survives_a_bug_in_sled(3);
}

/// The log of a restored cluster doesn't contain the jobs of the backup, so only the snapshot can supply them.
#[test]
fn a_restored_node_survives_a_bug_in_sled() {
    let mut cluster = Cluster::start(1, Options::default());
    let ids = [waiting_job(&cluster)];
    let backup = back_up(&cluster, 0, "");
    cluster.nodes[0].kill();
    cluster.nodes[0] = restored(&cluster, &backup, "n1");
    cluster.until("a fallback snapshot", |cluster| {
        cluster.nodes[0].figure("relais_journal_fallback_snapshots_total").filter(|written| *written > 0)
    });

    let node = &mut cluster.nodes[0];
    node.kill();
    fs::remove_dir_all(node.journal().join("current/checkpoints")).expect("the databases");
    let verified = node.relais(&["journal", "verify", "--data-dir", &node.data_dir.display().to_string()]);
    assert!(verified.status.success() && String::from_utf8_lossy(&verified.stdout).contains("recoverable"));
    make_sled_lose_everything(node);
    node.start();
    assert_has_jobs(&cluster, &ids);
}

fn replace_directory(source: &Path, target: &Path) {
    if target.exists() {
        fs::remove_dir_all(target).expect("the directory can be deleted");
    }
    assert!(Command::new("cp").arg("-a").args([source, target]).status().expect("cp runs").success());
}

/// Makes every node move its journal aside, and then undoes the damage. Leaves the nodes stopped.
fn move_intact_journals_aside(cluster: &mut Cluster) {
    // The other nodes have only their logs.
    back_up(cluster, 0, "");
    cluster.nodes.iter_mut().for_each(Node::kill);
    for number in 0..cluster.nodes.len() {
        let journal = cluster.nodes[number].journal();
        fs::rename(journal.join("current/log.mark"), journal.join("current/hidden")).expect("the high-water mark");
        cluster.nodes[number].start();
    }
    for number in 0..cluster.nodes.len() {
        cluster.until("an empty journal", |cluster| {
            let has_moved = put_aside(cluster, number) == 1;
            (has_moved && cluster.nodes[number].journal().join("current").exists()).then_some(())
        });
    }
    for node in &mut cluster.nodes {
        node.kill();
        let aside = node.journal().join("current.damaged-1");
        fs::rename(aside.join("hidden"), aside.join("log.mark")).expect("the high-water mark");
    }
}

#[test]
fn intact_journals_that_were_moved_aside_are_put_back() {
    let mut cluster = Cluster::start(3, Options::default());
    let ids = [waiting_job(&cluster)];
    move_intact_journals_aside(&mut cluster);
    let node = &cluster.nodes[0];
    let verified = node.relais(&["journal", "verify", "--data-dir", &node.data_dir.display().to_string()]);
    assert!(String::from_utf8_lossy(&verified.stdout).contains("current.damaged-1"), "{verified:?}");

    cluster.nodes.iter_mut().for_each(Node::start);
    assert_has_jobs(&cluster, &ids);
    for number in 0..3 {
        assert_eq!((put_aside(&cluster, number), journal_number(&cluster, number)), (0, 1));
    }
}

#[test]
fn a_single_node_accepts_a_journal_that_was_put_back_by_hand() {
    let mut cluster = Cluster::start(1, Options::default());
    let ids = [waiting_job(&cluster)];
    move_intact_journals_aside(&mut cluster);
    let journal = cluster.nodes[0].journal();
    replace_directory(&journal.join("current.damaged-1"), &journal.join("current"));

    cluster.nodes[0].start();
    assert_has_jobs(&cluster, &ids);
}

#[test]
fn a_journal_is_not_put_back_over_one_that_has_been_used() {
    let mut cluster = Cluster::start(3, Options::default());
    write_checkpoints(&cluster);
    let journal = cluster.nodes[2].journal();
    cluster.nodes[2].kill();
    fs::rename(journal.join("current/log.mark"), journal.join("hidden")).expect("the high-water mark");
    cluster.nodes[2].start();
    cluster.until("a new journal that votes", |cluster| {
        // The number of voters is no proof, because the dispatcher tells it to a node whose journal is still empty.
        let votes = cluster.nodes[2].figure("relais_journal_votes") == Some(1);
        (votes && journal_number(cluster, 2) == 2).then_some(())
    });

    cluster.nodes[2].kill();
    fs::rename(journal.join("hidden"), journal.join("current.damaged-1/log.mark")).expect("the high-water mark");
    cluster.nodes[2].start();
    cluster.await_whole();
    assert_eq!((put_aside(&cluster, 2), journal_number(&cluster, 2)), (1, 2));
}

#[test]
fn the_journal_of_another_cluster_is_not_put_back() {
    let foreign = tempfile::tempdir().expect("a directory");
    let foreign = foreign.path().join("journal");
    {
        let mut other = Cluster::start(1, Options::default());
        write_checkpoints(&other);
        other.nodes[0].kill();
        replace_directory(&other.nodes[0].journal().join("current"), &foreign);
    }
    let mut cluster = Cluster::start(1, Options::default());
    move_intact_journals_aside(&mut cluster);
    replace_directory(&foreign, &cluster.nodes[0].journal().join("current.damaged-1"));

    cluster.nodes[0].start();
    cluster.until("the node to ask for a recovery", |cluster| {
        cluster.nodes[0].ask("GET", "/readyz?verbose", "")?.text().contains("current.damaged-1").then_some(())
    });
    assert_eq!(journal_number(&cluster, 0), 2);
}

/// Returns about 3 KB of text that doesn't compress well.
fn noise(seed: (usize, usize, usize)) -> String {
    let word = |position: usize| {
        let mut hasher = DefaultHasher::new();
        (seed, position).hash(&mut hasher);
        format!("{:016x}", hasher.finish())
    };
    (0..200).map(word).collect()
}

#[test]
#[ignore = "needs the released programs"]
fn journals_that_0_9_0_has_lost_or_is_about_to_lose_open_whole() {
    let mut cluster = Cluster::start(1, Options { programs: vec![(0, released("0.9.0"))], ..Options::default() });
    let ids = [waiting_job(&cluster)];
    let journal = cluster.nodes[0].journal();
    let before_loss = cluster.folder().join("before-loss");

    let is_lost = (0..200).any(|restart| {
        for checkpoint in 0..2 {
            for secret in 0..6 {
                let value = json!({"value": noise((restart, checkpoint, secret))});
                cluster.retry_until_accepted("PUT", &format!("/v1/secrets/s{secret}"), &value);
            }
            write_checkpoints(&cluster);
        }
        cluster.nodes[0].stop(STOP_LIMIT);
        replace_directory(&journal, &before_loss);
        cluster.nodes[0].start();
        cluster.until("the node to open or lose its journal", |cluster| {
            let node = &cluster.nodes[0];
            let is_lost = node.log().contains("the journal is damaged");
            (is_lost || node.job(&ids[0]).is_some()).then_some(is_lost)
        })
    });
    assert!(is_lost, "0.9.0 kept its journal");

    cluster.nodes[0].kill();
    cluster.nodes[0].program = None;
    cluster.nodes[0].start();
    assert_has_jobs(&cluster, &ids);

    cluster.nodes[0].kill();
    replace_directory(&before_loss, &journal);
    cluster.nodes[0].start();
    assert_has_jobs(&cluster, &ids);
    assert!(!cluster.nodes[0].log().contains("the newest checkpoint is damaged"), "sled didn't recover the database");
}
