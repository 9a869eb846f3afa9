//! Committing journal records and waiting until this node has applied them.

use crate::http::problem::{FOREIGN_JOB, Problem, ProblemKind};
use crate::{Api, audit, premises, queue_access};
use relais_protocol::feature::Feature;
use relais_protocol::ids::{Index, JobId};
use relais_protocol::record::{Committed, Outcome, Record, Refusal};
use std::time::Duration;

/// How long a response waits until this node has applied the change.
const APPLY_TIME_MAX: Duration = Duration::from_millis(500);
/// How long a refusal waits for the audit trail. A node can be behind just after a failover.
const TRAIL_TIME_MAX: Duration = Duration::from_secs(2);

/// Commits the record of a request. A refusal becomes a problem, unless an earlier try of the same request has made the
/// change: a cancel must not be told that the job has already ended, if it ended the job itself.
pub(crate) async fn commit(api: &Api, record: Record) -> Result<(Outcome, Index), Problem> {
    let committed = commit_all(api, vec![record]).await?;
    if changes_despite_refusal(api, &committed).await.is_some() {
        return Ok((Outcome::Done, committed.index));
    }
    only_outcome(committed)
}

/// Like [`commit`], and then waits a moment until this node has applied the change, so that the response shows it.
pub(crate) async fn commit_and_wait(api: &Api, record: Record) -> Result<(), Problem> {
    let (_, index) = commit(api, record).await?;
    wait_until_applied(api, index).await;
    Ok(())
}

/// If a record was refused, returns the number of changes that the request has made in all its tries.
pub(crate) async fn changes_despite_refusal(api: &Api, committed: &Committed) -> Option<u64> {
    // The ledger may have answered with the other queue's job, which the trail counts as a change.
    let taken = Outcome::Refused(Refusal::UniqueHeld(FOREIGN_JOB));
    committed.outcomes.each.iter().find(|outcome| matches!(outcome, Outcome::Refused(_)) && **outcome != taken)?;
    drop(
        tokio::time::timeout(api.backend.limit(TRAIL_TIME_MAX), api.backend.wait_until_applied(committed.index)).await,
    );
    audit::changes_made(api)
}

/// The outcome of a single record. A refusal becomes a problem.
pub(crate) fn only_outcome(mut committed: Committed) -> Result<(Outcome, Index), Problem> {
    match committed.outcomes.each.pop() {
        Some(Outcome::Refused(refusal)) => Err(refusal.into()),
        Some(outcome) => Ok((outcome, committed.index)),
        None => Err(Problem::new(ProblemKind::Internal, "a committed record has no outcome")),
    }
}

/// Commits records and returns their outcomes. It is a problem if one of the request's [`premises`] is no longer true.
pub(crate) async fn commit_all(api: &Api, records: Vec<Record>) -> Result<Committed, Problem> {
    let committed = commit_guarded(api, records).await?;
    for outcome in &committed.outcomes.each {
        if let Outcome::Refused(refusal @ (Refusal::AccessEnded | Refusal::PremiseChanged)) = outcome {
            return Err(refusal.clone().into());
        }
    }
    Ok(committed)
}

/// Like [`commit_all`], but a false premise shows only in the outcomes.
pub(crate) async fn commit_guarded(api: &Api, records: Vec<Record>) -> Result<Committed, Problem> {
    queue_access::check_reach(api, &records)?;

    let own: Vec<Option<JobId>> = records.iter().map(own_id).collect();
    let guard = premises::guard(queue_access::premises_of(&records));
    let mut committed = audit::propose(api, guard, records).await?;
    for (own, outcome) in own.into_iter().zip(&mut committed.outcomes.each) {
        // If this node had to send the records again, the ledger may already know the id. That is not a duplicate
        // submit.
        match outcome {
            Outcome::Submitted { id, deduplicated, .. } => *deduplicated &= own != Some(*id),
            Outcome::Grouped { id, deduplicated, .. } => *deduplicated &= own != Some(id.as_job()),
            _ => {}
        }
    }
    queue_access::hide_foreign_jobs(api, &mut committed.outcomes.each).await;
    Ok(committed)
}

/// Commits records. The first refusal becomes a problem.
pub(crate) async fn commit_or_fail(api: &Api, records: Vec<Record>) -> Result<Index, Problem> {
    let committed = commit_all(api, records).await?;
    for outcome in committed.outcomes.each {
        if let Outcome::Refused(refusal) = outcome {
            return Err(refusal.into());
        }
    }
    Ok(committed.index)
}

/// Refuses the field at `pointer` while the cluster can't use it.
pub(crate) fn check_feature(api: &Api, feature: Option<Feature>, pointer: &str) -> Result<(), Problem> {
    let Some(feature) = feature else { return Ok(()) };
    let allowed = api.backend.ledger().check_feature(feature, api.backend.now());
    allowed.map_err(|detail| Problem::of_field(ProblemKind::Conflict, pointer, detail))
}

/// The job or group id that a submit brings along.
fn own_id(record: &Record) -> Option<JobId> {
    match record {
        Record::Submit(submit) => Some(submit.id),
        Record::SubmitGroup(submit) => Some(submit.id.as_job()),
        _ => None,
    }
}

/// Waits a moment until this node has applied `index`, so that the response shows the change.
pub(crate) async fn wait_until_applied(api: &Api, index: Index) {
    if api.backend.ledger().applied() < index {
        drop(tokio::time::timeout(api.backend.limit(APPLY_TIME_MAX), api.backend.wait_until_current()).await);
    }
}

/// The problem if the dispatcher's reply does not belong to the call.
pub(crate) fn unexpected_reply() -> Problem {
    Problem::new(ProblemKind::Internal, "the dispatcher's reply doesn't match the request")
}
