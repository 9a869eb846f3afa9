//! Streams large artifacts from their holders, for a step or for a download.

use super::NodeArtifacts;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::jobs::file::{FileHash, JobFile, pieces_of};
use relais_protocol::jobs::job::Job;
use relais_protocol::workflows::artifacts::{ArtifactAnswer, ArtifactCall, HeldArtifact};
use relais_worker::executor::{FetchError, hash_of};
use relais_workflow::files::lost_artifacts;
use relais_workflow::run::holders::held_by;
use std::collections::BTreeMap;
use std::fs::Permissions;
use std::io::{self, Seek};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep};

const PIECES_AT_ONCE: usize = 8;
/// A holder that is silent for this long is replaced by repeating its steps. A restart or a failover takes less.
const SILENCE_LIMIT: Duration = Duration::from_secs(20);
/// If the steps can't be repeated, the wait for their node also covers a reboot.
const REBOOT_LIMIT: Duration = Duration::from_mins(10);
const PAUSE: Duration = Duration::from_millis(500);

/// Why a holder didn't deliver a file.
enum Missing {
    /// It may come back.
    Silent(String),
    Gone(String),
}

impl NodeArtifacts {
    /// Places an attempt's files in its folder. If they are lost and can be made again, it waits until the attempt is stopped.
    pub(crate) async fn fetch(
        &self,
        (job, fence): (JobId, Fence),
        mut files: Vec<JobFile>,
        folder: &Path,
    ) -> Result<(), FetchError> {
        let hashes = |files: &[JobFile]| files.iter().map(|file| file.sha256).collect::<Vec<FileHash>>();
        let located = self.ask_patiently(ArtifactCall::Locate(job, fence, hashes(&files))).await?;
        let ArtifactAnswer::Holders(holders) = located else { return Err(unexpected()) };

        let mut silent_since = BTreeMap::new();
        let began = Instant::now();
        loop {
            let mut failures = Vec::new();
            for file in std::mem::take(&mut files) {
                let placed = self.place(&file, &holders, folder, &mut silent_since).await;
                if let Err(missing) = placed.map_err(|error| FetchError::Failed(format!("`{}`: {error}", file.path)))? {
                    files.push(file);
                    failures.push(missing);
                }
            }
            let is_gone = |missing: &&Missing| matches!(missing, Missing::Gone(_));
            let Some(worst) = failures.iter().find(is_gone).or(failures.first()) else { return Ok(()) };

            match (self.ask_patiently(ArtifactCall::Lost(job, fence, hashes(&files))).await?, worst) {
                (ArtifactAnswer::Repeating, _) => return std::future::pending().await,
                (ArtifactAnswer::Irreplaceable(_), Missing::Silent(_)) if began.elapsed() < REBOOT_LIMIT => {
                    sleep(10 * PAUSE).await;
                }
                (ArtifactAnswer::Irreplaceable(why), Missing::Silent(cause) | Missing::Gone(cause)) => {
                    return Err(FetchError::Lost(format!("{cause}. {why}")));
                }
                _ => return Err(unexpected()),
            }
        }
    }

    /// The holder may have been the dispatcher, so this outlasts a failover.
    async fn ask_patiently(&self, call: ArtifactCall) -> Result<ArtifactAnswer, FetchError> {
        let began = Instant::now();
        loop {
            match self.ask(call.clone()).await {
                Err(_) if began.elapsed() < REBOOT_LIMIT => sleep(PAUSE).await,
                answer => return answer.map_err(FetchError::Failed),
            }
        }
    }

