//! Moves the large files that steps keep into a store and out of it, and deletes them.

use crate::checkpoint::Checkpoint;
use crate::error::{Error, Kind, Result, if_present};
use crate::store::{Entry, PART, Settings, Store, Type, Visitor, part_range, short_hash, split};
use crate::tables::scratch::Scratch;
use crate::throttle::Throttle;
use crate::transfer::{Buffers, Transfer};
use crate::{ends, host};
use futures::{StreamExt, TryStreamExt, stream};
use relais_formats::{ArtifactAction, ArtifactStore, ArtifactTask, Connection, LargeFile, Verify};
use relais_protocol::jobs::file::{FileHash, JobFile};
use rustix::fs::{Mode, OFlags};
use std::cell::RefCell;
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

const MEMORY_BYTES: u64 = 192 << 20;
const FILES_AT_ONCE: usize = 4;

/// The folder of a run.
struct Folder {
    store: Arc<dyn Store>,
    path: String,
    throttle: Arc<Throttle>,
}

pub(crate) async fn run(task: ArtifactTask) -> Result<()> {
    // The node starts this engine itself, so no spawner ends it.
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;

    // Two steps can store the same content at once, so each needs partial files of its own. The highest fence removes all those.
    let fence = if matches!(task.action, ArtifactAction::Delete) { u64::MAX } else { RandomState::new().hash_one(0) };
    let mut folders = Vec::new();
    for store in task.stores {
        folders.push(Folder::open(store, fence).await?);
    }
    let first = folders.first().ok_or_else(gone)?;

    match task.action {
        ArtifactAction::Put(local, files) => {
            let buffers = Buffers::within(MEMORY_BYTES);
            let all = stream::iter(&files).map(|file| first.put(&local, file, &buffers));
            let stored = all.buffer_unordered(FILES_AT_ONCE).try_collect::<()>().await;
            first.store.sweep(false).await;
            stored.and(first.store.flush().await)
        }
        ArtifactAction::Get(local, files) => {
            stream::iter(&files)
                .map(|file| get(&folders, &local, file))
                .buffer_unordered(FILES_AT_ONCE)
                .try_collect()
                .await
        }
        ArtifactAction::Delete => first.delete().await,
    }
}

fn gone() -> Error {
    Kind::Missing.because(
        "the file is missing from the artifact store; check that all nodes use the same store, and retry \
        the run from the step that saves the file",
    )
}

async fn get(folders: &[Folder], local: &Path, file: &JobFile) -> Result<()> {
    for Folder { store, path, throttle } in folders {
        let Some(entry) = if_present(store.stat(&format!("{path}{}", file.sha256)).await)? else { continue };
        if entry.size != file.size {
            continue;
        }

        let target = local.join(&file.path);
        std::fs::create_dir_all(target.parent().unwrap_or(local))?;
        let mut target = File::create_new(target)?;
        let read = |part| store.read(&entry, part_range(part, PART, entry.size), throttle);
        let mut parts = stream::iter(0..entry.size.div_ceil(PART)).map(read).buffered(2);
        while let Some(data) = parts.try_next().await? {
            target = host::blocking(move || target.write_all(&data).map(|()| target)).await?;
        }
        return Ok(());
    }
    Err(gone().about(&format!("`{}`", file.path)))
}

impl Folder {
    async fn open(kept: ArtifactStore, fence: u64) -> Result<Self> {
        let no_store = || Kind::Fatal.because("this connection can't store files; set `keep_in` to a different one");
        let connection = Connection::parse(&kept.connection)?;
        if matches!(connection.service, relais_formats::Service::Database(_)) {
            return Err(no_store());
        }

        let owner = short_hash(&kept.folder);
        let settings = Settings {
            verify: Verify::Checksum,
            owner,
            fence,
            ..ends::settings_to_list(kept.secrets, connection.timeout)
        };
        let throttle = Arc::new(Throttle::new(Some((kept.name, connection.bandwidth)), None));
        let (_, store) = ends::open(&connection.service, settings, &throttle).await?;
        Ok(Self { store: store.ok_or_else(no_store)?, path: kept.folder, throttle })
    }

    async fn put(&self, local: &Path, large: &LargeFile, buffers: &Buffers) -> Result<()> {
        let JobFile { path, size, sha256, .. } = &large.file;
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::open(local.join(path), flags, Mode::empty())?);
        let metadata = file.metadata()?;
        if (metadata.dev(), metadata.ino()) != large.inode || metadata.len() != *size {
            return Err(Error::changed().about(path));
        }

        let name = format!("{}{sha256}", self.path);
        let mut entry =
            Entry { name: name.clone(), size: *size, tag: sha256.to_string(), mode: Some(0o640), ..Entry::default() };
        let transfer = Transfer {
            source: &Scratch { file: Arc::new(file), entry: entry.clone() },
            reading: &Arc::default(),
            target: &*self.store,
            writing: &self.throttle,
            verify: Verify::Checksum,
            follows_growing_files: false,
            buffers,
            report: &RefCell::default(),
            checkpoint: &RefCell::new(Checkpoint::load()),
        };

        // Another step may be reading it.
        if let Ok(stored) = self.store.stat(&name).await
            && transfer.is_equal(&entry, &stored).await.unwrap_or(false)
        {
            return Ok(());
        }
        Box::pin(transfer.copy(&mut entry, &name)).await.map_err(|error| error.about(path))?;
        Ok(())
    }

    async fn delete(&self) -> Result<()> {
        let mut found = OwnFiles::default();
        if_present(self.store.list(&self.path, &mut found).await)?;
        for name in &found.0 {
            self.store.delete(name).await?;
        }

        self.store.sweep(false).await;
        self.store.prune(split(self.path.trim_end_matches('/')).0, &self.path).await;
        Ok(())
    }
}

/// The files whose name is a hash.
#[derive(Default)]
struct OwnFiles(Vec<String>);

impl Visitor for OwnFiles {
    fn enters(&self, _folder: &str) -> bool {
        false
    }

    fn visit(&mut self, entry: Entry) -> Result<()> {
        if entry.kind == Type::File && split(&entry.name).1.parse::<FileHash>().is_ok() {
            self.0.push(entry.name);
        }
        Ok(())
    }
}
