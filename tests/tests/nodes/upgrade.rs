//! Upgrades under load, and back again.
//!
//! `RELAIS_RELEASED` names the folder of the released programs.

use relais_tests::cluster::program::{LAST_RELEASE, program, released};
use relais_tests::cluster::{Cluster, Options, TestPermit};
use relais_tests::load_generator::{Gap, LoadGenerator, LoadReport, Outage, Plan};
use serde_json::json;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tokio::time::Instant;

/// Rounds of an upgrade and the way back. `RELAIS_UPGRADE_ROUNDS` sets another number.
const ROUNDS: usize = 1;
/// Time for a node to stop.
const STOP_LIMIT: Duration = Duration::from_secs(60);

fn plans() -> [Plan; 2] {
    let spec = json!({"kind": "noop", "payload": {}});
    let second = json!({"kind": "exec", "payload": {"command": ["sleep", "1"]}});
    [
        Plan { clients: 4, per_second: 25.0, prefix: "quick", spec },
        Plan { clients: 1, per_second: 4.0, prefix: "second", spec: second },
    ]
}

/// Stops a node, and starts it with `program`. Returns when it was away, and the longest time in which no job was
/// acknowledged.
fn replace(
    cluster: &mut Cluster,
    load: &LoadGenerator,
    number: usize,
    program: Option<&PathBuf>,
) -> (Outage, Duration) {
    let (from, began) = (cluster.now(), Instant::now());
    let status = cluster.nodes[number].stop(STOP_LIMIT);
    assert!(status.success(), "{status}");
    let first = cluster.until("a submit without it", |_| load.first_acknowledged_of_those_sent_after(began));
    cluster.nodes[number].program = program.cloned();
    cluster.nodes[number].start();
    cluster.await_whole();
    let outage = Outage { node: cluster.nodes[number].name.clone(), from, until: cluster.now() };
    (outage, first - began)
}

#[test]
#[ignore = "long: load; needs the released programs"]
fn the_last_release_and_this_version_replace_each_other_under_load() {
    let released = released(LAST_RELEASE);
    let _turn = TestPermit::exclusive();
    let rounds = std::env::var("RELAIS_UPGRADE_ROUNDS").ok().and_then(|text| text.parse().ok()).unwrap_or(ROUNDS);
    let programs = (0..3).map(|number| (number, released.clone())).collect();
    let mut cluster = Cluster::start(3, Options { programs, ..Options::default() });
    let load = LoadGenerator::start(&cluster, &plans());
    let (mut outages, mut gaps) = (Vec::new(), Gap::default());
    for round in 1..=rounds {
        for program in [None, Some(&released), None] {
            for number in 0..3 {
                let (outage, gap) = replace(&mut cluster, &load, number, program);
                outages.push(outage);
                gaps.0.push(gap);
            }
            let version = program.map_or("this version", |_| "the released one");
            println!("round {round}: all nodes run {version}; {} jobs acknowledged", load.acknowledged());
        }
    }
    let sent = load.finish();
    cluster.await_all_ended(0, Duration::from_secs(120));
    let report = LoadReport::of(&sent, &cluster.nodes[0].jobs(), &outages);
    println!("{rounds} rounds: until a later submit was acknowledged: {gaps}; {report}");
    report.assert_flawless();
    for node in &cluster.nodes {
        assert!(!node.log().contains("damaged"), "{} has kept its own journal", node.name);
    }
}

fn hand_over(cluster: &Cluster, target: usize, running: &[usize]) {
    let body = json!({"to": cluster.nodes[target].name}).to_string();
    cluster.until("the handover", |cluster| {
        let _ = cluster.nodes[target].ask("POST", "/v1/cluster:handover", &body);
        (cluster.agreed(running)?.dispatcher == Some(target)).then_some(())
    });
}

