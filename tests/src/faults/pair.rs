//! F33 and F34: a pair that loses one node, and a pair whose network is cut, so that both nodes dispatch and merge
//! later.

use super::{Fault, Run, Scenario, Variant};
use crate::cluster::{Cluster, Gate, Options};
use crate::network_proxy::Rule;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// The silence before a survivor takes over: the default, and that outside a long run.
const TAKEOVER_DELAYS: [Duration; 2] = [Duration::from_secs(3), Duration::from_secs(1)];
/// The time limit for the takeover after that silence.
const TAKEOVER_LIMIT: Duration = Duration::from_secs(1);
/// The time limit for the last jobs after the merge.
const JOBS_LIMIT: Duration = Duration::from_secs(60);

/// The death of one node of a pair.
pub(crate) const F33: Fault = Fault {
    id: "F33",
    title: "pair: kill either node; restart it",
    variants: &[Variant::timed("the dispatcher", dispatcher), Variant::timed("the other", other)],
};

/// A cut between the nodes of a pair.
pub(crate) const F34: Fault = Fault {
    id: "F34",
    title: "pair: cut the cable, 100 jobs on each side, heal",
    variants: &[Variant::timed("", unplug_cable)],
};

/// Configures the times of the run, and returns the silence after which the survivor takes over.
fn configure(cluster: &Cluster, run: &Run) -> Duration {
    let after = TAKEOVER_DELAYS[usize::from(!run.is_long())];
    if !run.is_long() {
        cluster.nodes[0].set(&json!({"takeover_after": "1s", "pair_lease": "3500ms"}));
    }
    after
}

fn dispatcher(run: &mut Run) {
    killed(run, true);
}

fn other(run: &mut Run) {
    killed(run, false);
}

fn killed(run: &mut Run, the_dispatcher: bool) {
    let mut scenario = Scenario::start(run, 2, Options { slots: 16, ..Options::default() });
    let after = configure(&scenario.cluster, run);
    assert_eq!(scenario.cluster.nodes[0].cluster().expect("an answer")["mode"], "pair");
    let (old, _) = scenario.cluster.dispatcher();
    let dead = if the_dispatcher { old } else { 1 - old };
    let survivor = 1 - dead;
    let fault = scenario.inject(dead, |node| node.kill());
    let alone = scenario.cluster.await_alone(survivor);
    let took = fault.at.elapsed();
    let gap = scenario.gap(&fault);
    run.note(format!("dispatched alone after {} ms, a submit waited for {} ms", took.as_millis(), gap.as_millis()));
    check_alone(&mut scenario, survivor, &alone);
    scenario.cluster.nodes[dead].start();
    let whole = scenario.cluster.await_whole();
    let name = scenario.cluster.nodes[survivor].name.clone();
    assert_eq!(whole.dispatcher, Some(survivor), "the node that returns is a worker and stays one");
    let view = scenario.cluster.nodes[dead].cluster().expect("an answer");
    assert_eq!((&view["mode"], &view["dispatcher"]), (&json!("pair"), &json!(name)), "{view}");
    assert_eq!(durability(&mut scenario, dead), "majority");
    scenario.declare_outage(&fault);
    scenario.heal();
    scenario.close(run);
    run.assert_within("the takeover", took, after + TAKEOVER_LIMIT);
}

/// Submits a job, and returns the durability that the node reports.
fn durability(scenario: &mut Scenario, node: usize) -> String {
    let id = scenario.submit(node, &json!({"kind": "noop", "payload": {}}));
    let job = scenario.cluster.until("the job", |cluster| cluster.nodes[node].read(&format!("/v1/jobs/{id}")));
    job["durability"].as_str().expect("a durability").to_owned()
}

/// Checks that the survivor reports everywhere that it is alone.
fn check_alone(scenario: &mut Scenario, survivor: usize, view: &Value) {
    assert_eq!(durability(scenario, survivor), "single");
    let cluster = &scenario.cluster;
    let node = &cluster.nodes[survivor];
    let expected = (&json!("running (limited)"), &json!("pair"), &json!(false));
    assert_eq!((&view["status"], &view["mode"], &view["high_availability"]), expected, "{view}");
    assert!(view["reason"].as_str().is_some_and(|reason| reason.contains("one disk")), "{view}");
    assert_eq!(node.generation(), view["generation"].as_u64());
    let failover = cluster.until("the record of the takeover", |_| {
        let failovers = node.read("/v1/cluster/failovers")?;
        failovers["failovers"].as_array()?.iter().find(|one| one["cause"] == "takeover").cloned()
    });
    assert_eq!(failover["generation"], view["generation"], "{failover}");
}

/// Returns all jobs as a node reports them, by id.
fn record(cluster: &Cluster, node: usize) -> BTreeMap<String, Value> {
    let mut jobs = BTreeMap::new();
    let mut target = "/v1/jobs?limit=500".to_owned();
    loop {
        let page = cluster.until("a page of jobs", |cluster| cluster.nodes[node].read(&target));
        for job in page["jobs"].as_array().expect("jobs") {
            jobs.insert(job["id"].as_str().expect("an id").to_owned(), job.clone());
        }
        match page["next_cursor"].as_str() {
            Some(cursor) => target = format!("/v1/jobs?limit=500&cursor={cursor}"),
            None => return jobs,
        }
    }
}

fn cut(cluster: &Cluster, is_cut: bool) {
    cluster.proxy.as_ref().expect("a network proxy").set_all(if is_cut { Rule::cut() } else { Rule::pass() });
}