    /// Tries each holder of a file, beginning with this node. The outer error is one of this node's disk.
    async fn place(
        &self,
        file: &JobFile,
        holders: &[HeldArtifact],
        folder: &Path,
        silent_since: &mut BTreeMap<NodeId, Instant>,
    ) -> io::Result<Result<(), Missing>> {
        let mut holders: Vec<HeldArtifact> = holders.iter().copied().filter(|held| held.file == file.sha256).collect();
        holders.sort_by_key(|held| held.node != self.node.id);

        let path = folder.join(&file.path);
        tokio::fs::create_dir_all(path.parent().unwrap_or(folder)).await?;
        let mut missing = Missing::Gone(format!("no node holds `{}` any more", file.path));
        for held in holders {
            let target = tokio::fs::File::options().read(true).write(true).create_new(true).open(&path).await?;
            match self.receive(held, file, target, silent_since).await? {
                Ok(()) => return Ok(Ok(())),
                Err(Missing::Gone(_)) if matches!(missing, Missing::Silent(_)) => {}
                Err(other) => missing = other,
            }
            tokio::fs::remove_file(&path).await?;
        }
        Ok(Err(missing))
    }

    async fn receive(
        &self,
        held: HeldArtifact,
        file: &JobFile,
        mut target: tokio::fs::File,
        silent_since: &mut BTreeMap<NodeId, Instant>,
    ) -> io::Result<Result<(), Missing>> {
        let about = |why: &str| format!("`{}` was on node `{}`, but {why}", file.path, self.node.name_of(held.node));
        let count = pieces_of(file.size);
        let mut next = 0;
        while next < count {
            let mut pieces = stream::iter(next..count).map(|index| self.piece(held, index)).buffered(PIECES_AT_ONCE);
            let why = loop {
                match pieces.next().await {
                    Some(Ok(Some(piece))) => target.write_all(&piece).await?,
                    Some(Ok(None)) => return Ok(Err(Missing::Gone(about("it was deleted there")))),
                    Some(Err(why)) => break Some(why),
                    None => break None,
                }
                next += 1;
                silent_since.remove(&held.node);
            };
            let Some(why) = why else { break };

            if self.node.transport().is_some_and(|transport| transport.is_removed(held.node)) {
                return Ok(Err(Missing::Gone(about("that node was removed"))));
            }
            if silent_since.entry(held.node).or_insert_with(Instant::now).elapsed() > SILENCE_LIMIT {
                return Ok(Err(Missing::Silent(about(&why))));
            }
            sleep(PAUSE).await;
        }

        target.flush().await?;
        target.set_permissions(Permissions::from_mode(file.permissions())).await?;
        let mut target = target.into_std().await;
        let hash = tokio::task::spawn_blocking(move || target.rewind().and_then(|()| hash_of(target))).await??;
        Ok(if hash == file.sha256 { Ok(()) } else { Err(Missing::Gone(about("it is damaged there"))) })
    }

    /// Returns the content of a step's artifact for a person. The client has its hash from the list of artifacts.
    pub(crate) async fn download(
        self: Arc<Self>,
        job: &Job,
        file: &JobFile,
    ) -> Result<BoxStream<'static, io::Result<Bytes>>, String> {
        let mut holders = held_by(job);
        holders.extend(lost_artifacts::locate(&|| self.node.ledger.read(), &self.inputs.versions, job)?);

        let mut why =
            "it is gone; nodes delete large artifacts soon after their run succeeds. To keep them longer, set \
            `keep_in` to an artifact store"
                .to_owned();
        for held in holders.into_iter().filter(|held| held.file == file.sha256) {
            match self.piece(held, 0).await {
                Ok(Some(_)) => return Ok(self.stream(held, file.size)),
                Ok(None) => {}
                Err(silence) => why = format!("it is on node `{}`, but {silence}", self.node.name_of(held.node)),
            }
        }
        Err(format!("can't download `{}`: {why}", file.path))
    }

    fn stream(self: Arc<Self>, held: HeldArtifact, size: u64) -> BoxStream<'static, io::Result<Bytes>> {
        let read = move |index| {
            let own = self.clone();
            // The HTTP server has a runtime of its own.
            let piece = self.node.runtime.spawn(async move { own.piece(held, index).await });
            async move { piece.await?.map_err(io::Error::other)?.ok_or_else(|| io::Error::other("it was deleted")) }
        };
        stream::iter(0..pieces_of(size)).map(read).buffered(PIECES_AT_ONCE).boxed()
    }
}

fn unexpected() -> FetchError {
    FetchError::Failed("the dispatcher's answer about the artifacts can't be read".to_owned())
}
