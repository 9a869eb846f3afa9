//! The output of jobs: reads it from the node that has it, and removes it with its job.
//!
//! A node that replicates the journal sees when a job is deleted. Every node also scans all of its output now and then,
//! and removes nothing unless the ledger is complete here or the dispatcher answers: a node that has just reset its
//! journal knows no job for a while.
//!
//! [`copies`] are on other nodes.

mod copies;
mod holders;

use crate::base::client::DispatcherClient;
use crate::base::node::Node;
use crate::base::replica::Replica;
use bytes::Bytes;
use relais_api::backend::OutputQuery;
use relais_core::ledger::Event;
use relais_host::failure::OutputFailed;
use relais_protocol::codec;
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::message::{CONTROL_BYTES_MAX, Call, Reply};
use relais_transport::Purpose;
use relais_worker::output::{Chunk, Output};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::sync::broadcast::error::RecvError;

/// The output of jobs, here and on other nodes.
pub(crate) struct JobOutput {
    node: Arc<Node>,
    client: Arc<DispatcherClient>,
    replica: Arc<Replica>,
    /// The output of the jobs that ran here.
    pub store: Output,
    /// Whether output is being copied to another node.
    is_copying: AtomicBool,
}

impl JobOutput {
    /// Creates the service. It does nothing until its methods are called.
    #[must_use]
    pub(crate) fn new(
        node: Arc<Node>,
        client: Arc<DispatcherClient>,
        replica: Arc<Replica>,
        store: Output,
    ) -> Arc<Self> {
        Arc::new(Self { node, client, replica, store, is_copying: AtomicBool::new(false) })
    }
}

/// The number of jobs in one request to the dispatcher, and the time for its answer.
const JOBS_AT_ONCE: usize = 1_000;
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// Interval between scans for output without a job.
const SCAN_INTERVAL: Duration = Duration::from_secs(3_600);
/// The same on nodes that do not see deletions.
const SCAN_INTERVAL_WITHOUT_EVENTS: Duration = Duration::from_secs(600);
/// Time from the start to the first scan.
const FIRST_SCAN_AFTER: Duration = Duration::from_secs(60);
/// Interval between checks of the quota. Jobs that write check it themselves, but other programs may fill the disk,
/// too.
const QUOTA_INTERVAL: Duration = Duration::from_millis(250);

/// Time for another node to read output.
const OUTPUT_LIMIT: Duration = Duration::from_secs(3);
/// Size limit of an output message: a full chunk and its header.
const OUTPUT_BYTES_MAX: usize = 1 << 20;
/// Bytes of output in one chunk.
const CHUNK_BYTES_MAX: usize = 512 << 10;

/// The format of [`OutputQuery`], and of the [`Chunk`] that answers it.
const QUERY_FORMAT: u8 = 2;

impl JobOutput {
    /// Reads output from the node that has it.
    pub(crate) async fn read(self: Arc<Self>, node: NodeId, mut query: OutputQuery) -> Result<Chunk, OutputFailed> {
        query.bytes_max = query.bytes_max.min(CHUNK_BYTES_MAX);
        if node == self.node.id {
            return self.read_here(query).await.map_err(OutputFailed::Gone);
        }
        let request = codec::encode(QUERY_FORMAT, &query).into();
        match self.node.send(node, Purpose::Output, request, OUTPUT_LIMIT).await {
            Ok(bytes) => {
                codec::decode(QUERY_FORMAT, &bytes, OUTPUT_BYTES_MAX).map_err(|e| OutputFailed::Gone(e.to_string()))
            }
            Err(_) => Err(OutputFailed::OutOfReach(self.node.name_of(node))),
        }
    }

    /// Answers a read of another node.
    pub(crate) async fn answer(&self, request: &[u8]) -> Result<Bytes, String> {
        if request.first() == Some(&copies::COPY_FORMAT) {
            return self.answer_copy_request(request).await;
        }
        let query = codec::decode(QUERY_FORMAT, request, CONTROL_BYTES_MAX).map_err(|e| e.to_string())?;
        Ok(codec::encode(QUERY_FORMAT, &self.read_here(query).await?).into())
    }

    async fn read_here(&self, q: OutputQuery) -> Result<Chunk, String> {
        let bytes_max = q.bytes_max.min(CHUNK_BYTES_MAX);
        self.store.read(q.job, q.attempt, q.view, q.start, bytes_max).await.map_err(|error| error.to_string())
    }

    /// Removes the output of deleted jobs, as long as the node runs.
    pub(crate) async fn remove_orphans(self: Arc<Self>) {
        let mut events = self.node.events.subscribe();
        let mut scan_at = tokio::time::Instant::now() + FIRST_SCAN_AFTER;
        loop {
            tokio::select! {
                applied = events.recv() => match applied {
                    Ok(applied) => self.remove_deleted(&applied.1).await,
                    // The next scan finds the deletions that were missed.
                    Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return,
                },
                () = tokio::time::sleep_until(scan_at) => {
                    self.find_orphans().await;
                    let sees_deletions = !self.node.ledger.uses_cluster_metadata();
                    let interval = if sees_deletions { SCAN_INTERVAL } else { SCAN_INTERVAL_WITHOUT_EVENTS };
                    scan_at = tokio::time::Instant::now() + interval;
                }
            }
        }
    }

    /// Keeps the output within its quota, as long as the node runs.
    pub(crate) async fn enforce_quota(self: Arc<Self>) {
        if let Err(error) = self.store.count_stored().await {
            tracing::warn!(%error, "cannot measure the output of earlier runs; it will not be deleted to make room");
        }
        loop {
            self.node.next_check(QUOTA_INTERVAL).await;
            if self.store.make_room().await.is_err() {
                // The runtime is shutting down.
                return;
            }
        }
    }

    async fn remove_deleted(&self, events: &[Event]) {
        for event in events {
            if let Event::Forgotten(job) = event {
                self.remove(*job).await;
            }
        }
    }

    async fn find_orphans(self: &Arc<Self>) {
        let Ok(jobs) = self.store.jobs().await else { return };
        let Some(known) = self.known(&jobs).await else { return };
        for (job, _) in jobs.into_iter().zip(known).filter(|(_, known)| !known) {
            self.remove(job).await;
        }
    }

    /// Returns which of `jobs` exist; `None` if the local ledger is not complete and the dispatcher does not answer.
    async fn known(self: &Arc<Self>, jobs: &[JobId]) -> Option<Vec<bool>> {
        if self.node.ledger.uses_cluster_metadata() {
            return self.known_elsewhere(jobs).await;
        }
        self.client.clone().wait_until_fresh().await.ok()?;
        let is_known = |job: &JobId| !self.replica.has_ledger() || self.node.ledger.read().job(*job).is_some();
        Some(jobs.iter().map(is_known).collect())
    }

    /// Asks the dispatcher which of `jobs` exist; `None` if it does not answer.
    pub(crate) async fn known_elsewhere(self: &Arc<Self>, jobs: &[JobId]) -> Option<Vec<bool>> {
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
