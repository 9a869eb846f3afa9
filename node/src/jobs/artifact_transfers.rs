//! Runs the engine for large kept files. It runs as the node's user, so the command of a step never sees the store's secrets.

use crate::base::client::DispatcherClient;
use crate::base::node::Node;
use crate::jobs::copy_tasks::{ENGINE_COMMAND, engine_env};
use crate::jobs::inputs::JobInputs;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use nix::sys::statvfs::statvfs;
use relais_formats::{ArtifactAction, ArtifactStore, ArtifactTask, LargeFile, Task};
use relais_protocol::access::document::{DocumentChange, DocumentKind};
use relais_protocol::access::secret::Plaintext;
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::jobs::file::{JobFile, PIECE_BYTES};
use relais_protocol::message::Call;
use relais_protocol::record::Record;
use relais_protocol::workflows::artifacts::StoreUse;
use relais_worker::executor::{InputError, hash_of};
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

/// How often the dispatcher looks for the files of deleted runs.
const INTERVAL: Duration = Duration::from_secs(5);
/// How often another node asks for those that the dispatcher does not see, in ms.
const OF_OTHERS_MS: u64 = 60_000;

/// Returns whether an attempt has a store to write to.
pub(crate) async fn has_store(inputs: &JobInputs, (job, fence): (JobId, Fence)) -> Result<bool, String> {
    Ok(!stores(inputs, StoreUse::Write(job, fence)).await?.is_empty())
}

/// Stores files of an attempt.
pub(crate) async fn put(
    node: &Node,
    inputs: &JobInputs,
    (job, fence): (JobId, Fence),
    files: Vec<LargeFile>,
    folder: PathBuf,
) -> Result<(), String> {
    let stores = stores(inputs, StoreUse::Write(job, fence)).await?;
    run(node, inputs, ArtifactTask { stores, action: ArtifactAction::Put(folder, files) }).await
}

/// Fetches files for an attempt, and compares them with the hashes in the ledger.
pub(crate) async fn fetch(
    node: &Node,
    inputs: &JobInputs,
    (job, fence): (JobId, Fence),
    files: Vec<JobFile>,
    folder: PathBuf,
) -> Result<(), String> {
    fetch_from(node, inputs, stores(inputs, StoreUse::Read(job, fence)).await?, files, folder).await
}

/// Returns the content of a file for a person. It lies in a temporary file until it is sent.
pub(crate) async fn download(
    node: &Node,
    inputs: &JobInputs,
    run: JobId,
    file: JobFile,
) -> Result<BoxStream<'static, io::Result<Bytes>>, String> {
    let stores = inputs.artifact_stores.for_download(run, file.sha256).await;
    let stores = stores.map_err(|(InputError::Refused(why) | InputError::Unavailable(why))| why)?;

    let failed = |error: io::Error| format!("this node can't store a temporary copy of the file: {error}");
    let folder = private_folder().map_err(failed)?;
    let disk = statvfs(folder.path()).map_err(|errno| failed(errno.into()))?;
    // The journal may be on the same disk.
    if file.size > disk.blocks_available() * disk.fragment_size() / 2 {
        return Err(failed(io::Error::other("it would use more than half of the free disk space; try another node")));
    }

    let place = folder.path().join(&file.path);
    fetch_from(node, inputs, stores, vec![file], folder.path().to_owned()).await?;
    let opened = tokio::fs::File::open(place).await.map_err(failed)?;

    let pieces = stream::try_unfold(opened, |mut opened| async move {
        let mut piece = Vec::with_capacity(PIECE_BYTES);
        let length = opened.read_buf(&mut piece).await?;
        Ok((length > 0).then(|| (piece.into(), opened)))
    });
    Ok(pieces.boxed())
}

fn private_folder() -> io::Result<tempfile::TempDir> {
    tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir()
}

async fn fetch_from(
    node: &Node,
    inputs: &JobInputs,
    stores: Vec<ArtifactStore>,
    files: Vec<JobFile>,
    folder: PathBuf,
) -> Result<(), String> {
    run(node, inputs, ArtifactTask { stores, action: ArtifactAction::Get(folder.clone(), files.clone()) }).await?;

    let verify_all = move || {
        files.iter().try_for_each(|file| verify(&folder, file).map_err(|error| format!("`{}`: {error}", file.path)))
    };
    tokio::task::spawn_blocking(verify_all).await.map_err(|error| error.to_string())?
}

