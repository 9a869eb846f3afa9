//! The secrets and checkpoints of jobs that run on external workers.

use crate::commit::{check_rules, commit_all, unexpected_reply};
use crate::http::problem::Problem;
use crate::{Api, read};
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::job::{ErrorKind, Job, JobError};
use relais_protocol::job_checkpoint::{CHECKPOINT_BYTES_MAX, JobCheckpoint};
use relais_protocol::lease::{LeaseEnd, LeaseOutcome};
use relais_protocol::message::{AttemptInput, Call, Reply};
use relais_protocol::record::{JOB_CHECKPOINTS_SINCE, Record};
use relais_protocol::secret::{Plaintext, needs_opening, references};
use relais_worker::mask::valid_json;

/// Returns the input of a leased attempt. Without one, the attempt is ended, and its worker must not get the job.
pub(super) async fn of(api: &Api, job: &Job, fence: Fence) -> Option<AttemptInput> {
    let may_resume = fence.number() > 1 && check_rules(api, JOB_CHECKPOINTS_SINCE, "").is_ok();
    if !may_resume && !needs_opening(&job.spec.payload) {
        return Some(AttemptInput::default());
    }
    let how = match api.backend.ask_dispatcher(Call::AttemptInput(job.id, fence)).await {
        Ok(Reply::AttemptInput(Ok(input))) => return Some(*input),
        Ok(Reply::AttemptInput(Err(message))) => LeaseOutcome::Failed(JobError { kind: ErrorKind::Spawn, message }),
        _ => LeaseOutcome::Released,
    };
    // If this fails, the lease expires.
    drop(commit_all(api, vec![Record::LeaseEnd(Box::new(LeaseEnd { job: job.id, fence, how }))]).await);
    None
}

/// Masks the secrets of a job in a text of its worker.
pub(super) async fn masked(
    api: &Api,
    job: JobId,
    fence: Fence,
    text: Option<String>,
) -> Result<Option<String>, Problem> {
    let Some(text) = text else { return Ok(None) };
    let has_secrets = |job: &Job| !references(&job.spec.payload).is_empty();
    let running = api.backend.ledger().running_job(job, fence).map(|(job, _)| has_secrets(job));
    if running.is_none() {
        read::refresh(api, false).await;
    }
    if !running.unwrap_or_else(|| api.backend.ledger().job(job).is_some_and(|job| has_secrets(&job))) {
        return Ok(Some(text));
    }
    match api.backend.ask_dispatcher(Call::Mask(job, Plaintext(text))).await? {
        Reply::Masked(text) => Ok(Some(text)),
        _ => Err(unexpected_reply()),
    }
}

/// Masks the secrets of a job in its result or error.
pub(super) async fn masked_outcome(
    api: &Api,
    job: JobId,
    fence: Fence,
    how: LeaseOutcome,
) -> Result<LeaseOutcome, Problem> {
    Ok(match how {
        LeaseOutcome::Completed { result } => {
            LeaseOutcome::Completed { result: masked(api, job, fence, result).await?.map(valid_json) }
        }
        LeaseOutcome::Failed(JobError { kind, message }) => LeaseOutcome::Failed(JobError {
            kind,
            message: masked(api, job, fence, Some(message)).await?.unwrap_or_default(),
        }),
        LeaseOutcome::Released | LeaseOutcome::Expired => how,
    })
}

/// Checks the checkpoint of a heartbeat.
pub(super) fn check_checkpoint(api: &Api, text: &str) -> Result<(), Problem> {
    if text.len() > CHECKPOINT_BYTES_MAX {
        return Err(Problem::invalid_field("/checkpoint", "is longer than 4 KiB; send only the position of the work"));
    }
    check_rules(api, JOB_CHECKPOINTS_SINCE, "/checkpoint")
}

/// Passes the checkpoint of a heartbeat to the dispatcher.
pub(super) async fn save_checkpoint(api: &Api, job: JobId, fence: Fence, text: Option<String>) -> Result<(), Problem> {
    if let Some(text) = masked(api, job, fence, text).await? {
        api.backend.ask_dispatcher(Call::JobCheckpoints(vec![JobCheckpoint { job, fence, number: 0, text }])).await?;
    }
    Ok(())
}
