//! A service that gets a version which becomes healthy and then crashes. In the end, all instances have the good one again.

use super::{FOR_EVER_MS, service};
use crate::simulator::node::Node;
use relais_core::ledger::Ledger;
use relais_protocol::jobs::job::Job;
use relais_protocol::record::Record;
use relais_protocol::schedules::schedule::ScheduleSet;
use relais_protocol::services::deploy::{DeployCause, DeployState};
use serde_json::json;

const NAME: &str = "rolling-back";
const CRASH_AFTER_MS: u64 = 2_500;

pub(super) fn good_version() -> ScheduleSet {
    service(NAME, json!({"count": 2}), FOR_EVER_MS)
}

/// Returns whether an instance will crash before it is proven.
pub(super) fn is_broken(job: &Job) -> bool {
    job.spec.options().labels.contains_key("broken")
}

/// Returns the record that sets the broken version, once the first deploy has succeeded.
pub(super) fn broken_deploy(ledger: &Ledger) -> Option<Record> {
    let [first] = ledger.service(NAME)?.0.deploys() else { return None };
    if first.state != DeployState::Succeeded {
        return None;
    }

    let broken = service(NAME, json!({"count": 2, "labels": {"broken": "yes"}}), CRASH_AFTER_MS);
    Some(Record::ScheduleSet(Box::new(broken)))
}

pub(super) fn is_rolled_back(ledger: &Ledger) -> bool {
    let newest = ledger.service(NAME).and_then(|(row, _)| row.deploys().last());
    newest.is_some_and(|deploy| matches!(deploy.cause, DeployCause::AutomaticRollback(_)))
}

/// Says how the processes differ from the good version.
pub(super) fn difference(nodes: &[Node]) -> Option<String> {
    let mut running: Vec<_> = nodes.iter().flat_map(|node| node.worker_state.instances_of(NAME)).collect();
    running.sort_unstable();
    (running != [(1, FOR_EVER_MS), (2, FOR_EVER_MS)])
        .then(|| format!("the instances and their commands are {running:?}"))
}
