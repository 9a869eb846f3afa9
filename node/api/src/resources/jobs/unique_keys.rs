//! Warns if a submit is answered with the job of another queue, because that job holds its unique key.
//!
//! Other tools give each queue its own keys, so the sender probably expects a new job.

use crate::Api;
use crate::commit::wait_until_applied;
use relais_protocol::ids::{Index, JobId};
use relais_protocol::jobs::spec::{JobSpec, QueueName};
use relais_spec::Warning;

/// Returns the queue of a job whose unique key holds for all queues.
pub(super) fn queue_with_shared_key(spec: &JobSpec) -> Option<QueueName> {
    (spec.options().unique.is_some() && spec.fields.unique_in_queue().is_none()).then(|| spec.queue.clone())
}

/// `holder` is the job with which the entry `index` has answered a submit to `queue`.
pub(super) async fn warning(api: &Api, queue: &QueueName, holder: JobId, index: Index) -> Option<Warning> {
    wait_until_applied(api, index).await;
    warning_now(api, queue, holder)
}

/// The same, for a ledger that has the holder.
pub(super) fn warning_now(api: &Api, queue: &QueueName, holder: JobId) -> Option<Warning> {
    let other = api.backend.ledger().job(holder)?.spec.queue.clone();
    let detail = format!(
        "a job in the queue `{other}` already has this key, so nothing was submitted to `{queue}`; add `scope: queue` to make \
         keys unique per queue"
    );
    (other != *queue).then(|| Warning::new("/unique/key", detail))
}
