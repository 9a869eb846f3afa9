//! Large artifacts that stay on the node which made them, because their run has no artifact store.
//!
//! The ledger only has their hashes. A step on another node [fetches](fetch) them piece by piece, and the
//! [dispatcher](super::artifact_directory) says where they are and when they can go.

mod fetch;
pub(crate) mod shelf;

use crate::base::node::Node;
use crate::base::replica::Replica;
use crate::jobs::inputs::JobInputs;
use bytes::Bytes;
use relais_formats::LargeFile;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::file::PIECE_BYTES;
use relais_protocol::message::{Call, Reply};
use relais_protocol::workflows::artifacts::{ArtifactAnswer, ArtifactCall, ArtifactNeed, HeldArtifact};
use shelf::Shelf;
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// A run's files are deleted at the second check after its success, which leaves a moment to download them.
const CHECK_INTERVAL: Duration = Duration::from_secs(20);
const PIECE_LIMIT: Duration = Duration::from_secs(10);

pub(crate) struct NodeArtifacts {
    node: Arc<Node>,
    inputs: Arc<JobInputs>,
    replica: Arc<Replica>,
    shelf: Arc<Shelf>,
}

impl NodeArtifacts {
    pub(crate) fn new(node: Arc<Node>, inputs: Arc<JobInputs>, replica: Arc<Replica>, shelf: Shelf) -> Arc<Self> {
        Arc::new(Self { node, inputs, replica, shelf: Arc::new(shelf) })
    }

    async fn on_shelf<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Shelf) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let shelf = self.shelf.clone();
        tokio::task::spawn_blocking(move || work(&shelf)).await?
    }

    async fn ask(&self, call: ArtifactCall) -> Result<ArtifactAnswer, String> {
        match self.inputs.ask(Call::Artifacts(call)).await? {
            Reply::Artifacts(answer) => Ok(answer),
            _ => Err("the dispatcher rejected a request about artifacts".to_owned()),
        }
    }

    /// Returns the runs with files on this node that have this need, oldest first.
    async fn runs_with(&self, wanted: &[ArtifactNeed]) -> Result<Vec<JobId>, String> {
        let runs = self.on_shelf(Shelf::runs).await.map_err(|error| error.to_string())?;
        // The dispatcher may not know the runs of this side of a split yet.
        if runs.is_empty() || self.replica.is_overtaken() {
            return Ok(Vec::new());
        }
        let ArtifactAnswer::Needs(needs) = self.ask(ArtifactCall::Needs(runs.clone())).await? else {
            return Ok(Vec::new());
        };
        Ok(runs.into_iter().zip(needs).filter(|(_, need)| wanted.contains(need)).map(|(run, _)| run).collect())
    }

    /// Checks that this many bytes fit on the node, if necessary in place of the files of runs that have ended.
    pub(crate) async fn make_room(&self, bytes: u64) -> Result<(), String> {
        if self.on_shelf(move |shelf| shelf.check_room(bytes, &[])).await.is_ok() {
            return Ok(());
        }
        let mut ended = self.runs_with(&[ArtifactNeed::Obsolete]).await?;
        ended.extend(self.runs_with(&[ArtifactNeed::Useful]).await?);
        self.on_shelf(move |shelf| shelf.evict(bytes, &ended)).await.map_err(|error| error.to_string())
    }

    /// Takes over files from an attempt's folder.
    pub(crate) async fn put(&self, run: JobId, files: Vec<LargeFile>, folder: PathBuf) -> Result<(), String> {
        for large in files {
            self.make_room(large.file.size).await?;
            let path = large.file.path.clone();
            let folder = folder.clone();
            let stored = self.on_shelf(move |shelf| shelf.put(run, &folder, &large)).await;
            stored.map_err(|error| format!("`{path}`: {error}"))?;
        }
        Ok(())
    }

    /// Returns a piece from this node or from the holder. It is `None` if the holder no longer has the file.
    pub(crate) async fn piece(&self, held: HeldArtifact, index: u32) -> Result<Option<Bytes>, String> {
        if held.node == self.node.id {
            return self.on_shelf(move |shelf| shelf.piece(&held, index)).await.map_err(|error| error.to_string());
        }

        // A voter relays other calls only for trusted nodes, so this call names its own destination.
        let is_voter = self.node.election.view().is_voter;
        let next_hop = self.node.relay_to(held.node).filter(|_| !is_voter).unwrap_or(held.node);
        let transfer = Duration::from_millis(self.node.round_trip_to(held.node).transfer_ms(8 * PIECE_BYTES));
        let call = Call::Artifacts(ArtifactCall::Piece(held, index));
        match self.node.call(next_hop, &call, PIECE_LIMIT + transfer).await {
            Some(Reply::FilePiece(piece)) => Ok(piece),
            Some(Reply::Failed(why)) => Err(why),
            _ => Err("it isn't responding".to_owned()),
        }
    }

    /// Answers [`ArtifactCall::Piece`].
    pub(crate) async fn serve(&self, held: HeldArtifact, index: u32) -> Reply {
        // Passing a call on only over a direct connection rules out loops.
        let is_reachable =
            held.node == self.node.id || self.node.transport().is_some_and(|net| net.is_connected(held.node));
        if !is_reachable {
            return Reply::Failed("it isn't responding".to_owned());
        }
        self.piece(held, index).await.map_or_else(Reply::Failed, Reply::FilePiece)
    }

    /// Deletes the files that no run needs, as long as the node runs.
    pub(crate) async fn clean_up(self: Arc<Self>) {
        let mut obsolete = BTreeSet::new();
        loop {
            self.node.next_tick(CHECK_INTERVAL).await;
            let now = self.runs_with(&[ArtifactNeed::Obsolete]).await.unwrap_or_default();
            let before = std::mem::replace(&mut obsolete, BTreeSet::from_iter(now));
            for &run in before.intersection(&obsolete) {
                if let Err(error) = self.on_shelf(move |shelf| shelf.remove(run)).await {
                    tracing::warn!(%run, %error, "could not delete a run's large artifacts");
                }
            }
        }
    }
}
