//! After a split, an approval can still ask although the other side has ended its run, or has begun the next round.

use crate::run::state::{JOBS_PER_READ, Source};
use relais_core::ledger::JobFilter;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::Record;
use relais_protocol::workflows::workflow::step_ids;

/// Returns the records that cancel those approvals.
pub(crate) fn cancel_stale_approvals(source: &impl Source) -> Vec<Record> {
    let filter = JobFilter { states: vec![StateName::Running], ..JobFilter::default() };
    let is_stale = |job: &&Job| {
        let JobRole::Approval(step) = job.role() else { return false };
        // A merge can bring a step before its run.
        let Some(run) = source.ledger().job(step.run.id) else { return false };
        let (_, current) = step_ids(run.id, run.round_of(&step.name), &step.name);
        run.state.is_terminal() || current != job.id
    };

    let mut records = Vec::new();
    let mut before = None;
    loop {
        let (jobs, next) = source.ledger().list(&filter, before, JOBS_PER_READ, JOBS_PER_READ);
        let cancel = |job: &Job| Record::Cancel { job: job.id, reason: "the run no longer needs this approval".into() };
        records.extend(jobs.iter().filter(is_stale).map(cancel));
        before = next;
        if before.is_none() {
            return records;
        }
    }
}
