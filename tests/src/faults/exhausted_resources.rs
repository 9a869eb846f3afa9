//! F35: a process without free file descriptors, and an actor that panics again and again.

use super::{Fault, Run, Scenario, Variant};
use crate::cluster::Options;
use crate::cluster::program::has_planted_bugs;
use crate::cluster::wait::{look_for, until};
use std::net::TcpStream;
use std::time::Duration;

/// A shell command that limits the node's open files.
const FILES: &str = "ulimit -n 256; exec \"$@\"";
/// The number of idle connections.
const CONNECTIONS: usize = 400;
/// The exit code of a node that can't keep an actor running.
const EXIT_SOFTWARE: i32 = 70;
const LIMIT: Duration = Duration::from_secs(40);
const LATER_SUBMITS: usize = 60;

/// Exhausted file descriptors, and an actor that panics at each start.
pub(crate) const F35: Fault = Fault {
    id: "F35",
    title: "`ulimit -n 256`; an actor that panics again and again",
    variants: &[
        Variant::timed("descriptors", descriptors),
        Variant::timed("panics, dispatcher", |run| panics(run, true)),
        Variant::timed("panics, follower", |run| panics(run, false)),
    ],
};

/// Returns whether a node is ready. A node that does not answer is not.
fn is_ready(scenario: &Scenario, node: usize) -> bool {
    scenario.cluster.nodes[node].ask("GET", "/readyz", "").is_some_and(|answer| answer.status == 200)
}

fn descriptors(run: &mut Run) {
    let mut scenario = Scenario::start(run, 3, Options { slots: 16, ..Options::default() });
    let (dispatcher, _) = scenario.cluster.dispatcher();
    let poor = scenario.cluster.others(dispatcher)[run.number % 2];
    scenario.load.avoid(poor);
    let fault = scenario.inject(poor, |node| {
        node.kill();
        node.under = ["sh", "-c", FILES, "sh"].map(str::to_owned).to_vec();
        node.start();
    });
    scenario.cluster.await_whole();
    let open = scenario.cluster.nodes[poor].figure("process_open_fds");
    let addr = scenario.cluster.nodes[poor].http;
    let held: Vec<TcpStream> = (0..CONNECTIONS).filter_map(|_| TcpStream::connect(addr).ok()).collect();
    until("a probe that is red", LIMIT, || (!is_ready(&scenario, poor)).then_some(()));
    let said = scenario.cluster.until("a clear error", |cluster| {
        let log = cluster.nodes[poor].log();
        log.lines().find(|line| line.contains("file descriptors are in use")).map(str::to_owned)
    });
    run.note(format!("of 256 descriptors {open:?} are in use at rest; under the flood: {said}"));
    scenario.await_acknowledged(LATER_SUBMITS);
    assert!(scenario.cluster.nodes[poor].runs(), "the node still runs");
    drop(held);
    until("a probe that is green again", LIMIT, || is_ready(&scenario, poor).then_some(()));
    scenario.load.use_all_nodes();
    scenario.cluster.await_whole();
    scenario.declare_outage(&fault);
    scenario.heal();
    let _ = scenario.close(run);
}

fn panics(run: &mut Run, dispatcher: bool) {
    assert!(has_planted_bugs(), "this needs a program with the feature `planted`: unset RELAIS_BIN");
    let mut scenario = Scenario::start(run, 3, Options { slots: 16, ..Options::default() });
    let (leader, epoch) = scenario.cluster.dispatcher();
    let hit = if dispatcher { leader } else { scenario.cluster.others(leader)[run.number % 2] };
    scenario.load.avoid(hit);
    let fault = scenario.inject(hit, |node| {
        node.kill();
        node.env.push(("RELAIS_PLANTED".to_owned(), "dispatcher-panics".to_owned()));
        node.start();
    });
    let mut reds = 0;
    let ended = look_for(LIMIT, || {
        let answer = scenario.cluster.nodes[hit].ask("GET", "/readyz", "");
        assert!(answer.as_ref().is_none_or(|answer| answer.status != 200) || reds == 0, "green again while it dies");
        reds += usize::from(answer.is_some_and(|answer| answer.text().contains("dispatcher: died")));
        (!scenario.cluster.nodes[hit].runs()).then_some(())
    });
    assert!(ended.is_some(), "it half-lives");
    let ended = scenario.cluster.nodes[hit].reap(Duration::from_secs(1));
    assert_eq!(ended.code(), Some(EXIT_SOFTWARE), "its end: {ended}");
    let log = scenario.cluster.nodes[hit].log();
    let pauses: Vec<&str> = log
        .lines()
        .filter(|line| line.contains("an actor died and is being restarted"))
        .filter_map(|line| line.split("pause=").nth(1)?.split_whitespace().next())
        .collect();
    run.note(format!("started again after {pauses:?}, then ended with 70; the probe was red {reds} times"));
    assert!(pauses.len() >= 4 && reds > 0, "{pauses:?}, {reds}");
    if dispatcher {
        let _ = scenario.cluster.successor(leader, epoch);
    }
    scenario.await_acknowledged(LATER_SUBMITS);
    let node = &mut scenario.cluster.nodes[hit];
    node.env.retain(|(name, _)| name != "RELAIS_PLANTED");
    node.start();
    scenario.cluster.await_whole();
    scenario.load.use_all_nodes();
    scenario.declare_outage(&fault);
    scenario.heal();
    let _ = scenario.close(run);
}
