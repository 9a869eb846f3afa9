//! Places the files of sets. They are written in batches, since a change of thread for each small file would take longer than
//! writing it.

use super::cache::{FileCache, is_content_of};
use super::{FileStore, PlaceError};
use crate::executor::exec::blocking;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use parking_lot::RwLock;
use relais_protocol::jobs::file::{JobFile, pieces_of};
use relais_protocol::jobs::file_set::{self, folders_of};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A batch ends at one of these limits. Its missing contents are in memory together.
const BATCH_FILES: usize = 256;
const BATCH_BYTES: u64 = 1 << 20;
const BATCHES_AT_ONCE: usize = 4;
/// A node without a replica asks another one for each content. So many questions of a batch share a round trip.
const FETCHES_AT_ONCE: usize = 16;

/// The private folder of an attempt, while other threads fill it.
#[derive(Clone)]
pub(in crate::executor::exec) struct Target(Arc<RwLock<Option<PathBuf>>>);

impl Target {
    pub(in crate::executor::exec) fn new(folder: PathBuf) -> Self {
        Self(Arc::new(RwLock::new(Some(folder))))
    }

    /// Blocks until no thread writes any more, so that the folder can be removed.
    pub(in crate::executor::exec) fn close(&self) {
        *self.0.write() = None;
    }

    async fn with<T, W>(&self, work: W) -> Result<T, PlaceError>
    where
        T: Send + 'static,
        W: FnOnce(&Path) -> Result<T, PlaceError> + Send + 'static,
    {
        let folder = Arc::clone(&self.0);
        let done = blocking::call(move || {
            let open = folder.read();
            open.as_deref().map(work)
        });
        done.await.ok().flatten().unwrap_or(Err(PlaceError::Interrupted))
    }
}

/// The files of a job, after later entries have replaced earlier ones with the same path.
#[derive(Default)]
struct Layout {
    of_sets: Vec<JobFile>,
    single: Vec<JobFile>,
    folders: BTreeSet<String>,
}

impl Layout {
    /// Each entry that is a set comes with its list.
    fn of(entries: Vec<(JobFile, Option<Vec<u8>>)>) -> Result<Self, PlaceError> {
        let mut by_path: BTreeMap<String, (JobFile, bool)> = BTreeMap::new();
        for (entry, list) in entries {
            let files = match &list {
                Some(list) => file_set::read(list)
                    .map_err(|why| PlaceError::Fetch { path: entry.path, reason: why.to_string() })?,
                None => vec![entry],
            };
            by_path.extend(files.into_iter().map(|file| (file.path.clone(), (file, list.is_some()))));
        }

        let folders: BTreeSet<&str> = by_path.keys().flat_map(|path| folders_of(path)).collect();
        if let Some(path) = folders.iter().find(|path| by_path.get(**path).is_some_and(|(file, _)| !file.is_folder())) {
            return Err(PlaceError::Clash((*path).to_owned()));
        }

        let mut layout = Self { folders: folders.into_iter().map(str::to_owned).collect(), ..Self::default() };
        for (file, is_of_set) in by_path.into_values() {
            let files = if is_of_set { &mut layout.of_sets } else { &mut layout.single };
            files.push(file);
        }
        Ok(layout)
    }
}

/// Writes the files of the sets among `entries`. Returns the single files that are still to be placed.
pub(super) async fn place(
    entries: &[JobFile],
    store: &dyn FileStore,
    cache: Option<Arc<FileCache>>,
    target: &Target,
) -> Result<Vec<JobFile>, PlaceError> {
    let cache = target.with(move |_| Ok(cache.filter(|cache| !cache.gives_way()))).await?;
    let placer = Placer { store, cache, target };

    let mut with_lists = Vec::new();
    for entry in entries {
        let list = if entry.is_set() { Some(placer.list(entry).await?) } else { None };
        with_lists.push((entry.clone(), list));
    }
    let layout = target.with(move |folder| create_folders(folder, Layout::of(with_lists)?)).await?;

    let work: Vec<_> = batches(layout.of_sets).into_iter().map(|batch| placer.batch(batch).boxed()).collect();
    let all = stream::iter(work).buffer_unordered(BATCHES_AT_ONCE).try_collect::<()>().boxed();
    all.await?;
    Ok(layout.single)
}

