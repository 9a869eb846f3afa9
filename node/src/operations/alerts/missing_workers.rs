//! Finds the queues with tasks that no external worker offers to run.

use relais_core::ledger::Ledger;
use relais_protocol::alerts::alert::Subject;
use relais_protocol::alerts::alert_state::WorkKind;
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::lease::WorkerGroup;
use relais_protocol::jobs::spec::{QueueName, Requires};
use relais_protocol::queues::queue::selects;
use relais_protocol::record::Record;
use relais_protocol::time::Mono;
use std::collections::{BTreeMap, BTreeSet};

/// Workers get so long to restart, or to find a new dispatcher, in ms.
const GRACE_MS: u64 = 30_000;

/// Since when each queue has lacked a worker, within this term of the dispatcher.
#[derive(Default)]
pub(super) struct MissingWorkers(BTreeMap<QueueName, Mono>);

impl MissingWorkers {
    /// Returns the records for the trouble that has begun or ended.
    pub(super) fn check(&mut self, ledger: &Ledger, workers: &[WorkerGroup], now: Mono) -> Vec<Record> {
        let condition = |subject, why| Record::AlertCondition(Box::new(subject), WorkKind::Worker, why);
        let earlier = std::mem::take(&mut self.0);
        let knows_all = knows_all_busy_workers(ledger, workers);
        let mut lacking = BTreeSet::new();
        let mut records = Vec::new();

        for queue in ledger.queue_names() {
            let Some(why) = why_unserved(ledger, queue, workers) else { continue };
            lacking.insert(queue.as_str());

            let subject = Subject::Queue(queue.to_string());
            let is_known = ledger.has_condition(&subject, WorkKind::Worker);
            if is_known || !knows_all || ledger.queue(queue).is_some_and(|view| view.paused) {
                continue;
            }

            let since = earlier.get(queue).copied().unwrap_or(now);
            self.0.insert(queue.clone(), since);
            if now.since(since) >= GRACE_MS {
                records.push(condition(subject, Some(why)));
            }
        }

        for state in ledger.alerts().filter(|state| state.work.kind == WorkKind::Worker) {
            let subject = &state.alert.subject;
            if !lacking.contains(subject.name().unwrap_or_default()) && ledger.has_condition(subject, WorkKind::Worker)
            {
                records.push(condition(subject.clone(), None));
            }
        }
        records
    }
}

/// A worker that has been busy since before a failover has not told this dispatcher what it offers.
fn knows_all_busy_workers(ledger: &Ledger, workers: &[WorkerGroup]) -> bool {
    let known: BTreeSet<&String> = workers.iter().flat_map(|group| &group.workers).map(|(name, _)| name).collect();
    let leases = ledger.running_on(NodeId::EXTERNAL_WORKER);
    leases.filter_map(|(job, fence)| ledger.external_worker(job, fence)).all(|(busy, _)| known.contains(&busy.worker))
}

fn why_unserved(ledger: &Ledger, queue: &QueueName, workers: &[WorkerGroup]) -> Option<String> {
    let is_offered = |requires: &Requires| {
        workers.iter().any(|group| selects(&group.ask.queues, queue.as_str()) && group.ask.takes(requires))
    };
    let unserved = ledger.external_demand(queue).find(|requires| !is_offered(requires))?;

    let what = unserved
        .fields
        .task()
        .map_or_else(|| "the queue's external jobs".to_owned(), |task| format!("the task `{task}`"));
    let labels = if unserved.labels.is_empty() { "" } else { " with the required labels" };
    let namespace = unserved.fields.namespace().map(|name| format!(" in the namespace `{name}`")).unwrap_or_default();
    if unserved.fields.avoided_labels().is_some() {
        return Some(format!(
            "the workers{namespace} declined a call of {what}, and its output says why; deploy a worker for the queue `{queue}` \
             that accepts it, or cancel the job"
        ));
    }
    Some(format!("no worker{labels} is available to run {what}{namespace}; start one for the queue `{queue}`"))
}
