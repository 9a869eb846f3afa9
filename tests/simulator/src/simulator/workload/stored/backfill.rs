//! A backfill of some times of yesterday, beside the scheduled runs of the same workflow.

use super::starts::{Starts, Work};
use super::times::PERIOD_MS;
use crate::rng::Rng;
use crate::simulator::{node, records};
use relais_checkers::Violation;
use relais_core::ledger::Ledger;
use relais_core::planted::is_planted;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::record::Record;
use relais_protocol::time::UnixMs;
use relais_workflow::ValidWorkflow;

const RUNS: u64 = 4;
const DAY_MS: u64 = 24 * 3_600_000;

pub(crate) struct Backfill {
    at: u64,
    parallel: usize,
    /// The oldest time comes first.
    runs: Vec<(JobId, UnixMs)>,
}

impl Backfill {
    pub(super) fn new(rng: &mut Rng, starts: &mut Starts) -> Self {
        let at = rng.range(1_500, 9_000);
        let first_time = (node::wall(0, 0).0 - DAY_MS).next_multiple_of(PERIOD_MS);

        let run = |number: u64| {
            let time = UnixMs(first_time + number * PERIOD_MS);
            // The ids ascend with the times, like those that the API gives.
            (starts.request(at + number, Work::BackfilledTime(time)), time)
        };
        Self { at, parallel: if rng.chance(50) { 1 } else { 2 }, runs: (0..RUNS).map(run).collect() }
    }

    pub(super) fn work(&self) -> impl Iterator<Item = Work> {
        self.runs.iter().map(|(_, time)| Work::BackfilledTime(*time))
    }

    /// Returns the request, from its time until it is committed.
    pub(super) fn request(&self, now: u64, workflow: &ValidWorkflow, starts: &Starts) -> Option<Vec<Record>> {
        if now < self.at || self.work().any(|work| starts.has_run(&work)) {
            return None;
        }

        let distance = self.parallel + usize::from(is_planted("backfill-too-parallel"));
        let record = |(position, (id, time)): (usize, &(JobId, UnixMs))| {
            let after = position.checked_sub(distance).map(|earlier| self.runs[earlier].0);
            records::backfill_run(workflow, *id, *time, after)
        };
        Some(self.runs.iter().enumerate().map(record).collect())
    }

    /// Checks that a run of the backfill begins only when the run `parallel` places before it has ended.
    pub(crate) fn check_order(&self, ledger: &Ledger, job: &Job) -> Option<Violation> {
        let position = self.runs.iter().position(|(id, _)| *id == job.id)?;
        let (earlier, _) = self.runs[position.checked_sub(self.parallel)?];

        // A cancelled run was checked when it began. It may end while a merge has reopened the run before it.
        let has_begun = !job.attempts.is_empty() && job.cancel.is_none();
        let is_its_turn = ledger.job(earlier).is_some_and(|run| run.state.is_terminal());
        (has_begun && !is_its_turn).then(|| Violation {
            property: "backfills-keep-their-order",
            seen: format!("{} has begun, and {earlier} has not ended", job.id),
        })
    }
}
