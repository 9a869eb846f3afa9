//! The checks of what the request of a limited token commits. Keys and files are the same for all queues, so a record
//! about one queue can reach the jobs of another.
//!
//! The functions that commit call these checks, and the checks find the caller by themselves. So no route can forget
//! them.

use super::{is_foreign, refused};
use crate::http::problem::{FOREIGN_JOB, Problem};
use crate::http::request::Caller;
use crate::{Api, read};
use relais_protocol::access::guard::Premise;
use relais_protocol::ids::JobId;
use relais_protocol::record::{Outcome, Record, Refusal};
use relais_protocol::schedules::schedule::ScheduleName;
use relais_protocol::workflows::workflow::RunChange;
use std::collections::BTreeSet;

tokio::task_local! {
    /// The caller whose handler runs, if its token is limited.
    static LIMITED: Option<Caller>;
}

/// Runs the handler of a request with the checks for its caller.
pub(crate) async fn scope<T>(caller: &Caller, handler: impl Future<Output = T>) -> T {
    LIMITED.scope(caller.is_limited().then(|| caller.clone()), handler).await
}

/// Returns the caller whose handler runs, if its token is limited.
pub(crate) fn limited_caller() -> Option<Caller> {
    LIMITED.try_with(Option::clone).ok().flatten()
}

/// Refuses to start or continue a run that calls or waits for a workflow of other queues.
pub(crate) fn check_reach(api: &Api, records: &[Record]) -> Result<(), Problem> {
    let Some(caller) = limited_caller() else { return Ok(()) };
    let ledger = api.backend.ledger();
    let run_of = |record: &Record| match record {
        Record::ScheduleTriggered { name, .. } => Some(ledger.workflow(name.as_str())?.job.clone()),
        Record::Run(record) => {
            let RunChange::Continue(fields) = &record.change else { return None };
            Some(ledger.job(record.run)?.spec_in(fields))
        }
        _ => None,
    };

    let is_allowed = records.iter().filter_map(run_of).all(|run| caller.may_use_all(&ledger.reached_queues(&run)));
    if is_allowed { Ok(()) } else { Err(refused(&caller)) }
}

/// Returns the premises that the schedules, workflows and services of these records are within the caller's queues. Unlike the id
/// of a job, a name can pass to another queue before the commit.
pub(crate) fn premises_of(records: &[Record]) -> Vec<Premise> {
    let names: BTreeSet<&ScheduleName> = records.iter().filter_map(schedule_of).collect();
    let within = |name: &ScheduleName| Some(Premise::WithinQueues(name.clone(), limited_caller()?.details.queues));
    names.into_iter().filter_map(within).collect()
}

fn schedule_of(record: &Record) -> Option<&ScheduleName> {
    match record {
        Record::ScheduleSet(set) => Some(&set.schedule.name),
        Record::ScheduleTriggered { name, .. }
        | Record::SchedulePaused { name, .. }
        | Record::ScheduleRemoved(name)
        | Record::ScheduleRenamed { from: name, .. }
        | Record::ServiceRestarted(name)
        | Record::ServiceRolledBack(name, _) => Some(name),
        _ => None,
    }
}

/// The job that an outcome names besides the one of its record.
fn other_job(outcome: &Outcome) -> Option<JobId> {
    match outcome {
        Outcome::Submitted { id, deduplicated: true, .. } => Some(*id),
        Outcome::Grouped { id, deduplicated: true, .. } => Some(id.as_job()),
        Outcome::Refused(
            Refusal::KeyReused(id)
            | Refusal::UniqueHeld(id)
            | Refusal::Overlaps(id)
            | Refusal::JobNeeded(id)
            | Refusal::ParentEnded(id, _),
        ) => Some(*id),
        _ => None,
    }
}

/// Turns each outcome that names a job of another queue into a refusal that does not.
pub(crate) async fn hide_foreign_jobs(api: &Api, outcomes: &mut [Outcome]) {
    let Some(caller) = limited_caller() else { return };
    if outcomes.iter().all(|outcome| other_job(outcome).is_none()) {
        return;
    }
    read::refresh(api, false).await;
    for outcome in outcomes {
        if other_job(outcome).is_some_and(|id| is_foreign(api, &caller, id)) {
            *outcome = Outcome::Refused(match outcome {
                Outcome::Refused(Refusal::KeyReused(_)) => Refusal::KeyReused(FOREIGN_JOB),
                Outcome::Refused(Refusal::UniqueHeld(_)) => Refusal::UniqueHeld(FOREIGN_JOB),
                Outcome::Refused(_) => Refusal::JobNeeded(FOREIGN_JOB),
                _ => Refusal::UniqueHeld(FOREIGN_JOB),
            });
        }
    }
}
