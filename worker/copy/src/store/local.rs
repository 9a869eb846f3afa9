//! The file system of the node. Paths are opened part by part from the root, so no symbolic link leads out of it.

use super::folders::{FileSystem, Piece};
use super::{Entry, Type, as_folder, split};
use crate::error::{Error, Kind, Result, if_present};
use crate::host;
use crate::throttle::Throttle;
use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use rustix::fs::{self, AtFlags, Mode, OFlags};
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::ErrorKind;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::RwLock;

const UNSYNCED_MAX: usize = 1_000;

pub(crate) struct Local {
    path: String,
    root: Arc<Root>,
    /// Each running operation holds this for reading.
    running: Arc<RwLock<()>>,
}

struct Root {
    fd: OwnedFd,
    /// The folders with new names that are not synced yet.
    unsynced: Mutex<BTreeSet<String>>,
}

impl Local {
    pub(crate) fn open(path: &str) -> Result<Self> {
        let fd =
            fs::open(path, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()).map_err(|error| {
                Kind::Failed.because(format!(
                    "the directory {path} can't be opened: {error}; create or mount it, or set the connection's `nodes`"
                ))
            })?;
        let path = as_folder(&std::fs::canonicalize(path)?.to_string_lossy());
        Ok(Self { path, root: Arc::new(Root { fd, unsynced: Mutex::default() }), running: Arc::default() })
    }

    async fn run<T: Send + 'static>(&self, work: impl FnOnce(&Root) -> Result<T> + Send + 'static) -> Result<T> {
        let (root, running) = (self.root.clone(), self.running.clone().read_owned().await);
        host::blocking(move || {
            let _running = running;
            work(&root)
        })
        .await
    }
}

fn open_at(folder: &OwnedFd, name: impl rustix::path::Arg, flags: OFlags) -> rustix::io::Result<OwnedFd> {
    // Without NONBLOCK, a file that has become a pipe would block forever.
    fs::openat(folder, name, flags | OFlags::NOFOLLOW | OFlags::CLOEXEC | OFlags::NONBLOCK, Mode::RUSR | Mode::WUSR)
}

fn describe(name: String, file: &File) -> Result<Entry> {
    let metadata = file.metadata()?;
    let kind = match metadata.file_type() {
        kind if kind.is_file() => Type::File,
        kind if kind.is_dir() => Type::Folder,
        _ => Type::Special,
    };
    let (modified, tag) =
        (metadata.modified().ok().map(host::unix), format!("{}.{}", metadata.mtime(), metadata.mtime_nsec()));
    Ok(Entry {
        name,
        kind,
        size: metadata.len(),
        modified,
        tag,
        mode: Some(metadata.mode() & 0o777),
        appears_whole: false,
    })
}

impl Root {
    fn folder(&self, path: &str, creates: bool) -> Result<OwnedFd> {
        let (mut folder, mut at) = (self.fd.try_clone()?, 0);
        for part in path.split_terminator('/') {
            let open = || open_at(&folder, part, OFlags::PATH | OFlags::DIRECTORY);
            folder = match open() {
                Err(Errno::NOENT) if creates => {
                    let mut unsynced = self.unsynced.lock();
                    match fs::mkdirat(&folder, part, Mode::from_raw_mode(0o777)) {
                        Ok(()) | Err(Errno::EXIST) => unsynced.insert(path[..at].to_owned()),
                        Err(error) => return Err(error.into()),
                    };
                    open()?
                }
                Err(Errno::NOTDIR | Errno::LOOP) => return Err(Error::not_a_folder(part)),
                opened => opened?,
            };
            at += part.len() + 1;
        }
        Ok(folder)
    }

    fn file(&self, name: &str, flags: OFlags) -> Result<File> {
        let (folder, name) = split(name);
        Ok(open_at(&self.folder(folder, false)?, name, flags)?.into())
    }

    fn create(&self, name: &str) -> Result<File> {
        let (folder, name) = (self.folder(split(name).0, true)?, split(name).1);
        let create = || open_at(&folder, name, OFlags::RDWR | OFlags::CREATE | OFlags::EXCL);
        match create() {
            Err(Errno::EXIST) => Ok(fs::unlinkat(&folder, name, AtFlags::empty()).and_then(|()| create())?.into()),
            created => Ok(created?.into()),
        }
    }

    fn read(&self, entry: &Entry, offset: u64, mut data: Vec<u8>) -> Result<Bytes> {
        let (file, bytes) = (self.file(&entry.name, OFlags::RDONLY)?, data.len());
        let read = |step: Range<usize>| file.read_exact_at(&mut data[step.clone()], offset + step.start as u64);
        match host::steps(bytes).try_for_each(read) {
            Ok(()) if describe(String::new(), &file)?.is_version_of(entry) => Ok(data.into()),
            Err(error) if error.kind() != ErrorKind::UnexpectedEof => Err(error.into()),
            _ => Err(Error::changed()),
        }
    }

