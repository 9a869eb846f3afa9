//! Carries the checkpoints of jobs from their attempts to the journal.
//!
//! ```text
//! attempt ─► its node ── every 2 s ──► memory of the dispatcher ── every 10 s, and at the attempt's end ──► journal
//! ```
//!
//! The dispatcher sends the checkpoints of its own attempts to the other voters, since one of them follows it.

use crate::base::node::Node;
use parking_lot::Mutex;
use relais_protocol::codec;
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::jobs::job_checkpoint::JobCheckpoint;
use relais_protocol::message::{Call, Reply};
use relais_protocol::record::{BATCH_BYTES_MAX, BATCH_RECORDS_MAX, Record};
use relais_protocol::time::Mono;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// How often a node sends the new checkpoints of its attempts. It is also the time for an answer.
const SEND_INTERVAL: Duration = Duration::from_secs(2);
/// The least time between two checkpoints of a running attempt in the journal, in ms.
const STORE_INTERVAL_MS: u64 = 10_000;
/// How long a node keeps a checkpoint in memory, in ms. By then the journal has it, or the cluster is down.
const KEPT_MS: u64 = 60_000;

/// The latest checkpoint of a job, in memory.
struct Latest {
    checkpoint: JobCheckpoint,
    at: Mono,
    /// The dispatcher that has got it.
    sent_to: Option<NodeId>,
    /// Whether the attempt runs on this node.
    is_own: bool,
    is_stored: bool,
    /// When the journal may take the next one.
    due: Mono,
}

/// The checkpoints that this node has heard.
pub(crate) struct JobCheckpoints {
    node: Arc<Node>,
    latest: Mutex<BTreeMap<JobId, Latest>>,
    /// Wakes the loop, which sleeps while there is no checkpoint.
    first: Notify,
}

impl JobCheckpoints {
    /// Creates the service.
    #[must_use]
    pub(crate) fn new(node: Arc<Node>) -> Arc<Self> {
        Arc::new(Self { node, latest: Mutex::default(), first: Notify::new() })
    }

    /// Keeps a checkpoint, unless a newer one is here. `is_own` says that its attempt runs on this node.
    pub(crate) fn hear(&self, mut checkpoint: JobCheckpoint, is_own: bool) {
        if checkpoint.number == 0 {
            checkpoint.number = self.last_number(checkpoint.job, checkpoint.fence).saturating_add(1);
        }
        let (mut latest, at) = (self.latest.lock(), self.node.clock.mono());
        let due = match latest.get(&checkpoint.job) {
            Some(known) if known.checkpoint.position() >= checkpoint.position() => return,
            known => known.map_or(at, |known| known.due),
        };
        if latest.is_empty() {
            self.first.notify_one();
        }
        latest.insert(checkpoint.job, Latest { checkpoint, at, sent_to: None, is_own, is_stored: false, due });
    }

    fn last_number(&self, job: JobId, fence: Fence) -> u64 {
        let heard = self.latest.lock().get(&job).map(|latest| latest.checkpoint.position());
        let stored = self.node.ledger.read().job_checkpoint(job).map(|row| row.position);
        heard.max(stored).filter(|(of, _)| *of == fence).map_or(0, |(_, number)| number)
    }

    /// Returns the newest checkpoint of a job that is in memory.
    pub(crate) fn latest_of(&self, job: JobId) -> Option<JobCheckpoint> {
        self.latest.lock().get(&job).map(|latest| latest.checkpoint.clone())
    }

    /// Drops a checkpoint that is in the journal now, and all earlier ones of its job.
    pub(crate) fn forget(&self, stored: &JobCheckpoint) {
        let mut latest = self.latest.lock();
        if latest.get(&stored.job).is_some_and(|known| known.checkpoint.position() <= stored.position()) {
            latest.remove(&stored.job);
        }
    }

    /// Returns the records with which an attempt begins at the newest checkpoint that the dispatcher has heard.
    pub(crate) fn resume(&self, job: JobId, fence: Fence) -> Vec<Record> {
        let heard = self.latest_of(job);
        let has_any = heard.is_some() || self.node.ledger.read().job_checkpoint(job).is_some();
        if !has_any {
            return Vec::new();
        }
        heard
            .map(|heard| Record::JobCheckpoint(Box::new(heard)))
            .into_iter()
            .chain([Record::JobResumed(job, fence)])
            .collect()
    }

    /// Sends and stores checkpoints, as long as the node runs.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            if self.latest.lock().is_empty() {
                self.first.notified().await;
            }
            let round = async {
                let Some(dispatcher) = self.node.election.view().dispatcher else { return };
                if dispatcher == self.node.id {
                    self.store().await;
                }
                self.send(dispatcher).await;
            };
            tokio::join!(round, tokio::time::sleep(SEND_INTERVAL));
            let now = self.node.clock.mono();
            self.latest.lock().retain(|_, latest| now.since(latest.at) < KEPT_MS);
        }
    }

    fn select(&self, wanted: impl Fn(&Latest) -> bool) -> Vec<Vec<JobCheckpoint>> {
        let all = self
            .latest
            .lock()
            .values()
            .filter(|latest| wanted(latest))
            .map(|latest| latest.checkpoint.clone())
            .collect();
        codec::split(all, BATCH_RECORDS_MAX, BATCH_BYTES_MAX)
    }

    /// Calls `change` for the job of each checkpoint, and tells it whether that is still the latest one.
    fn update(&self, checkpoints: &[JobCheckpoint], change: impl Fn(&mut Latest, bool)) {
        let mut all = self.latest.lock();
        for checkpoint in checkpoints {
            if let Some(latest) = all.get_mut(&checkpoint.job) {
                let is_latest = latest.checkpoint.position() == checkpoint.position();
                change(latest, is_latest);
            }
        }
    }

    async fn send(&self, dispatcher: NodeId) {
        let mut receivers =
            if dispatcher == self.node.id { self.node.election.view().voters.clone() } else { [dispatcher].into() };
        receivers.remove(&self.node.id);
        for part in self.select(|latest| latest.is_own && latest.sent_to != Some(dispatcher) && !receivers.is_empty()) {
            let call = Call::JobCheckpoints(part.clone());
            let calls = receivers.iter().map(|node| self.node.call(*node, &call, SEND_INTERVAL));
            if !futures::future::join_all(calls).await.contains(&Some(Reply::Heard)) {
                return;
            }
            self.update(&part, |latest, is_latest| latest.sent_to = is_latest.then_some(dispatcher));
        }
    }

    async fn store(&self) {
        let now = self.node.clock.mono();
        let due = {
            let ledger = self.node.ledger.read();
            let has_ended = |checkpoint: &JobCheckpoint| ledger.running_job(checkpoint.job, checkpoint.fence).is_none();
            self.select(|latest| !latest.is_stored && (now >= latest.due || has_ended(&latest.checkpoint)))
        };
        for part in due {
            let records = part.iter().map(|checkpoint| Record::JobCheckpoint(Box::new(checkpoint.clone()))).collect();
            if self.node.commit_here(records).await.is_err() {
                return;
            }
            self.update(&part, |latest, is_latest| {
                (latest.is_stored, latest.due) = (is_latest, now.plus(STORE_INTERVAL_MS))
            });
        }
    }
}
