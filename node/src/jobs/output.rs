//! The output of jobs: reads it from the node that has it, and removes it with its job.
//!
//! [`copies`] are on other nodes. [`removal`] deletes the output of deleted jobs, and [`protection`] tells the store which output must
//! stay when room is short.

mod copies;
mod holders;
mod protection;
mod removal;
mod requests;
mod search;

use crate::base::client::DispatcherClient;
use crate::base::node::Node;
use crate::base::replica::Replica;
use crate::base::vital;
use bytes::Bytes;
use relais_api::backend::OutputQuery;
use relais_host::failure::OutputFailed;
use relais_protocol::codec;
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::message::CONTROL_BYTES_MAX;
use relais_transport::Purpose;
use relais_worker::output::{Chunk, Output, Source};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::sync::Notify;

/// The output of jobs, here and on other nodes.
pub(crate) struct JobOutput {
    node: Arc<Node>,
    client: Arc<DispatcherClient>,
    replica: Arc<Replica>,
    /// The output of the jobs that ran here.
    pub store: Output,
    /// Whether output is being copied to another node.
    is_copying: AtomicBool,
    /// Notified when there may be output without a job.
    needs_scan: Notify,
    /// Notified when a copy was stored.
    has_new_copy: Notify,
    /// Whether a copy was stored although its job could not be looked up.
    has_unsorted_copy: AtomicBool,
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
        Arc::new(Self {
            node,
            client,
            replica,
            store,
            is_copying: AtomicBool::new(false),
            needs_scan: Notify::new(),
            has_new_copy: Notify::new(),
            has_unsorted_copy: AtomicBool::new(false),
        })
    }
}

/// The number of jobs in one request to the dispatcher, and the time for its answer.
const JOBS_AT_ONCE: usize = 1_000;
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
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
        if query.with_times {
            let read = self.read_with_times(node, Source::Original, query).await;
            return read.map(|read| read.chunk).ok_or_else(|| OutputFailed::OutOfReach(self.node.name_of(node)));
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
    pub(crate) async fn answer(self: &Arc<Self>, request: &[u8]) -> Result<Bytes, String> {
        if request.first() == Some(&requests::REQUEST_FORMAT) {
            return self.answer_request(request).await;
        }
        if request.first() == Some(&copies::COPY_FORMAT) {
            return self.answer_copy_request(request).await;
        }
        let query = codec::decode(QUERY_FORMAT, request, CONTROL_BYTES_MAX).map_err(|e| e.to_string())?;
        Ok(codec::encode(QUERY_FORMAT, &self.read_here(query).await?).into())
    }

    /// Returns the jobs whose output a request stores, or `None` if it reads output or can't be decoded.
    pub(crate) fn jobs_written_by(request: &[u8]) -> Option<Vec<JobId>> {
        match *request.first()? {
            requests::REQUEST_FORMAT => requests::is_sorting(request).then(Vec::new),
            copies::COPY_FORMAT => copies::jobs_written_by(request),
            _ => None,
        }
    }

    async fn read_here(&self, q: OutputQuery) -> Result<Chunk, String> {
        let bytes_max = q.bytes_max.min(CHUNK_BYTES_MAX);
        self.store.read(q.job, q.attempt, q.view, q.start, bytes_max).await.map_err(|error| error.to_string())
    }

    /// Keeps the output within its quota, as long as the node runs.
    pub(crate) async fn enforce_quota(self: Arc<Self>) {
        if let Err(error) = self.store.count_stored().await {
            tracing::warn!(%error, "cannot determine the size of the existing job output; output written before this node \
                started won't be deleted when space runs low");
        }

        // Both need to know all stored output.
        vital::spawn(&self.node.runtime, "output sorting", self.clone().keep_sorted());
        vital::spawn(&self.node.runtime, "orphaned output", self.clone().remove_orphans());

        loop {
            self.node.next_check(QUOTA_INTERVAL).await;
            if self.store.make_room().await.is_err() {
                // The runtime is shutting down.
                return;
            }
        }
    }
}
