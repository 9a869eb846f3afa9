//! F16: a rolling restart of all nodes under load.

use super::{Fault, Run, Scenario, Variant};
use crate::cluster::Options;
use crate::tier;
use std::time::Duration;

/// The time limit for stopping a node. Its jobs take a second.
const STOP: Duration = Duration::from_secs(30);

/// The longest gap that a handover may cause.
const HANDOVER_LIMIT: Duration = Duration::from_secs(1);

/// A rolling restart.
pub(crate) const F16: Fault =
    Fault { id: "F16", title: "rolling restart under load", variants: &[Variant::timed("", rolling)] };

fn rolling(run: &mut Run) {
    let mut scenario = Scenario::start(run, 3, Options { slots: 16, ..Options::default() });
    let (_, first) = scenario.cluster.dispatcher();
    let mut dispatchers = 0;
    // The role may move to a node that restarts later, or to one that has already restarted.
    for node in 0..3 {
        scenario.await_work_everywhere();
        let (old, epoch) = scenario.cluster.dispatcher();
        let fault = scenario.inject(node, |_| ());
        let status = scenario.cluster.nodes[node].stop(STOP);
        assert!(status.success(), "a node that is told to stop ends well: {status}");
        scenario.cluster.nodes[node].start();
        let whole = scenario.cluster.await_whole();
        scenario.declare_outage(&fault);
        let elections = whole.epoch - epoch;
        dispatchers += elections;
        // If a disk stalls during a handover, another voter times out and is elected. Only the long run has an idle machine.
        let expected = match old == node {
            true => 1..=tier::size(u64::MAX, 1),
            false => 0..=0,
        };
        assert!(
            expected.contains(&elections),
            "{elections} elections: n{} was restarted, n{} was the dispatcher",
            node + 1,
            old + 1
        );
    }
    scenario.heal();
    let (_, last) = scenario.cluster.dispatcher();
    let closed = scenario.close(run);
    let (failed, again) = (closed.verdict.given_up.len(), closed.verdict.sent_again);
    let gap = run.result.unavailable;
    run.note(format!("{failed} failed submits, {again} sent again, epoch {first} to {last}"));
    run.assert_within("the longest wait for an acknowledgement", gap, HANDOVER_LIMIT);
    assert_eq!(last, first + dispatchers, "only the restart of a dispatcher starts a new epoch");
}
