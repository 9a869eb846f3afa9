//! A retry waits for a node on which its job has not failed, for at most the setting `retry_elsewhere`. Without that wait, a
//! broken node would get every retry, because it always has a free slot. Unless there is [evidence](relais_protocol::nodes::probation)
//! against such a node, all retries of a job also share one short *allowance* of time.
//!
//! The nodes to avoid are part of the job's class in its queue. So the job keeps its place, and the jobs behind it can pass.

use crate::ledger::Ledger;
use crate::planted::is_planted;
use relais_protocol::feature::Feature;
use relais_protocol::fields::field;
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::job::{AttemptOutcome, Job};
use relais_protocol::jobs::role::rules::Starter;
use relais_protocol::jobs::spec::QueueName;
use relais_protocol::jobs::state::JobState;
use relais_protocol::nodes::probation::{Grounds, RETRY_ALLOWANCE_MS};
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

fn set_allowance(job: &mut Job, ms: Option<u64>) {
    for attempt in &mut job.attempts {
        attempt.fields.remove::<field::Allowance>();
    }
    if let Some((last, ms)) = job.attempts.last_mut().zip(ms) {
        last.fields.set(field::Allowance(ms));
    }
}

impl Ledger {
    /// Charges a job that leaves its queue for the time that it waited for another node.
    pub(super) fn use_up_allowance(&self, job: &mut Job) {
        if job.state == JobState::Queued
            && let Some((allowance_ms, queued_at)) = job.allowance_ms().zip(job.queued_at)
        {
            set_allowance(job, Some(allowance_ms.saturating_sub(self.now().since(queued_at))));
        }
    }

    /// Notes the nodes that a job avoids in its new state. The job must be in no index.
    pub(super) fn note_avoided_nodes(&self, job: &mut Job) {
        for attempt in &mut job.attempts {
            attempt.fields.remove::<field::FailedOn>();
        }
        if job.state.is_terminal() {
            set_allowance(job, None);
        }
        if job.state != JobState::Queued || job.attempts.is_empty() || job.role().starter() != Starter::Queue {
            return;
        }
        if !self.entry_has(Feature::Fitness) || is_planted("retry-returns-to-failed-node") {
            return;
        }

        let nodes = if self.is_poll(job) { Vec::new() } else { failed_nodes(job) };
        if !self.entry_has(Feature::BoundedDelays) {
            if !nodes.is_empty() {
                avoid(job, nodes);
            }
            return;
        }

        let allowance_ms = job.allowance_ms().unwrap_or(RETRY_ALLOWANCE_MS);
        if !nodes.is_empty() {
            set_allowance(job, Some(allowance_ms));
        }

        // Even an empty list matters: it marks a retry, which a second probation must not delay. External jobs have no node.
        let may_wait = allowance_ms > 0 || self.has_evidence_against(&nodes, &job.spec.queue);
        if !job.spec.options().requires.is_external() {
            avoid(job, if may_wait { nodes } else { Vec::new() });
        }
    }

    fn has_evidence_against(&self, nodes: &[NodeId], queue: &QueueName) -> bool {
        let mut rows = nodes.iter().filter_map(|node| self.node(*node));
        rows.any(|row| row.grounds_against(queue) == Grounds::Evidence)
    }

    fn end_of_retry_wait(&self, queued_at: UnixMs) -> UnixMs {
        queued_at.plus(self.settings().retry_elsewhere_ms)
    }

    /// Returns when a queued retry stops waiting for another node, unless new evidence turns up.
    pub(in crate::ledger) fn retry_waits_until(&self, job: &Job) -> Option<UnixMs> {
        let queued_at = job.queued_at?;
        let has_evidence = self.has_evidence_against(job.avoided_nodes()?, &job.spec.queue);
        let limit = self.end_of_retry_wait(queued_at);
        let allowance_ms = job.allowance_ms().filter(|ms| *ms > 0 && !has_evidence);
        Some(allowance_ms.map_or(limit, |ms| limit.min(queued_at.plus(ms))))
    }

    /// Returns when the next retry has waited long enough.
    pub(in crate::ledger) fn next_retry_wait_end(&self) -> Option<UnixMs> {
        let by_setting = self.queues.oldest_waiting_retry().map(|(queued_at, _)| self.end_of_retry_wait(queued_at));
        let by_allowance = self.queues.next_allowance_end().map(|(at, _)| at);
        by_setting.into_iter().chain(by_allowance).min()
    }

    /// Lets the retries that have waited long enough return to the nodes on which they have failed.
    pub(in crate::ledger) fn end_retry_waits(&mut self) {
        while let Some((queued_at, id)) = self.queues.oldest_waiting_retry()
            && self.end_of_retry_wait(queued_at) <= self.now()
            && self.use_transition()
            && let Some(job) = self.take_job(id)
        {
            self.change_retry_wait(job, |job| avoid(job, Vec::new()));
        }

        // Looking for evidence reads all running jobs, so do it once per node and queue.
        let mut examined = BTreeSet::new();
        while let Some((at, id)) = self.queues.next_allowance_end()
            && at <= self.now()
            && self.use_transition()
            && let Some(job) = self.job(id)
        {
            let (nodes, queue) = (job.avoided_nodes().unwrap_or_default(), &job.spec.queue);
            for node in nodes.iter().filter(|node| examined.insert((**node, queue.clone()))) {
                self.look_for_survivor(*node, queue);
            }

            let keeps_waiting = self.has_evidence_against(nodes, queue);
            let Some(job) = self.take_job(id) else { break };
            self.change_retry_wait(job, |job| {
                set_allowance(job, Some(0));
                if !keeps_waiting {
                    avoid(job, Vec::new());
                }
            });
        }
    }

    fn change_retry_wait(&mut self, mut job: Job, change: impl FnOnce(&mut Job)) {
        self.queues.remove(&job);
        change(&mut job);
        self.queues.add(&job);

        job.changed = self.stamp();
        self.jobs.put(job);
    }
}