/// Only one node of each version survives, so every election and every commit needs both.
#[test]
#[ignore = "needs the released programs"]
fn the_last_release_and_this_version_elect_each_other() {
    let released = released(LAST_RELEASE);
    let programs = (0..3).map(|number| (number, released.clone())).collect();
    let mut cluster = Cluster::start(3, Options { programs, ..Options::default() });
    cluster.nodes[0].kill();
    cluster.nodes[0].program = None;
    cluster.nodes[0].start();

    let waiting = json!({"kind": "noop", "payload": {}, "delay": "240h"});
    let mut ids = Vec::new();
    for killed_program in [Some(released), None] {
        cluster.nodes[2].kill();
        cluster.nodes[2].program = killed_program;
        cluster.nodes[2].start();
        cluster.await_whole();
        hand_over(&cluster, 2, &[0, 1, 2]);
        let (_, epoch) = cluster.dispatcher();

        cluster.nodes[2].kill();
        let (elected, _) = cluster.successor(2, epoch);
        for leader in [1 - elected, elected] {
            hand_over(&cluster, leader, &[0, 1]);
            let id = cluster.nodes[leader].submit(&waiting);
            let cancel = format!("/v1/jobs/{id}:cancel");
            cluster.until("the cancellation", |cluster| {
                let _ = cluster.nodes[1 - leader].ask("POST", &cancel, r#"{"reason": "trop tôt"}"#);
                cluster.nodes[leader].read(&format!("/v1/jobs/{id}")).filter(|job| job["state"] == "cancelled")
            });
            ids.push(id);
        }
        cluster.nodes[2].start();
    }

    cluster.await_whole();
    for (node, id) in cluster.nodes.iter().flat_map(|node| ids.iter().map(move |id| (node, id))) {
        let job = cluster.until("the job", |_| node.read(&format!("/v1/jobs/{id}")));
        assert_eq!(job["error"]["message"], "cancelled: trop tôt", "{} shows {job}", node.name);
    }
}

/// Starts a cluster whose nodes share a copy of `original` in `folder`.
fn start_with_copy(original: &Path, folder: &Path) -> Cluster {
    let installed = folder.join("it's relais");
    // Not in this process: the children of other tests would inherit the open file, and it could not be run.
    assert!(Command::new("cp").arg(original).arg(&installed).status().unwrap().success());
    let programs = (0..3).map(|number| (number, installed.clone())).collect();
    Cluster::start(3, Options { programs, ..Options::default() })
}

/// Runs `relais cluster upgrade`. Returns its output, or its error.
fn upgrade(cluster: &Cluster, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new(program());
    command.args(["cluster", "upgrade"]).args(arguments).env("RELAIS_ADDR", cluster.nodes[0].http.to_string());
    let output = command.output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

fn assert_refused(result: Result<String, String>, reason: &str) {
    let error = result.unwrap_err();
    assert!(error.contains(reason), "{error}");
}

fn await_online(cluster: &Cluster, version: &str, count: usize) {
    cluster.until("nodes that take jobs", |cluster| {
        let nodes = cluster.nodes[0].read("/v1/nodes")?;
        let nodes = nodes["nodes"].as_array()?.iter();
        (nodes.filter(|node| node["version"] == version && node["status"] == "online").count() == count).then_some(())
    });
}

#[test]
#[ignore = "long: load; needs the released programs"]
fn one_command_upgrades_and_goes_back_until_the_upgrade_is_finished() {
    let released = released(LAST_RELEASE);
    let _turn = TestPermit::exclusive();
    let (folder, this) = (tempfile::tempdir().unwrap(), program());
    let cluster = start_with_copy(&released, folder.path());
    let (old, new) = ((released.to_str().unwrap(), LAST_RELEASE), (this.to_str().unwrap(), env!("CARGO_PKG_VERSION")));
    let load = LoadGenerator::start(&cluster, &plans());
    for (binary, version) in [new, old, new] {
        println!("{}", upgrade(&cluster, &["--binary", binary]).unwrap());
        await_online(&cluster, version, 3);
    }
    let sent = load.finish();
    cluster.await_all_ended(0, Duration::from_secs(120));
    LoadReport::of(&sent, &cluster.nodes[0].jobs(), &[]).assert_flawless();
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 2, "the program and the previous one");

    cluster.until("the time at which it finishes", |cluster| {
        cluster.nodes[0].cluster().filter(|view| view["upgrade"]["finishes_at"].is_string())
    });
    assert_eq!(cluster.nodes[0].cluster().unwrap()["upgrade"]["oldest_version"], LAST_RELEASE);
    assert_eq!(upgrade(&cluster, &["--finish"]).unwrap(), "the upgrade is finished\n");
    assert_eq!(cluster.nodes[0].cluster().unwrap()["upgrade"]["oldest_version"], new.1);
    assert_refused(upgrade(&cluster, &["--binary", old.0]), &format!("can't roll back to version {LAST_RELEASE}"));
    await_online(&cluster, new.1, 3);
}

#[test]
fn an_upgrade_stops_at_the_first_node_that_is_not_well() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = start_with_copy(&program(), folder.path());
    cluster.until("the first node as the dispatcher, which comes last", |cluster| {
        let _ = cluster.nodes[0].ask("POST", "/v1/cluster:handover", r#"{"to": "n1"}"#);
        (cluster.agreed(&[0, 1, 2])?.dispatcher == Some(0)).then_some(())
    });
    let with_script = |script: &str| {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        writeln!(file, "#!/bin/sh\n{script}").unwrap();
        upgrade(&cluster, &["--binary", file.path().to_str().unwrap(), "--ssh", "env NODE={node} sh -c"])
    };
    assert_refused(with_script("echo hello"), "didn't print a Relais version");
    assert_refused(with_script("echo \"not for $NODE\" >&2; exit 1"), "not for n");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1, "nothing is left behind");
    let broken = "[ \"$1\" = --version ] && echo relais 9.0.0";
    assert_refused(with_script(broken), "its process exited");
    assert_refused(with_script(broken), "so it isn't safe to stop another node");
    await_online(&cluster, env!("CARGO_PKG_VERSION"), 2);
    assert_eq!(cluster.nodes.iter_mut().filter_map(|node| node.runs().then_some(())).count(), 2);
}
