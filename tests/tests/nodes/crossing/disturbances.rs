//! The table of disturbances, with a test for each.

use super::{Crossing, Plan, Wave};
use crate::nodes::backup::{back_up, restored};
use relais_tests::cluster::Node;
use relais_tests::cluster::jobs::Job;
use relais_tests::cluster::program::{LAST_RELEASE, released};
use relais_tests::load_generator::{self, LoadGenerator, LoadReport, Outage};
use relais_tests::network_proxy::Rule;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::time::Duration;

const THREE_NODES: Plan =
    Plan { nodes: 3, has_proxy: false, begins_with_last_release: false, attempts: 1, in_two_histories: &[] };
/// The late wave, too, has started on both sides when they merge.
const SPLIT_PAIR: Plan =
    Plan { nodes: 2, has_proxy: true, in_two_histories: &[Wave::Early, Wave::Late], ..THREE_NODES };

const OUTAGE: Duration = Duration::from_secs(25);
/// The deploys are held half done, so a node with a service's last healthy instance waits a full minute before it stops.
const STOP_LIMIT: Duration = Duration::from_secs(120);
/// With this delay of each packet, a merge lasts long enough to be interrupted.
const SLOW_LINK: Duration = Duration::from_millis(150);

/// A node of a pair, by its role before the split.
#[derive(Clone, Copy)]
enum Side {
    Dispatcher,
    Worker,
}

#[test]
#[ignore = "long: one more disturbance of all work; needs root and PostgreSQL"]
fn a_killed_dispatcher() {
    let mut crossing = Crossing::begin(THREE_NODES);
    let (old, epoch) = crossing.cluster.dispatcher();
    crossing.cluster.nodes[old].kill();

    let (successor, _) = crossing.cluster.successor(old, epoch);
    crossing.end_early_wave("after the failover", successor);

    crossing.cluster.nodes[old].start();
    crossing.finish();
}

/// The early wave is released while no node reaches another.
#[test]
#[ignore = "long: one more disturbance of all work; needs root and PostgreSQL"]
fn a_short_network_outage() {
    let mut crossing = Crossing::begin(Plan { has_proxy: true, ..THREE_NODES });
    crossing.set_link(Rule::cut());
    crossing.trials.iter().filter(|trial| trial.wave == Wave::Early).for_each(|trial| trial.work.open_gates());
    // There is no condition to wait for, since the passing time is the fault.
    std::thread::sleep(OUTAGE);
    crossing.set_link(Rule::pass());

    crossing.cluster.await_whole();
    crossing.end_early_wave("after the outage", 0);
    let jobs = crossing.cluster.nodes[0].jobs();
    let was_restarted = |job: &&Job| job.attempts.iter().any(|attempt| attempt.outcome.as_deref() == Some("lost"));
    let restarted: Vec<&Job> = jobs.iter().filter(was_restarted).collect();
    assert!(restarted.is_empty(), "{restarted:#?}");
    crossing.finish();
}

/// The dispatcher becomes unfit, and fails the scripts that it still runs. Those failures are real, so jobs need a retry.
#[test]
#[ignore = "long: one more disturbance of all work; needs root and PostgreSQL"]
fn a_sick_node() {
    let mut crossing = Crossing::begin(Plan { attempts: 2, ..THREE_NODES });
    let (sick, epoch) = crossing.cluster.dispatcher();
    fs::write(crossing.database.sick_file(sick), "").expect("a file");
    crossing.database.cut_off(sick);

    let (successor, _) = crossing.cluster.successor(sick, epoch);
    crossing.end_early_wave("beside the sick node", successor);

    crossing.database.reconnect(sick);
    fs::remove_file(crossing.database.sick_file(sick)).expect("the same file");
    crossing.finish();
}

#[test]
#[ignore = "needs root and PostgreSQL"]
fn a_split_with_the_dispatcher_cut_off_from_the_database() {
    split_without_database(Side::Dispatcher);
}

#[test]
#[ignore = "long: one more disturbance of all work; needs root and PostgreSQL"]
fn a_split_with_the_worker_cut_off_from_the_database() {
    split_without_database(Side::Worker);
}

