//! A retry waits for a node on which its job has not failed, for at most the setting `retry_elsewhere`. Without that wait, a
//! broken node would get every retry, because it always has a free slot.
//!
//! The nodes to avoid are part of the job's class in its queue. So the job keeps its place, and the jobs behind it can pass.

use crate::ledger::Ledger;
use crate::planted::is_planted;
use relais_protocol::feature::Feature;
use relais_protocol::fields::field;
use relais_protocol::ids::NodeId;
use relais_protocol::job::{AttemptOutcome, Job};
use relais_protocol::role::rules::Starter;
use relais_protocol::state::JobState;
use relais_protocol::time::UnixMs;
use std::collections::BTreeSet;

/// Returns the nodes on which a job has failed. One lost attempt does not count, since its node may only have restarted. But a
/// node that lacks the memory to start the job loses it again and again.
fn failed_nodes(job: &Job) -> Vec<NodeId> {
    let mut failed = BTreeSet::new();
    let mut lost = BTreeSet::new();

    for attempt in job.attempts.iter().filter(|attempt| attempt.node != NodeId::EXTERNAL_WORKER) {
        let counts = match attempt.end.as_ref().map(|end| end.outcome) {
            Some(AttemptOutcome::Failed | AttemptOutcome::TimedOut) => true,
            Some(AttemptOutcome::Lost) => !lost.insert(attempt.node),
            Some(AttemptOutcome::Succeeded | AttemptOutcome::Cancelled) | None => false,
        };
        if counts {
            failed.insert(attempt.node);
        }
    }
    failed.into_iter().collect()
}

fn avoid(job: &mut Job, nodes: Vec<NodeId>) {
    if let Some(last) = job.attempts.last_mut() {
        last.fields.set(field::FailedOn(nodes));
    }
}

impl Ledger {
    /// Notes the nodes that a job avoids in its new state. The job must be in no index.
    pub(super) fn note_avoided_nodes(&self, job: &mut Job) {
        for attempt in &mut job.attempts {
            attempt.fields.remove::<field::FailedOn>();
        }
        if job.state != JobState::Queued || job.attempts.is_empty() || job.role().starter() != Starter::Queue {
            return;
        }
        if !self.entry_has(Feature::Fitness) || is_planted("retry-returns-to-failed-node") {
            return;
        }

        let nodes = failed_nodes(job);
        if !nodes.is_empty() {
            avoid(job, nodes);
        }
    }

    /// Returns when the wait of a retry ends that was queued at this time.
    pub(in crate::ledger) fn end_of_retry_wait(&self, queued_at: UnixMs) -> UnixMs {
        queued_at.plus(self.settings().retry_elsewhere_ms)
    }

    /// Returns when the next retry has waited long enough.
    pub(in crate::ledger) fn next_retry_wait_end(&self) -> Option<UnixMs> {
        self.queues.oldest_waiting_retry().map(|(queued_at, _)| self.end_of_retry_wait(queued_at))
    }

    /// Lets the retries that have waited long enough return to the nodes on which they have failed.
    pub(in crate::ledger) fn end_retry_waits(&mut self) {
        while let Some((queued_at, id)) = self.queues.oldest_waiting_retry()
            && self.end_of_retry_wait(queued_at) <= self.now()
            && self.use_transition()
            && let Some(mut job) = self.take_job(id)
        {
            self.queues.remove(&job);
            avoid(&mut job, Vec::new());
            self.queues.add(&job);

            job.changed = self.stamp();
            self.jobs.put(job);
        }
    }
}
