//! The guards on what the request of a limited token commits. Keys and files are the same for all queues, so a record
//! about one queue can reach the jobs of another.
//!
//! The functions that commit call these guards, and the guards find the caller by themselves. So no route can forget
//! them.

use super::is_foreign;
use crate::http::problem::Problem;
use crate::http::request::Caller;
use crate::jobs::find_match;
use crate::jobs::spec::NewFile;
use crate::{Api, read};
use relais_core::ledger::JobFilter;
use relais_protocol::file::FileHash;
use relais_protocol::ids::JobId;
use relais_protocol::record::{Outcome, Refusal};
use relais_protocol::spec::JobSpec;
use std::collections::BTreeSet;

/// Stands in a refusal for a job that the caller may not see. No job has this id.
pub(crate) const FOREIGN_JOB: JobId = JobId(0);

tokio::task_local! {
    /// The caller whose handler runs, if its token is limited.
    static LIMITED: Option<Caller>;
}

/// Runs the handler of a request with the guards for its caller.
pub(crate) async fn scope<T>(caller: &Caller, handler: impl Future<Output = T>) -> T {
    LIMITED.scope(caller.is_limited().then(|| caller.clone()), handler).await
}

fn limited_caller() -> Option<Caller> {
    LIMITED.try_with(Option::clone).ok().flatten()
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

/// Returns the files that a request names only by their hash, although no job or schedule of the caller's queues has
/// them.
/// A hash is no secret, so it must not be enough to get the content.
pub(crate) async fn foreign_files(api: &Api, files: &[NewFile]) -> Result<BTreeSet<FileHash>, Problem> {
    let Some(caller) = limited_caller() else { return Ok(BTreeSet::new()) };
    let mut foreign: BTreeSet<FileHash> =
        files.iter().filter(|new| new.content.is_none() && new.file.size > 0).map(|new| new.file.sha256).collect();
    for sent in files.iter().filter(|new| new.content.is_some()) {
        foreign.remove(&sent.file.sha256);
    }
    if foreign.is_empty() {
        return Ok(foreign);
    }
    let mut has_found_all = |spec: &JobSpec| {
        let specs = [Some(spec), spec.options().on_complete.as_deref()].into_iter().flatten();
        let own = specs.filter(|spec| caller.may_use(spec.queue.as_str())).filter_map(JobSpec::split_payload);
        for file in own.flat_map(|(files, _)| files).filter(|file| file.size > 0) {
            foreign.remove(&file.sha256);
        }
        foreign.is_empty()
    };
    let are_in_schedules = api.backend.ledger().schedules().any(|(row, _)| has_found_all(&row.schedule.job));
    if !are_in_schedules {
        let filter = JobFilter { queues: caller.details.queues.clone(), ..JobFilter::default() };
        find_match(api, &filter, |job| has_found_all(&job.spec)).await?;
    }
    Ok(foreign)
}