fn create_folders(top: &Path, layout: Layout) -> Result<Layout, PlaceError> {
    for path in &layout.folders {
        fs::create_dir_all(top.join(path)).map_err(|source| PlaceError::Write { path: path.clone(), source })?;
    }
    Ok(layout)
}

fn batches(files: Vec<JobFile>) -> Vec<Vec<JobFile>> {
    let mut all: Vec<Vec<JobFile>> = Vec::new();
    let mut bytes = 0;
    for file in files {
        bytes += file.size;
        match all.last_mut() {
            Some(last) if bytes <= BATCH_BYTES && last.len() < BATCH_FILES => last.push(file),
            _ => {
                bytes = file.size;
                all.push(vec![file]);
            }
        }
    }
    all
}

struct Placer<'a> {
    store: &'a dyn FileStore,
    cache: Option<Arc<FileCache>>,
    target: &'a Target,
}

impl Placer<'_> {
    async fn fetch(&self, file: JobFile) -> Result<(JobFile, Vec<u8>), PlaceError> {
        let mut content = Vec::new();
        for index in 0..pieces_of(file.size) {
            let piece = self.store.piece(file.sha256, index).await;
            content.extend_from_slice(&piece.map_err(|reason| PlaceError::Fetch { path: file.path.clone(), reason })?);
        }
        Ok((file, content))
    }

    async fn list(&self, set: &JobFile) -> Result<Vec<u8>, PlaceError> {
        let (cache, wanted) = (self.cache.clone(), set.clone());
        if let Some(list) = self.target.with(move |_| Ok(cache.and_then(|cache| cache.get(&wanted)))).await? {
            return Ok(list);
        }

        let (set, list) = self.fetch(set.clone()).await?;
        let cache = self.cache.clone();
        self.target.with(move |_| accept(cache.as_deref(), &set, &list).map(|()| list)).await
    }

    async fn batch(&self, files: Vec<JobFile>) -> Result<(), PlaceError> {
        let cache = self.cache.clone();
        let missing = self.target.with(move |folder| write_cached(folder, cache.as_deref(), files)).await?;
        if missing.is_empty() {
            return Ok(());
        }

        let fetches: Vec<_> = missing.into_iter().map(|file| self.fetch(file).boxed()).collect();
        let all = stream::iter(fetches).buffer_unordered(FETCHES_AT_ONCE).try_collect::<Vec<_>>().boxed();
        let fetched = all.await?;
        let cache = self.cache.clone();
        self.target.with(move |folder| write_fetched(folder, cache.as_deref(), &fetched)).await
    }
}

/// Returns the files that the cache lacks.
fn write_cached(folder: &Path, cache: Option<&FileCache>, files: Vec<JobFile>) -> Result<Vec<JobFile>, PlaceError> {
    let mut missing = Vec::new();
    for file in files {
        let content = if file.size == 0 { Some(Vec::new()) } else { cache.and_then(|cache| cache.get(&file)) };
        match content {
            Some(content) => write(folder, &file, &content)?,
            None => missing.push(file),
        }
    }
    Ok(missing)
}

fn write_fetched(folder: &Path, cache: Option<&FileCache>, fetched: &[(JobFile, Vec<u8>)]) -> Result<(), PlaceError> {
    for (file, content) in fetched {
        accept(cache, file, content)?;
        write(folder, file, content)?;
    }
    Ok(())
}

/// Verifies a fetched content, and caches it.
fn accept(cache: Option<&FileCache>, file: &JobFile, content: &[u8]) -> Result<(), PlaceError> {
    if !is_content_of(file, content) {
        let reason = "its content does not have the expected hash".to_owned();
        return Err(PlaceError::Fetch { path: file.path.clone(), reason });
    }
    if let Some(cache) = cache {
        cache.put(file, content);
    }
    Ok(())
}

fn write(folder: &Path, file: &JobFile, content: &[u8]) -> Result<(), PlaceError> {
    let create = || -> io::Result<()> {
        let mut created = File::create_new(folder.join(&file.path))?;
        created.write_all(content)?;
        created.set_permissions(Permissions::from_mode(file.mode))
    };
    create().map_err(|source| PlaceError::Write { path: file.path.clone(), source })
}
