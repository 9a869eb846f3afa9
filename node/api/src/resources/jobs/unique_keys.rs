//! Warns if a submit is answered with the job of another queue, because that job holds its unique key.
//!
//! Other tools give each queue its own keys, so the sender probably expects a new job.

use crate::Api;
use crate::commit::wait_until_applied;
use relais_protocol::ids::{Index, JobId};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::{JobSpec, QueueName};
use relais_spec::Warning;
use std::collections::BTreeSet;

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

/// Refuses a filter that finds a key in several tasks or namespaces, since cancelling by it would hit unrelated work.
pub(super) fn check_one_owner(key: &str, holders: &[Job]) -> Result<(), String> {
    let owner_of = |job: &Job| {
        let requires = &job.spec.options().requires;
        let task = requires.fields.task().map_or("no task", String::as_str);
        format!("{task} in the namespace `{}`", requires.effective_namespace())
    };
    let owners: BTreeSet<String> = holders.iter().map(owner_of).collect();
    if owners.len() < 2 {
        return Ok(());
    }
    let owners = Vec::from_iter(owners).join(", ");
    Err(format!("the unique key `{key}` is held by unrelated jobs ({owners}); also filter by `task` or `namespace`"))
}
