//! F10: full disks. Each node has a small disk of its own, which a filler fills.

use super::{Fault, Run, Scenario, Variant};
use crate::cluster::wait::until;
use crate::cluster::{Cluster, Options};
use crate::load_generator::SentJob;
use crate::loop_disk::{Disk, Kind};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

const DISK_MIB: u64 = 128;
/// The free space that each node requires, and the smaller one that a filler leaves.
const DISK_RESERVE: &str = "24MiB";
const FREE_BYTES: u64 = 12 << 20;
/// The time limit for all nodes to know that a disk is full, or has space again.
const DETECTION_LIMIT: Duration = Duration::from_secs(30);
/// The number of acknowledgements that prove that the cluster is working.
const LATER_SUBMITS: usize = 60;

/// Full disks.
pub(crate) const F10: Fault = Fault {
    id: "F10",
    title: "disk full on a follower, on the dispatcher",
    variants: &[
        Variant::new("follower", follower),
        Variant::new("dispatcher", dispatcher),
        Variant::timed("majority", majority),
        Variant::new("to the last byte", last_byte),
    ],
};

/// Starts three nodes, each on its own disk.
fn start_on_disks(run: &Run) -> (Vec<Disk>, Scenario) {
    let disks: Vec<Disk> = (0..3).map(|_| Disk::new(Kind::Small, DISK_MIB)).collect();
    let data_dirs = disks.iter().enumerate().map(|(n, disk)| (n, disk.path().join("node"))).collect();
    let env = (0..3).map(|n| (n, "RELAIS_MIN_FREE", DISK_RESERVE.to_owned())).collect();
    let scenario = Scenario::start(run, 3, Options { slots: 16, env, data_dirs, ..Options::default() });
    (disks, scenario)
}

/// Returns the status and the reason that `viewer` reports for node `of`.
fn said(cluster: &Cluster, viewer: usize, of: usize) -> Option<(String, String)> {
    let list = cluster.nodes[viewer].read("/v1/nodes?consistency=local")?;
    let row = list["nodes"].as_array()?.iter().find(|row| row["name"] == cluster.nodes[of].name.as_str())?.clone();
    let text = |name: &str| row[name].as_str().unwrap_or_default().to_owned();
    Some((text("status"), text("reason")))
}

/// Waits until all running nodes report `of` as limited because of its disk, or as online.
fn await_limited(cluster: &Cluster, of: usize, limited: bool) {
    let wanted = if limited { "limited" } else { "online" };
    until(&format!("all say that {} is {wanted}", cluster.nodes[of].name), DETECTION_LIMIT, || {
        let agrees = |viewer: usize| {
            let (status, reason) = said(cluster, viewer, of)?;
            (status == wanted && (!limited || reason.contains("disk space"))).then_some(())
        };
        cluster.running().into_iter().all(|viewer| agrees(viewer).is_some()).then_some(())
    });
}

fn last_index(cluster: &Cluster, node: usize) -> u64 {
    cluster.nodes[node].figure("relais_journal_last_index").expect("a figure")
}

/// Waits until a node has every current entry of the dispatcher.
fn until_caught_up(cluster: &Cluster, node: usize) {
    let (dispatcher, _) = cluster.dispatcher();
    let wanted = last_index(cluster, dispatcher);
    cluster.until("a node that has caught up", |cluster| (last_index(cluster, node) >= wanted).then_some(()));
}

/// Checks that no submit was answered with 507, since a majority had space.
fn assert_no_507(sent: &[SentJob]) {
    let told = sent.iter().flat_map(|sent| &sent.troubles).find(|trouble| trouble.contains(": 507"));
    assert!(told.is_none(), "507 while a majority had room: {told:?}");
}

/// Submits one job to a node, which must forward it.
fn forwards(cluster: &Cluster, node: usize) -> SentJob {
    let (key, at) = ("forwarded".to_owned(), Instant::now());
    let id = cluster.nodes[node].submit(&json!({"kind": "noop", "payload": {}, "idempotency_key": key}));
    SentJob { key, at, acked: Some((Instant::now(), id, node)), tries: 1, troubles: Vec::new() }
}

fn follower(run: &mut Run) {
    let (disks, mut scenario) = start_on_disks(run);
    let (dispatcher, epoch) = scenario.cluster.dispatcher();
    let full = scenario.cluster.others(dispatcher)[run.number % 2];
    let fault = scenario.inject(full, |_| disks[full].fill(FREE_BYTES));
    await_limited(&scenario.cluster, full, true);
    let last = last_index(&scenario.cluster, full);
    scenario.await_acknowledged(LATER_SUBMITS);
    assert_eq!(last_index(&scenario.cluster, full), last, "a closed journal takes no entries");
    let forwarded = forwards(&scenario.cluster, full);
    let id = forwarded.acked.as_ref().map(|(_, id, _)| id.clone());
    scenario.also_sent(vec![forwarded]);
    let ready = scenario.cluster.nodes[full].ask("GET", "/readyz", "").map(|answer| answer.status);
    assert_eq!(ready, Some(503), "a limited node is not ready");
    disks[full].empty();
    await_limited(&scenario.cluster, full, false);
    until_caught_up(&scenario.cluster, full);
    scenario.declare_outage(&fault);
    assert_eq!(scenario.cluster.dispatcher(), (dispatcher, epoch), "there was no other election");
    scenario.heal();
    let closed = scenario.close(run);
    assert!(closed.jobs.iter().any(|job| Some(&job.id) == id.as_ref()), "what it forwarded is there");
    assert_no_507(&closed.sent);
}

