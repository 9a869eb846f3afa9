//! Recognizes the entries in which the late result of a lost attempt overrules the failure of its job.

use relais_core::ledger::{Effects, Event, Ledger};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::{ErrorKind, Job};
use relais_protocol::record::{Batch, Outcome, Record};

fn has_overruled_loss(job: &Job) -> bool {
    let earlier_errors = job.endings.iter().filter(|ending| ending.rerun == job.rerun).flat_map(|ending| &ending.error);
    earlier_errors.map(|error| error.kind).any(|kind| match kind {
        ErrorKind::Lost | ErrorKind::LostTooOften => true,
        ErrorKind::Cancelled => job.runs_at_most_once(),
        _ => false,
    })
}

/// Returns the jobs whose state an entry changed, if it accepted a late result. `ledger` has just applied the entry.
pub(crate) fn changed_by_late_results(ledger: &Ledger, batch: &Batch, applied: &Effects) -> Vec<JobId> {
    let accepted =
        batch.records.iter().zip(&applied.outcomes.each).filter(|(_, outcome)| !matches!(outcome, Outcome::Refused(_)));
    let mut ended = accepted.flat_map(|(record, _)| match record {
        Record::Finish(finish) => vec![finish.job],
        Record::LeaseEnd(end) | Record::LeaseEndWith(end, _) => vec![end.job],
        Record::LeaseEnds(ends) => ends.iter().map(|end| end.job).collect(),
        _ => Vec::new(),
    });
    if !ended.any(|id| ledger.job(id).is_some_and(|job| has_overruled_loss(&job))) {
        return Vec::new();
    }

    let changed = |event: &Event| if let Event::State { job, .. } = event { Some(*job) } else { None };
    applied.events.iter().filter_map(changed).collect()
}