fn split_without_database(side: Side) {
    let mut crossing = Crossing::begin(SPLIT_PAIR);
    let cut_off = crossing.node_of(side);
    crossing.database.cut_off(cut_off);
    crossing.split();

    // This proves the cut. The failure is the only execution of its job, so no row is affected.
    let node = &crossing.cluster.nodes[cut_off];
    let probe = json!({"kind": "sql", "payload": {"connection": "database", "query": "select 1"}}).to_string();
    crossing.cluster.until("a failure for lack of the database", |_| {
        node.ask("POST", "/v1/jobs?wait=20s", &probe).filter(|answer| answer.json()["state"] == "failed")
    });
    crossing.end_early_wave("during the split", 1 - cut_off);

    crossing.database.reconnect(cut_off);
    crossing.set_link(Rule::pass());
    crossing.finish();
}

#[test]
#[ignore = "long: one more disturbance of all work; needs root and PostgreSQL"]
fn a_reboot_of_the_dispatcher_before_the_merge() {
    split_and_reboot(Side::Dispatcher, |_| {});
}

#[test]
#[ignore = "long: one more disturbance of all work; needs root and PostgreSQL"]
fn a_reboot_of_the_worker_before_the_merge() {
    split_and_reboot(Side::Worker, |_| {});
}

#[test]
#[ignore = "long: one more disturbance of all work; needs root and PostgreSQL"]
fn a_reboot_of_the_dispatcher_during_the_merge() {
    split_and_reboot(Side::Dispatcher, Crossing::begin_merge);
}

#[test]
#[ignore = "long: one more disturbance of all work; needs root and PostgreSQL"]
fn a_reboot_of_the_worker_during_the_merge() {
    split_and_reboot(Side::Worker, Crossing::begin_merge);
}

/// Both sides reach the database. Only the side that is rebooted knows what people have done during the split.
fn split_and_reboot(side: Side, before_reboot: fn(&Crossing)) {
    let mut crossing = Crossing::begin(SPLIT_PAIR);
    let rebooted = crossing.node_of(side);
    crossing.split();
    crossing.end_early_wave("during the split", rebooted);

    before_reboot(&crossing);
    crossing.cluster.nodes[rebooted].kill();
    crossing.set_link(Rule::pass());
    crossing.cluster.nodes[rebooted].start();
    crossing.finish();
}

/// The early wave ends after the backup, so the restored cluster does it again.
#[test]
#[ignore = "long: one more disturbance of all work; needs root and PostgreSQL"]
fn a_restore() {
    let mut crossing = Crossing::begin(Plan { nodes: 2, in_two_histories: &[Wave::Early], ..THREE_NODES });
    let backup = back_up(&crossing.cluster, 0, &crossing.token);
    crossing.end_early_wave("after the backup", 0);

    crossing.cluster.nodes.iter_mut().for_each(Node::kill);
    crossing.cluster.nodes = vec![restored(&crossing.cluster, &backup, "restored")];
    crossing.cluster.await_whole();
    crossing.end_early_wave("after the restore", 0);
    crossing.finish();
}

#[test]
#[ignore = "long: one more disturbance of all work; needs root and PostgreSQL"]
fn a_recovery_from_a_lost_majority() {
    let mut crossing = Crossing::begin(THREE_NODES);
    // Only the dispatcher is sure to have all that was acknowledged.
    let (survivor, _) = crossing.cluster.dispatcher();
    let lost = crossing.cluster.others(survivor);
    lost.iter().for_each(|node| crossing.cluster.nodes[*node].kill());
    crossing.cluster.await_reason(survivor, &[]);

    let names: Vec<&str> = lost.iter().map(|node| crossing.cluster.nodes[*node].name.as_str()).collect();
    let names = names.join(",");
    let token_file = crossing.cluster.folder().join("token").display().to_string();
    fs::write(&token_file, &crossing.token).expect("a file");
    let arguments = ["cluster", "recover", "--lost", &names, "--yes", "--token-file", &token_file];
    let output = crossing.cluster.nodes[survivor].relais(&arguments);
    assert!(output.status.success(), "{output:?}");

    crossing.cluster.await_alone(survivor);
    crossing.end_early_wave("after the recovery", survivor);

    lost.iter().for_each(|node| crossing.cluster.nodes[*node].start());
    crossing.finish();
}

