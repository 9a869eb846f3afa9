//! F12 and F13: damaged journals. [`rounds()`] damages them many times (`faults --damage 200`).

pub(crate) mod damage;
pub(crate) mod rounds;

pub use rounds::{Report, rounds};

use super::{Fault, Run, Scenario, Variant};
use crate::cluster::program::program;
use crate::cluster::wait::stays;
use crate::cluster::{Cluster, Options};
use crate::load_generator::{LoadGenerator, Plan, SentJob};
use damage::{Damage, Random};
use serde_json::{Value, json};
use std::process::Command;
use std::time::Duration;

/// How long there must be no dispatcher, outside a long run and in one.
const NO_DISPATCHER_TIME_QUICK: Duration = Duration::from_secs(1);
const NO_DISPATCHER_TIME: Duration = Duration::from_secs(5);
/// The number of acknowledgements while a journal is repaired.
const LATER_SUBMITS: usize = 40;

/// A damaged journal on one node.
pub(crate) const F12: Fault = Fault {
    id: "F12",
    title: "journal tail cut, a bit flipped in the middle, a snapshot truncated",
    variants: &[
        Variant::new("bit flipped", |run| damage_follower(run, Damage::FlipRecords)),
        Variant::new("tail cut", |run| damage_follower(run, Damage::CutTail)),
        Variant::new("snapshot truncated", |run| damage_follower(run, Damage::TruncateSnapshot)),
        Variant::new("page zeroed", |run| damage_follower(run, Damage::ZeroPage)),
        Variant::new("garbage behind the tail", |run| damage_follower(run, Damage::GarbageTail)),
    ],
};

/// Damaged journals on two of three nodes.
pub(crate) const F13: Fault =
    Fault { id: "F13", title: "the same damage on 2 of 3", variants: &[Variant::new("", no_majority)] };

/// Returns the number of a node's journal, which changes when one is put aside.
fn journal_number(cluster: &Cluster, node: usize) -> u64 {
    let text = std::fs::read_to_string(cluster.nodes[node].data_dir.join("node.json")).expect("node.json");
    let json: Value = serde_json::from_str(&text).expect("JSON");
    json["journal"].as_u64().expect("the number of its journal")
}

fn figure(cluster: &Cluster, node: usize, name: &str) -> Option<u64> {
    cluster.nodes[node].figure(name)
}

/// Kills a follower under load, damages its journal, and restarts it. The damaged journal must be put aside and copied
/// anew under a new raft id, unless the damage hit unused bytes.
fn damage_follower(run: &mut Run, damage: Damage) {
    let mut scenario = Scenario::start(run, 3, Options { slots: 16, ..Options::default() });
    let (dispatcher, _) = scenario.cluster.dispatcher();
    let hit = scenario.cluster.others(dispatcher)[run.number % 2];
    let number = journal_number(&scenario.cluster, hit);
    let votes = || figure(&scenario.cluster, hit, "relais_journal_votes_granted_total");
    assert!(votes().is_some(), "votes are counted");
    // The other follower may have been enough for all acknowledgements so far.
    let applied = |node| figure(&scenario.cluster, node, "relais_applied_index");
    let wanted = applied(dispatcher);
    scenario.cluster.until("jobs in its journal", |_| (applied(hit) >= wanted).then_some(()));
    let mut random = Random::new(run.number as u64);
    let mut what = String::new();
    let fault = scenario.inject(hit, |node| {
        node.kill();
        what = damage.does(&mut random, &node.journal().join("current"));
        node.start();
    });
    await_votes(&scenario.cluster);
    let detected = journal_number(&scenario.cluster, hit) > number;
    run.note(format!("{what}: {}", if detected { "detected" } else { "harmless" }));
    assert_eq!(detected, scenario.cluster.nodes[hit].log().contains("the journal is damaged"), "it says so");
    assert!(detected || !damage.always_hits(), "not detected: {what}");
    // There was no election since its start, so it gave no vote.
    assert_eq!(figure(&scenario.cluster, hit, "relais_journal_votes_granted_total"), Some(0), "votes given");
    scenario.await_acknowledged(LATER_SUBMITS);
    scenario.cluster.until("the node to catch up", |cluster| {
        let index = |node| figure(cluster, node, "relais_applied_index");
        (index(hit)? >= index(dispatcher)?).then_some(())
    });
    scenario.declare_outage(&fault);
    scenario.heal();
    let _ = scenario.close(run);
}

/// Submits jobs to an idle cluster and returns them once acknowledged.
fn acknowledged(cluster: &Cluster, count: usize) -> Vec<SentJob> {
    let spec = json!({"kind": "noop", "payload": {}, "metadata": {"text": damage::MARKER}});
    let load = LoadGenerator::start(cluster, &[Plan { clients: 4, per_second: 200.0, prefix: "before", spec }]);
    cluster.until("acknowledged jobs", |_| (load.acknowledged() >= count).then_some(()));
    let sent = load.finish();
    let (dispatcher, _) = cluster.dispatcher();
    cluster.await_all_ended(dispatcher, Duration::from_secs(60));
    sent
}

/// Waits until all nodes have applied the same journal, and returns its last index.
fn await_rest(cluster: &Cluster) -> u64 {
    cluster.until("a cluster at rest", |cluster| {
        let of = |node: usize| {
            Some((figure(cluster, node, "relais_journal_last_index")?, figure(cluster, node, "relais_applied_index")?))
        };
        let (last, applied) = of(0)?;
        let same = (1..cluster.nodes.len()).all(|node| of(node) == Some((last, applied)));
        (same && last == applied).then_some(last)
    })
}

