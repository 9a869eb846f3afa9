//! The secrets and checkpoints of jobs that run on external workers.

use crate::commit::{commit_all, unexpected_reply};
use crate::http::problem::{Problem, ProblemKind};
use crate::{Api, read};
use relais_protocol::access::secret::{Plaintext, SealedFor};
use relais_protocol::fields::field;
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::jobs::job::{ErrorKind, Job, JobError};
use relais_protocol::jobs::job_checkpoint::CHECKPOINT_BYTES_MAX;
use relais_protocol::jobs::lease::{LeaseEnd, LeaseOutcome};
use relais_protocol::message::{AttemptInput, Call, Reply};
use relais_protocol::record::Record;
use relais_worker::executor::NewCheckpoint;

/// Returns the input of a leased attempt. Without one, the attempt is ended, and its worker must not get the job.
pub(super) async fn of(
    api: &Api,
    job: &Job,
    fence: Fence,
    is_repeatable: bool,
) -> Result<Option<AttemptInput>, Problem> {
    let may_resume = fence.number() > 1;
    let is_complete = job.spec.fields.sealed().is_none() && !api.backend.ledger().names_secrets(&job.spec);
    if !may_resume && is_complete {
        return Ok(Some(AttemptInput::default()));
    }
    let how = match api.backend.ask_dispatcher(Call::AttemptInput(job.id, fence)).await {
        Ok(Reply::AttemptInput(Ok(input))) => return Ok(Some(*input)),
        Ok(Reply::AttemptInput(Err(message))) => {
            LeaseOutcome::Failed(JobError { kind: ErrorKind::Spawn, message: message.into() })
        }
        // A repetition at another node may have brought the job to the worker, so it must not be released.
        _ if is_repeatable => {
            let detail = "the dispatcher didn't send the input for one of the jobs; repeat the request \
                with the same Idempotency-Key";
            return Err(Problem::new(ProblemKind::NotReady, detail));
        }
        _ => LeaseOutcome::Released,
    };
    // If this fails, the lease expires.
    drop(commit_all(api, vec![Record::LeaseEnd(Box::new(LeaseEnd { job: job.id, fence, how }))]).await);
    Ok(None)
}

/// Masks the secrets of a job in a text of its worker.
pub(super) async fn masked(
    api: &Api,
    job: JobId,
    fence: Fence,
    text: Option<String>,
) -> Result<Option<String>, Problem> {
    let Some(text) = text else { return Ok(None) };
    let has_secrets = |job: &Job| api.backend.ledger().names_secrets(&job.spec);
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

/// Checks the checkpoint of a heartbeat, and returns the text that the next attempt gets.
pub(super) fn check_checkpoint(json: &str) -> Result<String, Problem> {
    let not_unicode = |_| Problem::invalid_field("/checkpoint", "is not valid Unicode; encode binary data as base64");
    let text: String =
        if json.starts_with('"') { serde_json::from_str(json).map_err(not_unicode)? } else { json.to_owned() };
    if text.len() > CHECKPOINT_BYTES_MAX {
        return Err(Problem::invalid_field(
            "/checkpoint",
            "is larger than 4 KiB; send only what the job needs to resume",
        ));
    }
    Ok(text)
}

/// Passes the checkpoint of a heartbeat to the dispatcher.
pub(super) async fn save_checkpoint(api: &Api, job: JobId, fence: Fence, text: Option<String>) -> Result<(), Problem> {
    let Some((masked, text)) = masked(api, job, fence, text.clone()).await?.zip(text) else { return Ok(()) };
    let NewCheckpoint { mut shown, unmasked } = NewCheckpoint::new((job, fence), 0, text, masked);
    if let Some(unmasked) = unmasked {
        let reply = api.backend.ask_dispatcher(Call::Seal(SealedFor::Job, vec![unmasked])).await?;
        let Reply::Sealed(mut sealed) = reply else { return Err(unexpected_reply()) };
        shown.fields.set(field::SealedText(sealed.pop().ok_or_else(unexpected_reply)?));
    }
    api.backend.ask_dispatcher(Call::JobCheckpoints(vec![shown])).await?;
    Ok(())
}