#[test]
#[ignore = "long: one more disturbance of all work; needs root, PostgreSQL and the released programs"]
fn an_upgrade_from_the_last_release() {
    let mut crossing = Crossing::begin(Plan { begins_with_last_release: true, ..THREE_NODES });
    crossing.upgrade(0);
    crossing.upgrade(1);
    crossing.end_early_wave("with nodes of both versions", 0);

    crossing.upgrade(2);
    crossing.finish_upgrade();
    crossing.finish();
}

/// The last release ends the early wave, which both versions have held.
#[test]
#[ignore = "long: one more disturbance of all work; needs root, PostgreSQL and the released programs"]
fn an_upgrade_under_load_that_is_rolled_back_and_repeated() {
    let mut crossing = Crossing::begin(Plan { begins_with_last_release: true, ..THREE_NODES });
    let spec = json!({"kind": "noop", "payload": {}, "queue": "load"});
    let plan = load_generator::Plan { clients: 4, per_second: 25.0, prefix: "load", spec };
    let load = LoadGenerator::start(&crossing.cluster, &[plan]);

    let mut outages = crossing.replace_all(None);
    outages.extend(crossing.replace_all(Some(&released(LAST_RELEASE))));
    crossing.end_early_wave("after the rollback", 0);
    outages.extend(crossing.replace_all(None));
    crossing.finish_upgrade();

    let sent = load.finish();
    let report = crossing.cluster.until("the end of the load's jobs", |cluster| {
        let report = LoadReport::of(&sent, &cluster.nodes[0].jobs(), &outages);
        report.open.is_empty().then_some(report)
    });
    println!("{report}");
    report.assert_flawless();
    crossing.finish();
}

impl Crossing {
    fn node_of(&self, side: Side) -> usize {
        let (dispatcher, _) = self.cluster.dispatcher();
        match side {
            Side::Dispatcher => dispatcher,
            Side::Worker => 1 - dispatcher,
        }
    }

    fn set_link(&self, rule: Rule) {
        self.cluster.proxy.as_ref().expect("a network proxy").set_all(rule);
    }

    /// Cuts the link, and waits until each side has given up the attempts of the other.
    fn split(&mut self) {
        self.cluster.nodes[0].set(&json!({"reassign_after": "0s", "max_lease": "0s"}));
        self.set_link(Rule::cut());
        self.is_split = true;

        for side in 0..2 {
            self.cluster.await_alone(side);
            let other = self.cluster.nodes[1 - side].name.as_str();
            let is_on_other = |job: &Value| {
                job["attempts"].as_array().and_then(|all| all.last()).is_some_and(|last| last["node"] == other)
            };
            self.cluster.until("the loss of the other side's attempts", |cluster| {
                let running = cluster.nodes[side].read("/v1/jobs?state=running&limit=500")?;
                (!running["jobs"].as_array()?.iter().any(is_on_other)).then_some(())
            });
        }
    }

    /// Mends the link, and returns as soon as one side exports its changes for the other.
    fn begin_merge(&self) {
        let exports = || {
            let entries = self.cluster.nodes.iter().flat_map(|node| fs::read_dir(&node.data_dir).expect("a folder"));
            entries.flatten().filter(|entry| entry.file_name().to_string_lossy().starts_with("heal-")).count()
        };
        let before = exports();
        self.set_link(Rule::delay(SLOW_LINK));
        self.cluster.until("the beginning of the merge", |_| (exports() > before).then_some(()));
    }

    fn upgrade(&mut self, node: usize) {
        self.replace(node, None);
    }

    /// Restarts one node after the other with a program, or with that of this version.
    fn replace_all(&mut self, program: Option<&Path>) -> Vec<Outage> {
        (0..self.cluster.nodes.len()).map(|node| self.replace(node, program)).collect()
    }

    fn replace(&mut self, node: usize, program: Option<&Path>) -> Outage {
        let from = self.cluster.now();
        let node = &mut self.cluster.nodes[node];
        let name = node.name.clone();

        node.stop(STOP_LIMIT);
        node.program = program.map(Path::to_owned);
        node.start();
        self.cluster.await_whole();
        Outage { node: name, from, until: self.cluster.now() }
    }

    fn finish_upgrade(&self) {
        self.cluster.until("the end of the upgrade", |cluster| {
            cluster.nodes[0].ask("POST", "/v1/cluster:finish-upgrade", "{}").filter(|answer| answer.status < 300)
        });
    }
}