/// Waits until every node's current journal is a voter.
fn await_votes(cluster: &Cluster) {
    cluster.until("a vote of every node's present journal", |cluster| {
        let votes = |node: usize| {
            let voters = figure(cluster, node, "relais_journal_voters")?;
            (voters == cluster.nodes.len() as u64).then(|| figure(cluster, node, "relais_journal_votes"))?
        };
        (0..cluster.nodes.len()).all(|node| votes(node) == Some(1)).then_some(())
    });
    cluster.await_whole();
}

fn no_majority(run: &mut Run) {
    let mut cluster = Cluster::start(3, Options::default());
    let sent = acknowledged(&cluster, run.size(20, 200));
    run.result.acknowledged += sent.len();
    await_rest(&cluster);
    let (dispatcher, _) = cluster.dispatcher();
    // The survivor is the dispatcher in every other run.
    let survivor = if run.number % 2 == 0 { cluster.others(dispatcher)[0] } else { dispatcher };
    let hit = cluster.others(survivor);
    let numbers: Vec<u64> = hit.iter().map(|node| journal_number(&cluster, *node)).collect();
    // The dispatcher dies last, so that the survivor is not elected in between.
    let (last, first): (Vec<usize>, Vec<usize>) = hit.iter().partition(|node| **node == dispatcher);
    for node in first.iter().chain(&last) {
        cluster.nodes[*node].kill();
        let _ = Damage::FlipRecords.does(&mut Random::new(7), &cluster.nodes[*node].journal().join("current"));
    }
    for node in &hit {
        cluster.nodes[*node].start();
    }
    cluster.until("both journals to be moved aside", |cluster| {
        let moved = |(node, before): (&usize, &u64)| journal_number(cluster, *node) > *before;
        hit.iter().zip(&numbers).all(moved).then_some(())
    });
    let names: Vec<&str> = hit.iter().map(|node| cluster.nodes[*node].name.as_str()).collect();
    let command = format!("relais cluster recover --lost {}", names.join(","));
    let reason = cluster.until("the command that helps", |cluster| {
        let seen = cluster.nodes[survivor].read("/v1/cluster")?;
        let reason = seen["reason"].as_str()?.to_owned();
        // Before it hears the others, the survivor names the same command for another reason.
        let knows_why = reason.starts_with("the journals of");
        (seen["status"] == "no dispatcher" && knows_why && reason.contains(&command)).then_some(reason)
    });
    run.note(reason.clone());
    let epoch = cluster.view(survivor).map_or(0, |view| view.epoch);
    stays("a majority that is none", run.size(NO_DISPATCHER_TIME_QUICK, NO_DISPATCHER_TIME), || {
        (0..3)
            .filter_map(|node| cluster.view(node))
            .find_map(|view| (view.dispatcher.is_some() || view.epoch > epoch).then(|| format!("{view:?}")))
    });
    assert!(cluster.nodes[survivor].log().contains(&command), "the log names it, too");
    for node in &hit {
        assert_eq!(figure(&cluster, *node, "relais_journal_votes_granted_total"), Some(0), "votes given");
    }
    let answer = cluster.nodes[survivor].ask("POST", "/v1/jobs", &json!({"kind": "noop", "payload": {}}).to_string());
    assert_eq!(answer.map(|answer| answer.status), Some(503), "a submit");
    let here = damage::jobs_here(&cluster, survivor);
    let lost = sent.iter().filter_map(|sent| sent.acked.as_ref()).filter(|(_, id, _)| !here.contains_key(id)).count();
    run.result.lost += lost;
    assert_eq!(lost, 0, "acknowledged jobs that the survivor does not have");
    recovers(run, &cluster, &sent, &reason);
}

/// Runs the recovery command exactly as the survivor printed it, with `--yes`.
fn recovers(run: &mut Run, cluster: &Cluster, sent: &[SentJob], reason: &str) {
    let command = reason.split('`').nth(1).expect("a command to run");
    let (env, words) = command.split_once(" relais ").expect("an address, then the program");
    let at = env.strip_prefix("RELAIS_ADDR=").expect("an address");
    let done = Command::new(program()).args(words.split(' ')).arg("--yes").env("RELAIS_ADDR", at).output();
    let done = done.expect("relais can be started");
    let said = format!("{}{}", String::from_utf8_lossy(&done.stdout), String::from_utf8_lossy(&done.stderr));
    assert!(done.status.success(), "`{command}`: {}, it said: {said}", done.status);
    await_votes(cluster);
    await_rest(cluster);
    let (dispatcher, epoch) = cluster.dispatcher();
    for node in 0..cluster.nodes.len() {
        let here = damage::jobs_here(cluster, node);
        let missing = sent.iter().filter_map(|sent| sent.acked.as_ref()).filter(|(_, id, _)| !here.contains_key(id));
        let missing = missing.count();
        run.result.lost += missing;
        assert_eq!(missing, 0, "acknowledged jobs that n{} does not have", node + 1);
    }
    let _ = cluster.nodes[dispatcher].submit(&json!({"kind": "noop", "payload": {}}));
    run.note(format!(
        "after the command all three vote, under n{} in epoch {epoch}, and have every job",
        dispatcher + 1
    ));
}