/// Waits until both sides dispatch.
fn await_both(cluster: &Cluster) {
    cluster
        .until("a dispatcher on each side", |cluster| cluster.nodes.iter().all(|node| node.dispatches()).then_some(()));
}

/// Submits this number of jobs on each side.
fn submit_all(cluster: &Cluster, count: usize) -> BTreeSet<String> {
    let side = |number: usize| {
        let node = &cluster.nodes[number];
        let ids = (0..count).map(move |n| {
            let (status, job) = node.submit_noop(&format!("side {number} job {n}"));
            assert_eq!((status, &job["durability"]), (201, &json!("single")), "{job}");
            job["id"].as_str().expect("an id").to_owned()
        });
        ids.collect::<Vec<_>>()
    };
    let sides = std::thread::scope(|scope| {
        [0, 1].map(|number| scope.spawn(move || side(number))).map(|side| side.join().expect("its jobs are taken"))
    });
    sides.into_iter().flatten().collect()
}

/// Starts a job before the cut. Its own side continues it, and the other side gives it up and runs it again.
fn runs_on_both(cluster: &Cluster, gate: &Gate) -> String {
    let spec = json!({"kind": "exec", "payload": gate.payload("exit 0")});
    let id = cluster.nodes[0].submit(&spec);
    cluster.until("the job to run", |cluster| {
        cluster.nodes.iter().all(|node| node.job(&id).is_some_and(|job| job.state == "running")).then_some(())
    });
    cluster.until("its process", |_| gate.is_reached().then_some(()));
    id
}

fn unplug_cable(run: &mut Run) {
    let cluster = Cluster::start(2, Options { proxy: true, shipped_timers: true, ..Options::default() });
    let after = configure(&cluster, run);
    let (on_both, at_merge) = (cluster.gate("on-both"), cluster.gate("at-merge"));
    let twice = runs_on_both(&cluster, &on_both);
    let began = Instant::now();
    cut(&cluster, true);
    await_both(&cluster);
    run.note(format!("both sides dispatched after {} ms", began.elapsed().as_millis()));
    run.assert_within("the takeover on both sides", began.elapsed(), after + TAKEOVER_LIMIT);
    let mut all = submit_all(&cluster, run.size(10, 100));
    all.insert(twice.clone());
    for node in &cluster.nodes {
        cluster.until("the job to run on each side", |_| {
            node.job(&twice)?.attempts.pop().filter(|last| last.node == node.name && last.outcome.is_none())
        });
    }
    on_both.open();
    cluster.until("all jobs to end on both sides", |cluster| {
        cluster.nodes.iter().all(|node| node.jobs_open() == Some(0)).then_some(())
    });
    let running = run_on_each(&cluster, &at_merge);
    all.extend(running.iter().cloned());
    let healed = Instant::now();
    cut(&cluster, false);
    let whole = cluster.await_whole();
    run.note(format!("one again after {} ms", healed.elapsed().as_millis()));
    at_merge.open();
    let winner = whole.dispatcher.expect("a dispatcher");
    cluster.await_all_ended(winner, JOBS_LIMIT);
    let record_now = record(&cluster, winner);
    let attempts = running.map(|id| record_now[&id]["attempts"].as_array().map_or(0, Vec::len));
    run.note(format!("what ran on each side at the heal took {attempts:?} attempts"));
    run.result.acknowledged += all.len();
    let lost: Vec<&String> = all.iter().filter(|id| !record_now.contains_key(*id)).collect();
    run.result.lost += lost.len();
    assert!(lost.is_empty(), "{} of {} are lost, like {}", lost.len(), all.len(), lost[0]);
    assert_eq!(record_now.len(), all.len(), "the union, and nothing else");
    assert!(record_now.values().all(|job| job["state"] == "succeeded"), "each ended once, and well");
    let double = &record_now[&twice];
    assert_eq!(double["duplicate_executions"], 1, "it ran on both sides, and that is shown: {double}");
    run.result.duplicates += record_now.values().filter(|job| job["duplicate_executions"] != 0).count() - 1;
    assert_eq!(record(&cluster, 1 - winner), record_now, "both nodes have the same");
    again(&cluster, run, &record_now);
}

/// Starts a job on each side that still runs at the merge.
fn run_on_each(cluster: &Cluster, gate: &Gate) -> [String; 2] {
    let spec = json!({"kind": "exec", "payload": gate.payload("exit 0")});
    [0, 1].map(|number| {
        let node = &cluster.nodes[number];
        let id = node.submit(&spec);
        cluster.until("the job to run", |_| node.job(&id).filter(|job| job.state == "running"));
        id
    })
}

/// Checks that a second cut and merge without new jobs changes nothing.
fn again(cluster: &Cluster, run: &Run, before: &BTreeMap<String, Value>) {
    let done = |cluster: &Cluster| cluster.nodes.iter().map(crate::cluster::Node::exports_done).sum::<usize>();
    assert!(done(cluster) >= 1, "what one side alone had was kept in a file");
    cut(cluster, true);
    await_both(cluster);
    cut(cluster, false);
    let whole = cluster.await_whole();
    let node = whole.dispatcher.expect("a dispatcher");
    let healed = Instant::now();
    cluster.until("the same record as before the second cut", |_| (record(cluster, node) == *before).then_some(()));
    run.assert_within("the second merge", healed.elapsed(), TAKEOVER_LIMIT);
    cluster.until("the file of a second merge", |cluster| (done(cluster) >= 2).then_some(()));
}
