//! The records for what a worker can ask for along with a heartbeat or the end of a lease.

use crate::Api;
use crate::commit::{check_feature, commit_all};
use crate::http::problem::Problem;
use crate::resources::durations::delay_ms;
use relais_protocol::feature::Feature;
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::jobs::lease::LeaseNote;
use relais_protocol::jobs::spec::{LABELS_MAX, Labels};
use relais_protocol::record::Record;

const LABEL_BYTES_MAX: usize = 512;

/// The note is stored once, so that later heartbeats cost no commit and a new dispatcher knows of it.
pub(super) async fn outlast_timeout(api: &Api, job: JobId, fence: Fence) -> Result<(), Problem> {
    let is_noted =
        api.backend.ledger().running_job(job, fence).is_some_and(|(job, _)| {
            job.attempts.last().is_some_and(|attempt| attempt.fields.outlasts_timeout().is_some())
        });
    if !is_noted {
        check_feature(api, Some(Feature::IsolatedTasks), "/outlast_timeout")?;
        // If the lease is over, the heartbeat itself says so.
        commit_all(api, vec![Record::LeaseNoted(job, fence, LeaseNote::OutlastsTimeout)]).await?;
    }
    Ok(())
}

/// A job without a share has nothing to pause. Rejecting the report for that would make the job run again.
pub(super) fn pause_share(
    api: &Api,
    job: JobId,
    fence: Fence,
    time: Option<String>,
) -> Result<Option<Record>, Problem> {
    let Some(ms) = time.map(|text| delay_ms(&text, "/pause_share")).transpose()? else { return Ok(None) };
    let ledger = api.backend.ledger();
    let held = ledger.running_job(job, fence).filter(|_| Feature::IsolatedTasks.is_in(ledger.rules()));
    Ok(held.and_then(|(job, _)| {
        Some(Record::SharePaused(job.spec.queue.clone(), job.spec.fields.share()?.clone(), Some(ms)))
    }))
}

pub(super) fn avoid(api: &Api, job: JobId, fence: Fence, labels: Option<Labels>) -> Result<Option<Record>, Problem> {
    let Some(labels) = labels.filter(|labels| !labels.is_empty()) else { return Ok(None) };
    if labels.len() > LABELS_MAX || labels.iter().any(|(key, value)| key.len() + value.len() > LABEL_BYTES_MAX) {
        return Err(Problem::invalid_field("/avoid", "must have at most 16 labels, each at most 512 bytes long"));
    }
    check_feature(api, Some(Feature::IsolatedTasks), "/avoid")?;
    Ok(Some(Record::LeaseNoted(job, fence, LeaseNote::Avoid(labels.into_iter().collect()))))
}
