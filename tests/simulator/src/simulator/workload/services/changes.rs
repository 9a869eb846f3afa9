//! A service whose command and count change during the faults. In the end, exactly the instances of its last definition run.

use super::{FOR_EVER_MS, service};
use crate::rng::Rng;
use crate::simulator::node::Node;
use relais_core::ledger::Ledger;
use relais_protocol::record::Record;
use relais_protocol::schedules::schedule::ScheduleSet;
use serde_json::json;

const NAME: &str = "changing";
const CHANGES: usize = 3;

/// The definitions of the service, oldest first.
#[derive(Default)]
pub(super) struct ChangingService {
    revisions: Vec<Revision>,
}

struct Revision {
    at: u64,
    count: u32,
    /// The duration in its command, by which a process shows its version.
    script_ms: u64,
    set: ScheduleSet,
}

impl Revision {
    fn new(rng: &mut Rng, at: u64, script_ms: u64) -> Self {
        let count = rng.pick(&[1, 2, 3, 4]).unwrap_or(1);
        Self { at, count, script_ms, set: service(NAME, json!({"count": count}), script_ms) }
    }
}

impl ChangingService {
    pub(super) fn new(rng: &mut Rng) -> Self {
        let mut at = 0;
        let mut script_ms = FOR_EVER_MS;
        let mut revisions = Vec::new();

        for _ in 0..=CHANGES {
            revisions.push(Revision::new(rng, at, script_ms));
            at += rng.range(1_000, 4_500);
            // Otherwise only the count changes, and the instances can stay.
            if rng.chance(70) {
                script_ms += 1;
            }
        }
        Self { revisions }
    }

    /// Returns the record that sets the current definition, unless the ledger has that, and the feature that it uses.
    pub(super) fn change(&self, ledger: &Ledger, now: u64) -> Option<(Record, &'static str)> {
        let wanted = self.revisions.iter().rfind(|revision| revision.at <= now)?;
        let feature = match ledger.service(NAME) {
            None => "service: created",
            Some((row, _)) if row.schedule.job != wanted.set.schedule.job => "service: command changed",
            Some((_, stored)) if stored.count != Some(wanted.count) => "service: count changed",
            Some(_) => return None,
        };
        Some((Record::ScheduleSet(Box::new(wanted.set.clone())), feature))
    }

    /// Says how the processes differ from the last definition.
    pub(super) fn difference(&self, nodes: &[Node]) -> Option<String> {
        let last = self.revisions.last()?;
        let wanted: Vec<_> = (1..=last.count).map(|number| (number, last.script_ms)).collect();

        let mut running: Vec<_> = nodes.iter().flat_map(|node| node.worker_state.instances_of(NAME)).collect();
        running.sort_unstable();
        (running != wanted).then(|| format!("the instances and their commands are {running:?}, not {wanted:?}"))
    }
}