    fn write(&self, piece: &Piece) -> Result<()> {
        let file = if piece.offset == 0 { self.create(&piece.name)? } else { self.file(&piece.name, OFlags::RDWR)? };
        for step in host::steps(piece.data.len()) {
            // A sync of the journal waits for all that its disk has taken. So that disk gets one step at a time.
            if step.start > 0 && host::journal_device() == Some(file.metadata()?.dev()) {
                file.sync_data()?;
            }
            file.write_all_at(&piece.data[step.clone()], piece.offset + step.start as u64)?;
        }
        if let Some(source) = &piece.completes {
            // Some shares keep neither permissions nor times. The content is right without them.
            let _ = fs::fchmod(&file, Mode::from_raw_mode(source.mode.unwrap_or(0o644)));
            if let Some(time) = source.modified {
                let _ = file.set_modified(UNIX_EPOCH + Duration::from_millis(time.0));
            }
        }
        file.sync_all()?;
        if piece.reads_back {
            let mut buffer = vec![0; piece.data.len().min(host::STEP_BYTES)];
            for step in host::steps(piece.data.len()) {
                let stored = &mut buffer[..step.len()];
                file.read_exact_at(stored, piece.offset + step.start as u64)?;
                if *stored != piece.data[step] {
                    return Err(Error::damaged());
                }
            }
        }
        Ok(())
    }

    /// Syncs the folders with new names if there are more than `allowed`.
    fn flush(&self, allowed: usize) -> Result<()> {
        let mut unsynced = self.unsynced.lock();
        if unsynced.len() > allowed {
            for path in unsynced.iter() {
                let Some(folder) = if_present(self.folder(path, false))? else { continue };
                match open_at(&folder, ".", OFlags::RDONLY).and_then(fs::fsync) {
                    // Some shares can't sync a folder.
                    Err(Errno::INVAL | Errno::NOTSUP | Errno::ACCESS | Errno::NOENT) => {}
                    synced => synced?,
                }
            }
            unsynced.clear();
        }
        Ok(())
    }
}

#[async_trait]
impl FileSystem for Local {
    fn address(&self) -> String {
        self.path.clone()
    }

    async fn stat(&self, name: &str) -> Result<Entry> {
        let name = name.to_owned();
        self.run(move |root| describe(name.clone(), &root.file(&name, OFlags::PATH)?)).await
    }

    async fn read_folder(&self, path: &str, each: &mut (dyn FnMut(Entry) -> Result<()> + Send)) -> Result<()> {
        let folder = self.root.folder(path, false)?;
        for found in fs::Dir::new(open_at(&folder, ".", OFlags::RDONLY)?)? {
            let found = found?;
            let name = found.file_name().to_string_lossy();
            if name != "."
                && name != ".."
                && let Some(file) = if_present(open_at(&folder, found.file_name(), OFlags::PATH).map_err(Error::from))?
            {
                each(describe(format!("{path}{name}"), &file.into())?)?;
            }
            // No file is copied during a listing, so it may block. Progress and signals need their turn.
            tokio::task::consume_budget().await;
        }
        Ok(())
    }

    async fn read(&self, file: &Entry, range: Range<u64>, throttle: &Throttle) -> Result<Bytes> {
        // Allocators keep freed memory for each thread, so all large buffers come from this one.
        let (file, data) = (file.clone(), vec![0; (range.end - range.start) as usize]);
        throttle.pass(data.len()).await;
        self.run(move |root| root.read(&file, range.start, data)).await
    }

    async fn write(&self, piece: Piece, throttle: &Throttle) -> Result<()> {
        throttle.pass(piece.data.len()).await;
        self.run(move |root| root.write(&piece)).await
    }

    async fn rename(&self, from: &str, to: &str) -> Result<()> {
        let (from, to) = (from.to_owned(), to.to_owned());
        self.run(move |root| {
            let (path, to) = split(&to);
            let folder = root.folder(path, false)?;
            fs::renameat(&folder, split(&from).1, &folder, to)?;
            root.unsynced.lock().insert(path.to_owned());
            root.flush(UNSYNCED_MAX)
        })
        .await
    }

    async fn remove(&self, name: &str, kind: Type) -> Result<()> {
        let (name, flags) = (name.to_owned(), if kind == Type::Folder { AtFlags::REMOVEDIR } else { AtFlags::empty() });
        self.run(move |root| Ok(fs::unlinkat(root.folder(split(&name).0, false)?, split(&name).1, flags)?)).await
    }

    async fn flush(&self) -> Result<()> {
        self.run(|root| root.flush(0)).await
    }

    async fn settle(&self) {
        drop(self.running.write().await);
    }
}
