//! F7: network partitions.
//!
//! Most variants use the network proxy. Two use real interfaces: each node runs in its own network namespace, and
//! nftables cuts the link, silently (DROP) or with an ICMP answer (REJECT). Those need root, `ip` and `nft`.

use super::pause::place;
use super::{Fault, InjectedFault, Run, Scenario, Variant};
use crate::cluster::{Cluster, Options};
use crate::network_namespaces::Namespaces;
use crate::network_proxy::{NetworkProxy, Rule};
use serde_json::json;
use std::time::Duration;

/// The time limit for a connected majority to have a dispatcher.
const FAILOVER_LIMIT: Duration = Duration::from_secs(5);
/// The duration of the partition: longer than any lease, with its consequences.
const PARTITION_TIME: Duration = Duration::from_secs(5);

/// Network partitions.
pub(crate) const F7: Fault = Fault {
    id: "F7",
    title: "partitions: alone; 1|1|1; one-way; bridge",
    variants: &[
        Variant::timed("alone", alone),
        Variant::timed("1|1|1", isolate_all),
        Variant::timed("one-way out", one_way_out),
        Variant::timed("one-way in", one_way_in),
        Variant::timed("bridge", bridge),
        Variant::timed("cable, DROP", dropped),
        Variant::timed("cable, REJECT", rejected),
    ],
};

fn scenario(run: &Run, count: usize) -> Scenario {
    Scenario::start(run, count, Options { proxy: true, shipped_timers: true, ..Options::default() })
}

fn proxy(cluster: &Cluster) -> &NetworkProxy {
    cluster.proxy.as_ref().expect("a network proxy")
}

/// Checks that nodes in a minority answer a submit with 503 and `Retry-After`.
pub(crate) fn refuse(cluster: &Cluster, nodes: &[usize]) {
    let spec = json!({"kind": "noop", "payload": {}}).to_string();
    std::thread::scope(|scope| {
        for node in nodes.iter().map(|number| &cluster.nodes[*number]) {
            let spec = &spec;
            scope.spawn(move || {
                let answer = node.ask("POST", "/v1/jobs", spec);
                let answer = answer.unwrap_or_else(|| panic!("{} does not answer", node.name));
                assert_eq!(answer.status, 503, "{} is in a minority and says: {}", node.name, answer.text());
                assert!(answer.header("retry-after").is_some(), "{} does not say when to try again", node.name);
            });
        }
    });
}

/// Isolates the dispatcher. Another node must take over, and results of jobs that may continue there must arrive after
/// the partition. `cut` and `heal` change the network.
pub(crate) fn out_of_reach(
    mut scenario: Scenario,
    run: &mut Run,
    cut: impl FnOnce(&Cluster, usize),
    heal: impl FnOnce(&Cluster, usize),
) {
    let (old, epoch) = scenario.cluster.dispatcher();
    scenario.load.avoid(old);
    let gate = scenario.cluster.gate("end");
    let mut patient = scenario.marked(&gate);
    patient["on_disconnect"] = json!("continue");
    let patient = place(&mut scenario, old, old, &patient);
    scenario.await_process(&patient);
    let fault = InjectedFault { node: old, from: scenario.cluster.now(), at: tokio::time::Instant::now() };
    cut(&scenario.cluster, old);
    let gap = scenario.gap(&fault);
    let (new, after) = scenario.cluster.successor(old, epoch);
    gate.open();
    refuse(&scenario.cluster, &[old]);
    scenario.run_load_for(PARTITION_TIME.saturating_sub(fault.at.elapsed()));
    heal(&scenario.cluster, old);
    scenario.heal();
    let whole = scenario.cluster.await_whole();
    scenario.declare_outage(&fault);
    scenario.load.use_all_nodes();
    // With these timers, a busy machine causes more elections.
    if run.is_long() {
        assert_eq!((whole.dispatcher, whole.epoch), (Some(new), after), "the role stays where it is");
    }
    run.note(format!("followed after {} ms", gap.as_millis()));
    let closed = scenario.close(run);
    let job = closed.jobs.iter().find(|job| job.id == patient).expect("it is in the record");
    assert_eq!((job.state.as_str(), job.attempts.len()), ("succeeded", 1), "its result arrives late: {job:?}");
    run.assert_within("the failover", gap, FAILOVER_LIMIT);
}

fn alone(run: &mut Run) {
    let cut = |cluster: &Cluster, node| proxy(cluster).set_all_of_node(node, Rule::cut());
    out_of_reach(scenario(run, 3), run, cut, |cluster, node| proxy(cluster).set_all_of_node(node, Rule::pass()));
}

fn one_way(run: &mut Run, way: fn(usize, usize) -> (usize, usize)) {
    let set = |cluster: &Cluster, node, rule| {
        cluster.others(node).into_iter().for_each(|other| proxy(cluster).set(way(node, other), rule));
    };
    out_of_reach(
        scenario(run, 3),
        run,
        |cluster, node| set(cluster, node, Rule::cut()),
        |cluster, node| set(cluster, node, Rule::pass()),
    );
}