fn cause_of_last(cluster: &Cluster, reader: usize) -> Value {
    let list = cluster.nodes[reader].read("/v1/cluster/failovers").unwrap_or_default();
    let records = list["failovers"].as_array().cloned().unwrap_or_default();
    records.into_iter().max_by_key(|record| record["epoch"].as_u64()).unwrap_or_default()
}

fn dispatcher(run: &mut Run) {
    let (disks, mut scenario) = start_on_disks(run);
    let (full, epoch) = scenario.cluster.dispatcher();
    let fault = scenario.inject(full, |_| disks[full].fill(FREE_BYTES));
    let (new, after) = scenario.cluster.successor(full, epoch);
    run.note(format!("handed over in {:.1} s", fault.at.elapsed().as_secs_f64()));
    await_limited(&scenario.cluster, full, true);
    scenario.await_acknowledged(LATER_SUBMITS);
    let record = scenario.cluster.until("the record of the failover", |cluster| {
        Some(cause_of_last(cluster, new)).filter(|record| record["epoch"].as_u64() == Some(after))
    });
    assert_eq!(record["cause"], "handover", "{record}");
    disks[full].empty();
    await_limited(&scenario.cluster, full, false);
    until_caught_up(&scenario.cluster, full);
    scenario.declare_outage(&fault);
    assert_eq!(scenario.cluster.dispatcher(), (new, after), "the role stays where it is");
    scenario.heal();
    assert_no_507(&scenario.close(run).sent);
}

fn majority(run: &mut Run) {
    let (disks, mut scenario) = start_on_disks(run);
    let (dispatcher, _) = scenario.cluster.dispatcher();
    // The dispatcher is one of them in every other run.
    let full: Vec<usize> = scenario.cluster.nodes.iter().enumerate().map(|(number, _)| number).collect();
    let spared = if run.number % 2 == 0 { dispatcher } else { scenario.cluster.others(dispatcher)[0] };
    let full: Vec<usize> = full.into_iter().filter(|number| *number != spared).collect();
    let faults: Vec<_> = full.iter().map(|n| scenario.inject(*n, |_| disks[*n].fill(FREE_BYTES))).collect();
    // Every change gets this answer. Cancelling an ended job changes nothing if there is space.
    let list = scenario.cluster.nodes[spared].read("/v1/jobs?state=succeeded&limit=1&consistency=local");
    let over = list.and_then(|list| Some(list["jobs"][0]["id"].as_str()?.to_owned())).expect("a job that is over");
    for node in &scenario.cluster.nodes {
        let answer = until("a change that is answered 507", DETECTION_LIMIT, || {
            // After a while, the nodes release their reserves.
            full.iter().for_each(|disk| disks[*disk].fill(FREE_BYTES));
            let answer = node.ask("POST", &format!("/v1/jobs/{over}:cancel"), "{}");
            answer.filter(|answer| answer.status == 507)
        });
        assert!(answer.header("retry-after").is_some(), "{:?}", answer.headers);
        assert_eq!(answer.header("content-type"), Some("application/problem+json"));
    }
    for disk in &full {
        disks[*disk].empty();
    }
    for number in &full {
        await_limited(&scenario.cluster, *number, false);
    }
    scenario.await_acknowledged(LATER_SUBMITS);
    for (number, fault) in full.iter().zip(&faults) {
        until_caught_up(&scenario.cluster, *number);
        scenario.declare_outage(fault);
    }
    scenario.cluster.await_whole();
    scenario.heal();
    let closed = scenario.close(run);
    let full = closed.sent.iter().flat_map(|sent| &sent.troubles).filter(|trouble| trouble.contains(": 507 ")).count();
    assert!(full > 0, "no submit was answered 507");
    run.note(format!("{full} submits were answered 507"));
    let other = closed.sent.iter().flat_map(|sent| &sent.troubles).find(|trouble| {
        let told = |status: &str| trouble.contains(&format!(": {status} "));
        !told("507") && !told("503")
    });
    assert!(other.is_none(), "a client was told otherwise: {other:?}");
}

fn last_byte(run: &mut Run) {
    let (disks, mut scenario) = start_on_disks(run);
    let (dispatcher, _) = scenario.cluster.dispatcher();
    let full = scenario.cluster.others(dispatcher)[run.number % 2];
    let fault = scenario.inject(full, |_| disks[full].fill(0));
    await_limited(&scenario.cluster, full, true);
    let node = &mut scenario.cluster.nodes[full];
    assert!(node.runs(), "a full disk does not end a node");
    node.kill();
    disks[full].fill(0);
    scenario.cluster.nodes[full].start();
    await_limited(&scenario.cluster, full, true);
    scenario.await_acknowledged(LATER_SUBMITS);
    disks[full].empty();
    await_limited(&scenario.cluster, full, false);
    until_caught_up(&scenario.cluster, full);
    scenario.cluster.await_whole();
    scenario.declare_outage(&fault);
    scenario.heal();
    let _ = scenario.close(run);
    let ballast = disks[full].path().join("node/journal/current/ballast");
    assert!(ballast.is_file(), "the ballast is made again");
}