fn verify(folder: &Path, file: &JobFile) -> io::Result<()> {
    let fetched = File::open(folder.join(&file.path))?;
    if hash_of(&fetched)? != file.sha256 {
        return Err(io::Error::other(
            "the file was modified in the artifact store; retry the run from the step that produced the file",
        ));
    }
    fetched.set_permissions(Permissions::from_mode(file.permissions()))
}

/// Deletes the files of deleted runs, as long as the node runs.
pub(crate) async fn clean_up(node: Arc<Node>, inputs: Arc<JobInputs>, client: Arc<DispatcherClient>) {
    let mut asked_at = node.clock.mono();
    loop {
        node.next_check_if(INTERVAL, |view| view.is_dispatcher).await;
        let is_due = node.election.view().is_dispatcher || node.clock.mono().since(asked_at) >= OF_OTHERS_MS;
        if !is_due || !may_have_work(&node) {
            continue;
        }

        asked_at = node.clock.mono();
        if let Err(why) = delete_all(&node, &inputs, &client).await {
            tracing::warn!(
                "could not remove a deleted run's large artifacts from the artifact store (will retry later): {why}"
            );
        }
    }
}

fn may_have_work(node: &Node) -> bool {
    // A node without a replica can't tell.
    let has_no_replica = node.ledger.uses_cluster_metadata();
    let has_dispatcher = node.election.view().dispatcher.is_some();
    let ledger = node.ledger.read();
    let has_stores = has_no_replica || ledger.documents(DocumentKind::KeptStore).next().is_some();
    has_stores && has_dispatcher
}

async fn delete_all(node: &Node, inputs: &JobInputs, client: &Arc<DispatcherClient>) -> Result<(), String> {
    while let Some(store) = stores(inputs, StoreUse::CleanUp).await?.pop() {
        let id = DocumentKind::KeptStore.named(&store.document);
        run(node, inputs, ArtifactTask { stores: vec![store], action: ArtifactAction::Delete }).await?;

        let done = DocumentChange { id, version: 0, content: None, fields: Default::default() };
        client
            .clone()
            .propose(vec![Record::DocumentChanged(Box::new(done))])
            .await
            .map_err(|error| error.to_string())?;
    }
    Ok(())
}

async fn stores(inputs: &JobInputs, purpose: StoreUse) -> Result<Vec<ArtifactStore>, String> {
    match inputs.ask_for_input(Call::KeptStore(purpose)).await {
        // The parser's message could quote a secret.
        Ok(input) => serde_json::from_str(&input.payload.unwrap_or_default().0)
            .map_err(|_| "the dispatcher did not specify an artifact store".to_owned()),
        Err(InputError::Refused(why) | InputError::Unavailable(why)) => Err(why),
    }
}

async fn run(node: &Node, inputs: &JobInputs, task: ArtifactTask) -> Result<(), String> {
    let secrets: Vec<Plaintext> =
        task.stores.iter().flat_map(|store| store.secrets.values().cloned()).map(Plaintext).collect();
    let name = task.stores.first().map(|store| store.name.clone()).unwrap_or_default();
    let ended =
        engine(node, &Task::Kept(task)).await.map_err(|error| format!("the copy engine failed to run: {error}"))?;
    if ended.status.success() {
        return Ok(());
    }

    let said =
        String::from_utf8_lossy(&ended.stderr).lines().last().map_or_else(|| ended.status.to_string(), str::to_owned);
    let said = inputs.secrets.masks.of(&secrets).await.map(|mask| mask.text(&said)).unwrap_or(said);
    Err(format!("connection `{name}`: {said}"))
}

async fn engine(node: &Node, task: &Task) -> io::Result<Output> {
    let scratch = private_folder()?;
    let mut command = Command::new("/proc/self/exe");
    command.arg(ENGINE_COMMAND).current_dir(&scratch).env_clear().envs(engine_env(node));
    command.envs(["PATH", "HOME"].into_iter().filter_map(|name| Some((name, std::env::var_os(name)?))));
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());

    let mut child = command.process_group(0).kill_on_drop(true).spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(&serde_json::to_vec(task)?).await?;
    }
    child.wait_with_output().await
}
