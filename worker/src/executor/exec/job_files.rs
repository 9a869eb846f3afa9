//! The files that travel with a job: places them in its private folder before the command starts.

mod cache;
mod sets;

pub(super) use cache::FileCache;
pub(super) use sets::Target;

use super::artifacts::{Artifacts, Location};
use aws_lc_rs::digest::{Context, SHA256};
use futures::future::BoxFuture;
use relais_formats::LargeFile;
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::jobs::file::{FileHash, JobFile, pieces_of};
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::fs;
use tokio::io::AsyncWriteExt;

/// Has the contents of files.
pub trait FileStore: Send + Sync {
    /// Returns a piece of a file by its number. Waits while no node that has it answers, but not for ever.
    ///
    /// # Errors
    /// Says why there is no answer.
    fn piece(&self, file: FileHash, index: u32) -> BoxFuture<'static, Result<bytes::Bytes, String>>;

    /// Stores the files that a running attempt keeps.
    ///
    /// # Errors
    /// Says why they are not stored.
    fn keep(&self, job: JobId, fence: Fence, files: Artifacts) -> BoxFuture<'static, Result<(), String>>;

    /// Returns where the large files of an attempt go, and checks that there is room for this many bytes.
    ///
    /// # Errors
    /// Says why they can't be stored.
    fn choose_location(&self, _attempt: (JobId, Fence), _bytes: u64) -> BoxFuture<'static, Result<Location, String>> {
        Box::pin(async { Err("this node has no artifact store".to_owned()) })
    }

    /// Puts large files of an attempt's folder where their flags say.
    ///
    /// # Errors
    /// Says why they are not stored.
    fn put(
        &self,
        _attempt: (JobId, Fence),
        _run: JobId,
        _files: Vec<LargeFile>,
        _folder: PathBuf,
    ) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(async { Err("this node has no artifact store".to_owned()) })
    }

    /// Fetches such files into a folder, and verifies them.
    ///
    /// # Errors
    /// Says why they are not there.
    fn fetch(
        &self,
        _attempt: (JobId, Fence),
        _files: Vec<JobFile>,
        _folder: PathBuf,
    ) -> BoxFuture<'static, Result<(), FetchError>> {
        Box::pin(async { Err(FetchError::Failed("this node has no artifact store".to_owned())) })
    }
}

/// Why large files could not be fetched.
#[derive(Debug)]
pub enum FetchError {
    /// Another attempt may succeed.
    Failed(String),
    /// They no longer exist.
    Lost(String),
}

/// Why the files of a job could not be placed. Only a clash is the fault of the job.
#[derive(Debug, thiserror::Error)]
pub(super) enum PlaceError {
    #[error("can't fetch `{path}`: {reason}")]
    Fetch { path: String, reason: String },
    #[error("can't write `{path}`: {source}")]
    Write { path: String, source: io::Error },
    #[error("`{0}` is both a file and a directory among the job's files and artifacts; rename one of them")]
    Clash(String),
    #[error("the operation was interrupted")]
    Interrupted,
}

/// Writes the files that are in the ledger into `folder`, which is also that of `target`.
pub(super) async fn place(
    files: &[JobFile],
    store: Option<&dyn FileStore>,
    cache: Option<Arc<FileCache>>,
    target: &Target,
    folder: &Path,
) -> Result<(), PlaceError> {
    match store {
        Some(present) if files.iter().any(JobFile::is_set) => {
            let single = Box::pin(sets::place(files, present, cache, target)).await?;
            place_single(&single, store, folder).await
        }
        _ => place_single(files, store, folder).await,
    }
}

async fn place_single(files: &[JobFile], store: Option<&dyn FileStore>, folder: &Path) -> Result<(), PlaceError> {
    for file in files.iter().filter(|file| !file.is_outside()) {
        let fetch = |reason: String| PlaceError::Fetch { path: file.path.clone(), reason };
        let write = |source| PlaceError::Write { path: file.path.clone(), source };
        let store = store.ok_or_else(|| fetch("this node has no access to job files".to_owned()))?;
        let path = folder.join(&file.path);
        if file.is_folder() {
            fs::create_dir_all(&path).await.map_err(write)?;
            continue;
        }
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent).await.map_err(write)?;
        }
        let mut target = fs::File::create_new(&path).await.map_err(write)?;
        let mut hash = Context::new(&SHA256);
        for index in 0..pieces_of(file.size) {
            let piece = store.piece(file.sha256, index).await.map_err(fetch)?;
            hash.update(&piece);
            target.write_all(&piece).await.map_err(write)?;
        }
        target.flush().await.map_err(write)?;
        if file.size > 0 && hash.finish().as_ref() != file.sha256.0 {
            return Err(fetch("its content does not match the expected hash".to_owned()));
        }
        target.set_permissions(Permissions::from_mode(file.mode)).await.map_err(write)?;
    }
    Ok(())
}
