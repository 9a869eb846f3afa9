//! F9: a wrong wall clock. Leases are unaffected, the node table names the skew, a dispatcher with a wrong clock hands
//! over its role, and a schedule of every second runs each of its times once.

use super::{Fault, Run, Scenario, Variant};
use crate::cluster::Options;
use crate::cluster::schedules::{body, missing_and_repeated_slots};
use serde_json::json;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

const HOUR_MS: i64 = 3_600_000;
/// How much a drifting clock gains in each step, in ms.
const DRIFT_MS: i64 = 50;
/// How long a clock stays wrong. In a long run that is longer than a lease and the second after it.
const FAULT_TIME_QUICK: Duration = Duration::from_secs(2);
const FAULT_TIME: Duration = Duration::from_secs(6);
/// The schedule that is checked, and the limit by which a run may be early, in ms.
const SCHEDULE: &str = "each-second";
const AHEAD_MAX_MS: u64 = 60_000;
/// The test variable that shifts a node's clock.
const CLOCK_FILE: &str = "RELAIS_TEST_CLOCK_FILE";

/// Wrong wall clocks.
pub(crate) const F9: Fault = Fault {
    id: "F9",
    title: "clock +1 h, −1 h, drifting",
    variants: &[Variant::timed("ahead", ahead), Variant::timed("behind", behind), Variant::timed("drifting", drifting)],
};

fn ahead(run: &mut Run) {
    wrong(run, 0, |_| HOUR_MS);
}

fn behind(run: &mut Run) {
    wrong(run, 1, |_| -HOUR_MS);
}

fn drifting(run: &mut Run) {
    let node = run.number % 2;
    wrong(run, node, |look| DRIFT_MS * look);
}

fn set(file: &Path, ms: i64) {
    std::fs::write(file, ms.to_string()).expect("the clock's file can be written");
}

/// Returns the reason that `reader` reports for a node, if it is about the clock.
fn reason(scenario: &Scenario, reader: usize, node: usize) -> Option<String> {
    let row = scenario.cluster.nodes[reader].read(&format!("/v1/nodes/{}", scenario.cluster.nodes[node].name))?;
    row["reason"].as_str().filter(|reason| reason.contains("clock")).map(str::to_owned)
}

fn wrong(run: &mut Run, node: usize, skew: fn(i64) -> i64) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    set(file.path(), 0);
    let env = vec![(node, CLOCK_FILE, file.path().display().to_string())];
    let mut scenario = Scenario::start(run, 3, Options { env, ..Options::default() });
    scenario.await_work_everywhere();
    scenario.cluster.nodes[2].set_schedule(SCHEDULE, &body(SCHEDULE, "* * * * * *", "all", "allow", &json!({})));
    let before = scenario.cluster.dispatcher();
    let began = Instant::now();
    let mut told: [Option<(Duration, String)>; 3] = [None, None, None];
    let (mut look, time) = (0, run.size(FAULT_TIME_QUICK, FAULT_TIME));
    scenario.cluster.until("all nodes to tell of the wrong clock", |_| {
        look += 1;
        set(file.path(), skew(look));
        for (reader, told) in told.iter_mut().enumerate() {
            let said = || reason(&scenario, reader, node).map(|reason| (began.elapsed(), reason));
            *told = told.take().or_else(said);
        }
        (told.iter().all(Option::is_some) && began.elapsed() > time).then_some(())
    });
    let (took, reason) = told.into_iter().flatten().max().expect("three of them");
    if before.0 == node {
        let (next, _) = scenario.cluster.successor(before.0, before.1);
        run.note(format!("the role went to n{}", next + 1));
    } else {
        assert_eq!(scenario.cluster.dispatcher(), before, "there was no other election");
    }
    let now = scenario.cluster.now().0;
    let ahead = move |slot: u64| slot > now + AHEAD_MAX_MS;
    let warned = scenario.cluster.nodes.iter().filter(|node| node.log().contains("clock")).count();
    assert!(warned > 0, "no log tells of it");
    set(file.path(), 0);
    scenario.cluster.until("the end of the clock warnings", |_| {
        (0..3).all(|reader| self::reason(&scenario, reader, node).is_none()).then_some(())
    });
    scenario.cluster.until("a slot for each second of the fault", |cluster| {
        (cluster.nodes[2].slots(SCHEDULE).len() as u64 >= time.as_secs()).then_some(())
    });
    scenario.cluster.nodes[2].pause_schedule(SCHEDULE, true);
    let slots = scenario.cluster.nodes[2].slots(SCHEDULE);
    let (left_out, twice) = missing_and_repeated_slots(&slots);
    assert_eq!((left_out, twice), (Vec::new(), Vec::new()), "each slot is fired once");
    let early = slots.keys().filter(|slot| ahead(slot.0)).count();
    assert_eq!(early, 0, "slots were fired before their time");
    // The checkers only know jobs that the clients submitted.
    scenario.cluster.nodes[2].forget_jobs(SCHEDULE);
    scenario.heal();
    run.note(format!("told by all after {} ms: {reason}", took.as_millis()));
    // No node had an outage, so in a long run every lost or restarted attempt is a failure.
    scenario.close(run);
}
