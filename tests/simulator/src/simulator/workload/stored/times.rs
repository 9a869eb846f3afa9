//! The workflow with a schedule. The dispatcher's core fires its times, and this module works out which of them need a run.

use super::starts::{Starts, Work};
use crate::rng::Rng;
use relais_core::ledger::Ledger;
use relais_protocol::record::{Outcome, Record};
use relais_protocol::schedules::schedule::Overlap;
use relais_protocol::time::UnixMs;
use relais_workflow::ValidWorkflow;
use serde_json::json;
use std::collections::BTreeSet;

/// The distance between two scheduled times.
pub(super) const PERIOD_MS: u64 = 3_000;

pub(super) struct Times {
    pub(super) workflow: ValidWorkflow,
    /// The times that were recorded as missed or skipped, in ms.
    excused: BTreeSet<u64>,
}

impl Times {
    pub(super) fn new(rng: &mut Rng) -> Self {
        let schedule = json!({
            "cron": format!("*/{} * * * * *", PERIOD_MS / 1_000),
            "overlap": rng.pick(&["allow", "forbid", "replace", "queue"]),
            // With `all`, a clock that jumps by an hour would make more runs than there is time for.
            "missed": rng.pick(&["skip", "once"]),
        });
        Self { workflow: super::workflow(rng, "timed", &json!({"schedule": schedule})), excused: BTreeSet::new() }
    }

    pub(super) fn observe(&mut self, record: &Record, outcome: &Outcome, starts: &mut Starts) {
        let schedule = &self.workflow.schedule;
        let (Record::ScheduleFired(due) | Record::ScheduleMissed(due, _)) = record else { return };
        if due.name != schedule.name {
            return;
        }

        let time = due.scheduled_at;
        match (record, outcome) {
            (_, Outcome::Submitted { id, .. }) => starts.add_run(Work::ScheduledTime(time), *id),
            (Record::ScheduleMissed(_, count), Outcome::Done) => {
                self.excused.extend((0..*count).map(|back| time.0 - back * PERIOD_MS));
            }
            (_, Outcome::Done) if schedule.overlap == Overlap::Forbid => {
                self.excused.insert(time.0);
            }
            _ => {}
        }
    }

    /// Returns the times that the ledger has passed, and that have no excuse.
    pub(super) fn work(&self, ledger: &Ledger) -> Vec<Work> {
        let Some((row, log)) = ledger.schedule(&self.workflow.schedule.name) else { return Vec::new() };
        let first = row.created_at.0 / PERIOD_MS + 1;
        let last = log.settled.0 / PERIOD_MS;

        let passed = (first..=last).map(|period| period * PERIOD_MS);
        passed.filter(|time| !self.excused.contains(time)).map(|time| Work::ScheduledTime(UnixMs(time))).collect()
    }
}
