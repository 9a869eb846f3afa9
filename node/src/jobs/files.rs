//! Files that travel with jobs, for the worker of this node. They are in the ledger. A node without a replica of the
//! ledger, or one that is behind, asks the others.

use crate::base::client::DispatcherClient;
use crate::base::node::Node;
use crate::jobs::artifact_transfers;
use crate::jobs::inputs::JobInputs;
use crate::jobs::node_artifacts::NodeArtifacts;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use relais_formats::LargeFile;
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::jobs::file::{FileHash, JobFile, PIECE_BYTES, cut};
use relais_protocol::message::{Call, Reply};
use relais_protocol::record::{Outcome, Record, Refusal};
use relais_worker::executor::{Artifacts, FetchError, FileStore, Location};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time for another node to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// How long to look for a piece. A failover ends well within this time.
const SEARCH_LIMIT: Duration = Duration::from_secs(60);
/// The pause before all nodes are asked again.
const PAUSE: Duration = Duration::from_millis(200);

/// Reads and stores the files of jobs, for the executors.
#[derive(Clone)]
pub(crate) struct JobFiles {
    pub node: Arc<Node>,
    pub client: Arc<DispatcherClient>,
    pub inputs: Arc<JobInputs>,
    pub artifacts: Arc<NodeArtifacts>,
}

/// Returns a piece if the ledger of this node has it.
pub(crate) fn own_piece(node: &Node, file: FileHash, index: u32) -> Option<Bytes> {
    node.ledger.own().file_piece(file, index)
}

impl JobFiles {
    async fn find(&self, file: FileHash, index: u32) -> Result<Bytes, String> {
        let deadline = Instant::now() + SEARCH_LIMIT;
        loop {
            if let Some(piece) = own_piece(&self.node, file, index) {
                return Ok(piece);
            }
            for node in self.candidates() {
                // Other jobs may be fetching their pieces over the same link.
                let transfer = Duration::from_millis(self.node.round_trip_to(node).transfer_ms(8 * PIECE_BYTES));
                let answer = self.node.call(node, &Call::FilePiece(file, index), ANSWER_LIMIT + transfer).await;
                if let Some(Reply::FilePiece(Some(piece))) = answer {
                    return Ok(piece);
                }
            }
            if Instant::now() >= deadline {
                return Err("none of the nodes that store it responded within a minute".to_owned());
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns the nodes that have a complete ledger, the dispatcher first.
    fn candidates(&self) -> Vec<NodeId> {
        let view = self.node.election.view();
        let others = view.voters.iter().copied().filter(|node| Some(*node) != view.dispatcher);
        view.dispatcher.into_iter().chain(others).filter(|node| *node != self.node.id).collect()
    }
}

impl FileStore for JobFiles {
    fn piece(&self, file: FileHash, index: u32) -> BoxFuture<'static, Result<Bytes, String>> {
        let files = self.clone();
        async move { files.find(file, index).await }.boxed()
    }

    fn choose_location(&self, attempt: (JobId, Fence), bytes: u64) -> BoxFuture<'static, Result<Location, String>> {
        let own = self.clone();
        async move {
            if artifact_transfers::has_store(&own.inputs, attempt).await? {
                return Ok(Location::Store);
            }
            own.artifacts.make_room(bytes).await.map(|()| Location::Node)
        }
        .boxed()
    }

    fn put(
        &self,
        attempt: (JobId, Fence),
        run: JobId,
        files: Vec<LargeFile>,
        folder: PathBuf,
    ) -> BoxFuture<'static, Result<(), String>> {
        let own = self.clone();
        if files.iter().any(|large| large.file.is_on_node()) {
            return async move { own.artifacts.put(run, files, folder).await }.boxed();
        }
        async move { artifact_transfers::put(&own.node, &own.inputs, attempt, files, folder).await }.boxed()
    }

    fn fetch(
        &self,
        attempt: (JobId, Fence),
        files: Vec<JobFile>,
        folder: PathBuf,
    ) -> BoxFuture<'static, Result<(), FetchError>> {
        let own = self.clone();
        let (on_nodes, in_store): (Vec<_>, Vec<_>) = files.into_iter().partition(JobFile::is_on_node);
        async move {
            if !on_nodes.is_empty() {
                own.artifacts.fetch(attempt, on_nodes, &folder).await?;
            }
            if in_store.is_empty() {
                return Ok(());
            }
            artifact_transfers::fetch(&own.node, &own.inputs, attempt, in_store, folder)
                .await
                .map_err(FetchError::Failed)
        }
        .boxed()
    }

    fn keep(&self, job: JobId, fence: Fence, files: Artifacts) -> BoxFuture<'static, Result<(), String>> {
        let pieces = files.iter().flat_map(|(file, content)| cut(file.sha256, content));
        let mut records: Vec<Record> = pieces.map(|piece| Record::FilePiece(Box::new(piece))).collect();
        records.push(Record::FilesKept(job, fence, files.into_iter().map(|(file, _)| file).collect()));
        let (node, client) = (self.node.clone(), self.client.clone());
        async move {
            let mut deadline = Instant::now() + SEARCH_LIMIT;
            loop {
                let why = match client.clone().propose(records.clone()).await.map(|mut done| done.outcomes.each.pop()) {
                    Ok(Some(Outcome::Done)) => return Ok(()),
                    Ok(Some(Outcome::Refused(Refusal::StaleFence))) => {
                        return Err("the attempt was abandoned".to_owned());
                    }
                    Ok(_) => "the dispatcher rejected them".to_owned(),
                    Err(failed) => failed.to_string(),
                };
                // The command has finished, so giving up during an outage would only repeat it.
                if node.election.view().dispatcher.is_none() {
                    deadline = Instant::now() + SEARCH_LIMIT;
                } else if Instant::now() >= deadline {
                    return Err(why);
                }
                sleep(PAUSE).await;
            }
        }
        .boxed()
    }
}