/// The others don't hear the dispatcher, but it hears them.
fn one_way_out(run: &mut Run) {
    one_way(run, |node, other| (node, other));
}

/// The dispatcher does not hear the others, but they hear it.
fn one_way_in(run: &mut Run) {
    one_way(run, |node, other| (other, node));
}

fn isolate_all(run: &mut Run) {
    let mut scenario = scenario(run, 3);
    let epoch = scenario.cluster.dispatcher().1;
    let from = scenario.cluster.now();
    proxy(&scenario.cluster).set_all(Rule::cut());
    scenario.cluster.until("the end of the dispatcher role", |cluster| {
        (0..3).all(|node| cluster.view(node).is_some_and(|view| view.dispatcher.is_none())).then_some(())
    });
    refuse(&scenario.cluster, &[0, 1, 2]);
    let healed = tokio::time::Instant::now();
    proxy(&scenario.cluster).set_all(Rule::pass());
    scenario.heal();
    let (_, after) = scenario.cluster.dispatcher();
    let back = healed.elapsed();
    scenario.cluster.await_whole();
    scenario.declare_outage_of_all(from);
    run.note(format!("a dispatcher {} ms after the heal, epoch {epoch} became {after}", back.as_millis()));
    scenario.close(run);
    run.assert_within("the election after the heal", back, FAILOVER_LIMIT);
}

/// Returns the numbers of the voters.
fn voters(cluster: &Cluster) -> Vec<usize> {
    let table = cluster.nodes[0].read("/v1/nodes").unwrap_or_default();
    let rows = table["nodes"].as_array().into_iter().flatten().filter(|row| row["voter"] == true);
    let names: Vec<&str> = rows.filter_map(|row| row["name"].as_str()).collect();
    (0..cluster.nodes.len()).filter(|number| names.contains(&cluster.nodes[*number].name.as_str())).collect()
}

/// Two sides that don't hear each other, and one node that hears both. The side of the dispatcher has a majority with
/// it.
fn bridge(run: &mut Run) {
    let mut scenario = scenario(run, 5);
    let voters = scenario.cluster.until("five voters", |cluster| Some(voters(cluster)).filter(|all| all.len() == 5));
    let (old, epoch) = scenario.cluster.dispatcher();
    let others: Vec<usize> = voters.iter().copied().filter(|node| *node != old).collect();
    let middle = others[0];
    let rest: Vec<usize> = (0..5).filter(|node| ![old, middle, others[1]].contains(node)).collect();
    let (near, far) = ([old, rest[0]], [others[1], rest[1]]);
    let ways: Vec<(usize, usize)> =
        near.iter().flat_map(|a| far.iter().flat_map(move |b| [(*a, *b), (*b, *a)])).collect();
    scenario.load.avoid_all(&far);
    scenario.await_acknowledged(20);
    let faults = far.map(|node| scenario.inject(node, |_| ()));
    ways.iter().for_each(|way| proxy(&scenario.cluster).set(*way, Rule::cut()));
    let gap = scenario.gap(&faults[0]);
    scenario.run_load_for(PARTITION_TIME);
    let seen = scenario.cluster.dispatcher_of(&[near[0], near[1], middle]);
    ways.iter().for_each(|way| proxy(&scenario.cluster).set(*way, Rule::pass()));
    scenario.heal();
    let whole = scenario.cluster.await_whole();
    faults.iter().for_each(|fault| scenario.declare_outage(fault));
    scenario.load.use_all_nodes();
    run.note(format!("{} voters; epoch {epoch} became {}", voters.len(), whole.epoch));
    scenario.close(run);
    assert_eq!(seen, (old, epoch), "a majority heard the dispatcher all the time");
    assert_eq!((whole.dispatcher, whole.epoch), (Some(old), epoch), "the role stays where it is");
    run.assert_within("the first acknowledgement", gap, FAILOVER_LIMIT);
}

fn cable(run: &mut Run, verdict: &str) {
    let laid = Namespaces::lay(3).and_then(|wires| {
        // Checks early whether nftables works.
        wires.cut(0, verdict).and_then(|()| wires.heal(0)).map(|()| wires)
    });
    let wires = laid.unwrap_or_else(|why| panic!("this needs root and the packages iproute2 and nftables: {why}"));
    let scenario =
        Scenario::start(run, 3, Options { places: wires.places(), shipped_timers: true, ..Options::default() });
    let cut = |_: &Cluster, node| wires.cut(node, verdict).expect("it could be cut before");
    out_of_reach(scenario, run, cut, |_, node| wires.heal(node).expect("it could be healed before"));
}

/// Drops packets silently.
pub(crate) fn dropped(run: &mut Run) {
    cable(run, "drop");
}

/// Rejects packets with an ICMP message.
pub(crate) fn rejected(run: &mut Run) {
    cable(run, "reject");
}
