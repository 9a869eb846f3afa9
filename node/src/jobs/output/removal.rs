//! Removes the output and the copies of deleted jobs.
//!
//! A node that replicates the journal sees when a job is deleted. Every node also scans all of its output: after its start, when
//! it may have missed a deletion, and now and then. A scan removes nothing unless the ledger is complete here or the dispatcher
//! answers: a node that has just reset its journal knows no job for a while.

use super::{ANSWER_LIMIT, JOBS_AT_ONCE, JobOutput};
use relais_core::ledger::Event;
use relais_protocol::ids::JobId;
use relais_protocol::message::{Call, Reply};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{sleep, timeout};

/// Interval between scans for output without a job.
const SCAN_INTERVAL: Duration = Duration::from_secs(3_600);
/// The same on nodes that do not see deletions.
const SCAN_INTERVAL_WITHOUT_EVENTS: Duration = Duration::from_secs(60);
/// The pause before each scan. It grows with the number of jobs in the last one.
const PAUSE_MIN: Duration = Duration::from_secs(3);
const PAUSE_PER_JOB: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(540);
/// After a takeover, the dispatcher may lack the jobs of the other side. A node without a replica can't tell when they are merged.
const MERGE_TIME: Duration = Duration::from_secs(600);

impl JobOutput {
    /// Removes output when its job is deleted, as long as the node runs.
    pub(crate) async fn remove_deleted(self: Arc<Self>) {
        let mut events = self.node.events.subscribe();
        loop {
            match events.recv().await {
                Ok(applied) => self.follow_events(&applied.1).await,
                Err(RecvError::Lagged(_)) => self.needs_scan.notify_one(),
                Err(RecvError::Closed) => return,
            }
        }
    }

    async fn follow_events(&self, events: &[Event]) {
        for event in events {
            match event {
                Event::Forgotten(job) => self.remove(*job).await,
                // A snapshot does not say what was deleted.
                Event::Loaded => self.needs_scan.notify_one(),
                _ => {}
            }
        }
    }

    /// Scans for output without a job, as long as the node runs.
    pub(super) async fn remove_orphans(self: Arc<Self>) {
        let mut last_generation = None;
        loop {
            sleep(PAUSE_MIN).await;
            if self.node.election.view().dispatcher.is_none() {
                continue;
            }

            let sees_deletions = !self.node.ledger.uses_cluster_metadata();
            let generation = self.node.election.view().dispatcher_term.generation;
            if last_generation.replace(generation).is_some_and(|last| last != generation) && !sees_deletions {
                sleep(MERGE_TIME).await;
                continue;
            }

            let Some(jobs) = self.scan().await else { continue };
            sleep(PAUSE_PER_JOB.mul_f64(jobs as f64).min(PAUSE_MAX)).await;
            self.wait_for_next_scan().await;
        }
    }

    /// Looks every minute whether the node still sees deletions, since it can lose its replica.
    async fn wait_for_next_scan(&self) {
        for _ in 0..SCAN_INTERVAL.as_secs() / SCAN_INTERVAL_WITHOUT_EVENTS.as_secs() {
            let is_needed = timeout(SCAN_INTERVAL_WITHOUT_EVENTS, self.needs_scan.notified()).await.is_ok();
            if is_needed || self.node.ledger.uses_cluster_metadata() {
                return;
            }
        }
    }

    /// Returns the number of jobs that it has looked up; `None` if it could not look up all.
    async fn scan(self: &Arc<Self>) -> Option<usize> {
        let jobs = self.store.jobs().await.ok()?;
        for part in jobs.chunks(JOBS_AT_ONCE) {
            let known = self.known(part).await?;
            for (job, is_known) in part.iter().zip(known) {
                if !is_known {
                    self.remove(*job).await;
                }
            }
        }
        Some(jobs.len())
    }

    /// Returns which of `jobs` exist; `None` if the local ledger is not complete and the dispatcher does not answer.
    async fn known(self: &Arc<Self>, jobs: &[JobId]) -> Option<Vec<bool>> {
        if self.node.ledger.uses_cluster_metadata() {
            return self.known_elsewhere(jobs).await;
        }

        self.client.clone().wait_until_fresh().await.ok()?;
        let is_known = |job: &JobId| {
            let is_stored = self.node.ledger.read().job(*job).is_some();
            let is_complete = self.replica.has_ledger() && !self.replica.is_overtaken();
            is_complete.then_some(is_stored)
        };
        jobs.iter().map(is_known).collect()
    }

    /// Asks the dispatcher which of `jobs` exist; `None` if it does not answer.
    async fn known_elsewhere(self: &Arc<Self>, jobs: &[JobId]) -> Option<Vec<bool>> {
        if self.replica.is_overtaken() {
            // The ledger lacks the jobs that are still to be merged.
            return None;
        }
        let mut known = Vec::new();
        for part in jobs.chunks(JOBS_AT_ONCE) {
            let dispatcher = self.node.election.view().dispatcher?;
            match self.node.call(dispatcher, &Call::Known(part.to_vec()), ANSWER_LIMIT).await? {
                Reply::Known(part_known) if part_known.len() == part.len() => known.extend(part_known),
                _ => return None,
            }
        }
        Some(known)
    }

    /// Answers which of `jobs` exist, if this node is the dispatcher.
    pub(crate) async fn known_reply(self: &Arc<Self>, jobs: &[JobId]) -> Reply {
        if !self.node.election.view().is_dispatcher || self.client.clone().wait_until_fresh().await.is_err() {
            return Reply::NotDispatcher(self.node.election.view().dispatcher);
        }
        let ledger = self.node.ledger.own();
        Reply::Known(jobs.iter().map(|job| ledger.job(*job).is_some()).collect())
    }

    async fn remove(&self, job: JobId) {
        if let Err(error) = self.store.remove(job).await {
            tracing::warn!(%job, %error, "could not remove the output of a deleted job");
        }
    }
}
