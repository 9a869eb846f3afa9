//! The data directory of a node: its layout, its lock, and the small files that are independent of the journal.
//!
//! ```text
//! DIR/relais       marks a data directory, with its original location (machine, inode)
//! DIR/lock         locked by the process that uses the directory; contains its pid
//! DIR/node.json    node id, incarnation, journal number, peers, highest dispatcher term
//! DIR/alive        empty; last modified when the node last knew a dispatcher
//! DIR/local-access.json  lets the owner of the directory manage tokens
//! DIR/identity/    certificates and keys
//! DIR/journal/     the replicated log; a damaged one is moved aside
//! DIR/output/      output of jobs, and copies of other nodes' output
//! DIR/work         private folders of running jobs
//! ```
//!
//! [`DataDir::open`] refuses a directory that another process uses, that belongs to another program, or that was copied
//! from another node. It does not read the journal.

mod damaged;
mod folders;
mod local_access;
mod marker;
mod new;
mod node_file;
mod owner;

pub use damaged::latest_damaged_journal;
pub use folders::Folders;
pub use local_access::LocalAccess;
pub use marker::Location;
pub use new::NewDataDir;
pub use node_file::NodeFile;
pub use owner::{Owner, user_name};

use crate::new_file::NewFile;
use marker::Marker;
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

const LOCK_FILE: &str = "lock";
const NODE_FILE: &str = "node.json";

/// The reason why a data directory can't be used. It is unchanged unless the variant says otherwise.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// Another process uses it.
    #[error(
        "data directory {} is in use by process {pid}; stop that process, or start this node with another --data-dir",
        dir.display()
    )]
    InUse {
        /// The directory.
        dir: PathBuf,
        /// The id of that process, or `?`.
        pid: String,
    },
    /// Another process uses it, and the caller only wants to read it.
    #[error(
        "data directory {} is in use by process {pid}; stop that node first, or copy the directory and pass the copy \
         to --data-dir",
        dir.display()
    )]
    Busy {
        /// The directory.
        dir: PathBuf,
        /// The id of that process, or `?`.
        pid: String,
    },
    /// It contains other files, and no marker of a data directory.
    #[error(
        "{} is not empty and is not a relais data directory (it contains `{example}`); choose an empty or new directory \
         with --data-dir",
        dir.display()
    )]
    Foreign {
        /// The directory.
        dir: PathBuf,
        /// The name of a file in it.
        example: String,
    },
    /// A node has used it, and the caller needs an empty one.
    #[error("{} is already a node's data directory; choose an empty or new directory with --data-dir", dir.display())]
    Used {
        /// The directory.
        dir: PathBuf,
    },
    /// It was copied, or moved to another machine, or the id of this machine has changed.
    #[error("data directory {} {}", dir.display(), why_moved(difference, *only_id_differs))]
    Moved {
        /// The directory.
        dir: PathBuf,
        /// The difference between the original and the current location.
        difference: String,
        /// Whether only the machine id differs. The machine may be the same one, or a clone.
        only_id_differs: bool,
    },
    /// A file in it is not valid.
    #[error(
        "{} is damaged ({reason}); restore it from a backup, or join as a new node with an empty --data-dir",
        file.display()
    )]
    Damaged {
        /// The file.
        file: PathBuf,
        /// The description of the damage.
        reason: String,
    },
    /// It was written by a newer version.
    #[error(
        "{} uses format {found}, but this version only supports formats up to {supported}; go back to the newer version",
        file.display()
    )]
    TooNew {
        /// The file.
        file: PathBuf,
        /// The format of the file.
        found: u32,
        /// The newest supported format.
        supported: u32,
    },
    /// The operating system returned an error. The directory may have been created.
    #[error("can't {doing} {}: {source}; check its owner and permissions, and the free disk space", path.display())]
    Io {
        /// The operation.
        doing: &'static str,
        /// The path of the operation.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
}

impl DataDirError {
    /// Returns true if the disk is full.
    #[must_use]
    pub fn is_full_disk(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::StorageFull)
    }

    /// Returns true if another process uses the directory.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        matches!(self, Self::InUse { .. } | Self::Busy { .. })
    }

    /// Converts the error for callers that only read the directory.
    fn for_readers(self) -> Self {
        match self {
            Self::InUse { dir, pid } => Self::Busy { dir, pid },
            other => other,
        }
    }

    fn io(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_path_buf();
        move |source| Self::Io { doing, path, source }
    }
}

/// Explains why a directory counts as moved, and what to do.
fn why_moved(difference: &str, only_id_differs: bool) -> String {
    if only_id_differs {
        return format!(
            "seems to be on another machine ({difference}), but only the machine id differs. /etc/machine-id can \
             change when the machine is reimaged, runs in a container or has a read-only root file system. If this is \
             the same machine, start the node once with RELAIS_ACCEPT_MOVED=1 in the environment, and preserve \
             /etc/machine-id from now on. If this is a clone, use an empty --data-dir and join as a new node, because \
             two nodes with the same identity would vote twice"
        );
    }
    format!(
        "was copied or moved ({difference}), and two nodes with the same identity would vote twice. Use an empty --data-dir \
         and join as a new node. If the original is permanently gone, you can instead start the node once with \
         RELAIS_ACCEPT_MOVED=1 in the environment"
    )
}

/// Options for opening a data directory.
#[derive(Clone, Debug, Default)]
pub struct DirOptions {
    /// Accept a directory that was copied or moved, and store its new location (`RELAIS_ACCEPT_MOVED=1`).
    pub accept_moved: bool,
    /// The location of the directory. `None` means that it is read from the system. For tests.
    pub location: Option<Location>,
}

/// A data directory that this process uses. Dropping it releases the lock.
#[derive(Debug)]
pub struct DataDir {
    folders: Folders,
    node: NodeFile,
    is_moved: bool,
    /// The folders that did not exist before this start, the innermost first. `None` if the directory was in use before.
    created: Option<Vec<PathBuf>>,
    _lock: Flock<File>,
}

impl DataDir {
    /// Opens and locks the data directory at `path`, and stores a new incarnation of the node. If the directory does
    /// not exist, it is created with mode 0700.
    ///
    /// # Errors
    /// See [`DataDirError`].
    pub fn open(path: impl AsRef<Path>) -> Result<Self, DataDirError> {
        Self::open_with(path, &DirOptions::default())
    }

    /// Checks that the files in `path` were not written by a newer version. Changes nothing. `path` need not exist.
    ///
    /// # Errors
    /// [`DataDirError::TooNew`], or another [`DataDirError`] if a file can't be read.
    pub fn check_version(path: &Path) -> Result<(), DataDirError> {
        if Marker::exists(path) {
            Marker::check_format(path)?;
            NodeFile::load(&path.join(NODE_FILE))?;
        }
        Ok(())
    }

    /// Like [`DataDir::open`], with options.
    ///
    /// # Errors
    /// See [`DataDirError`].
    pub fn open_with(path: impl AsRef<Path>, options: &DirOptions) -> Result<Self, DataDirError> {
        let created: Vec<PathBuf> = missing_folders(path.as_ref());
        let path = create(path.as_ref())?;
        let has_marker = Marker::exists(&path);
        if !has_marker {
            refuse_foreign(&path)?;
        }
        let lock = lock_file(&path)?;
        fs::set_permissions(&path, Permissions::from_mode(0o700))
            .map_err(DataDirError::io("set the mode of", &path))?;
        let current = match &options.location {
            Some(location) => location.clone(),
            None => Location::of(&path).map_err(DataDirError::io("read", &path))?,
        };
        let is_moved = has_marker && Marker::check(&path, &current, options.accept_moved)?;
        if !has_marker {
            Marker::write(&path, current)?;
        }
        let folders = Folders::of(path);
        for folder in folders.all() {
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(&folder)
                .map_err(DataDirError::io("create", &folder))?;
        }
        let mut node = NodeFile::load(&folders.path().join(NODE_FILE))?;
        node.incarnation.0 += 1;
        let created = (!has_marker).then_some(created);
        let dir = Self { folders, node, is_moved, created, _lock: lock };
        dir.store_node()?;
        Ok(dir)
    }

    /// Removes what this start has created, if it was the first one and nothing was stored in the folders since. Errors
    /// are ignored: what remains does not prevent the next start.
    pub fn discard_if_unused(self) {
        let Some(created) = &self.created else { return };
        let is_empty = |folder: &PathBuf| fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_none());
        let path = self.folders.path();
        if !self.folders.all().iter().all(is_empty) {
            return;
        }
        // The marker comes after the other files: without it, they would make the directory look foreign.
        let files = [NODE_FILE, Marker::FILE_NAME, LOCK_FILE].map(|name| path.join(name));
        let _ = self.folders.all().iter().try_for_each(fs::remove_dir);
        let _ = files.iter().try_for_each(fs::remove_file);
        let _ = created.iter().try_for_each(fs::remove_dir);
    }

    /// Returns the paths in the directory.
    #[must_use]
    pub fn folders(&self) -> &Folders {
        &self.folders
    }

    /// Returns true if the directory was moved since the last start, and this was accepted.
    #[must_use]
    pub fn is_moved(&self) -> bool {
        self.is_moved
    }

    /// Returns the content of `node.json`.
    #[must_use]
    pub fn node(&self) -> &NodeFile {
        &self.node
    }

    /// Changes `node.json`. When this returns, the change is on stable storage.
    ///
    /// # Errors
    /// If the file can't be written. Then neither the file nor [`DataDir::node`] has changed.
    pub fn update(&mut self, change: impl FnOnce(&mut NodeFile)) -> Result<(), DataDirError> {
        let before = self.node.clone();
        change(&mut self.node);
        if self.node == before {
            return Ok(());
        }
        self.store_node().inspect_err(|_| self.node = before)
    }

    fn store_node(&self) -> Result<(), DataDirError> {
        let file = self.folders.path().join(NODE_FILE);
        write_atomically(&file, &self.node.to_bytes(), 0o600).map_err(DataDirError::io("write", &file))
    }
}

/// The data directory of a stopped node, locked for reading, so that the node can't start.
#[derive(Debug)]
pub struct LockedDataDir {
    folders: Folders,
    _lock: Flock<File>,
}

impl LockedDataDir {
    /// Locks the data directory at `path`, which must exist. This does not count as a start of the node.
    ///
    /// # Errors
    /// See [`DataDirError`].
    pub fn lock(path: impl AsRef<Path>) -> Result<Self, DataDirError> {
        let path = path.as_ref();
        let path = path.canonicalize().map_err(DataDirError::io("find", path))?;
        if !Marker::exists(&path) {
            refuse_foreign(&path)?;
            let none = io::Error::new(io::ErrorKind::NotFound, "no node has used it yet");
            return Err(DataDirError::io("use", &path)(none));
        }
        let lock = lock_file(&path).map_err(DataDirError::for_readers)?;
        Ok(Self { folders: Folders::of(path), _lock: lock })
    }

    /// Returns the folder of the replicated log.
    #[must_use]
    pub fn journal(&self) -> PathBuf {
        self.folders.journal()
    }

    /// Reads `node.json`.
    ///
    /// # Errors
    /// If the file can't be read.
    pub fn node(&self) -> Result<NodeFile, DataDirError> {
        NodeFile::load(&self.folders.path().join(NODE_FILE))
    }
}

/// Returns whether a node has used the directory at `path`.
#[must_use]
pub fn is_data_dir(path: &Path) -> bool {
    Marker::exists(path)
}

/// Deletes everything that a node has stored in the data directory at `path`, and the directory itself if nothing else is
/// in it. The node must have stopped.
///
/// # Errors
/// If something can't be deleted. The identity goes first, so what remains belongs to no node any more.
pub fn purge(path: &Path) -> Result<(), DataDirError> {
    let folders = Folders::of(path.to_path_buf());
    let files = [NODE_FILE, local_access::FILE_NAME, LOCK_FILE, Marker::FILE_NAME].map(|name| path.join(name));
    // The marker comes last: without it, the rest would make the directory look foreign.
    let own: Vec<PathBuf> = folders
        .all()
        .into_iter()
        .chain([folders.spare(), folders.artifacts(), folders.unsettled(), folders.sign_of_life()])
        .chain(files)
        .collect();
    let place = |entry: &Path| {
        let name = entry.to_string_lossy();
        let name = Path::new(name.strip_suffix(".new").unwrap_or(&name));
        let is_export = name.file_name().is_some_and(|name| name.to_string_lossy().starts_with("heal-"));
        own.iter().position(|own| own == name).or(is_export.then_some(0))
    };
    let entries = fs::read_dir(path).map_err(DataDirError::io("read", path))?.flatten().map(|entry| entry.path());
    let mut entries: Vec<(usize, PathBuf)> = entries.filter_map(|entry| Some((place(&entry)?, entry))).collect();
    entries.sort_unstable();
    for (_, entry) in entries {
        let deleted = if entry.is_dir() { fs::remove_dir_all(&entry) } else { fs::remove_file(&entry) };
        deleted.map_err(DataDirError::io("delete", &entry))?;
    }
    // It may have files of others, or be the root of a file system.
    let _ = fs::remove_dir(path);
    Ok(())
}

/// Replaces the content of `file` atomically: after a crash, it has either the old or the new content.
///
/// # Errors
/// If the file can't be written. The old content remains.
pub fn write_atomically(file: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut new = NewFile::create(file, mode)?;
    new.write_all(bytes)?;
    new.publish()
}

/// Returns the folders that must be created for `path`, the innermost first.
fn missing_folders(path: &Path) -> Vec<PathBuf> {
    let missing = |folder: &&Path| !folder.as_os_str().is_empty() && !folder.exists();
    path.ancestors().take_while(missing).map(Path::to_path_buf).collect()
}

fn create(path: &Path) -> Result<PathBuf, DataDirError> {
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(DataDirError::io("create", path))?;
    path.canonicalize().map_err(DataDirError::io("find", path))
}

/// Fails if the directory contains files of another program.
fn refuse_foreign(path: &Path) -> Result<(), DataDirError> {
    for entry in fs::read_dir(path).map_err(DataDirError::io("read", path))? {
        let name = entry.map_err(DataDirError::io("read", path))?.file_name();
        // A lock file without a marker is from an interrupted first start. New file systems contain `lost+found`.
        if name != LOCK_FILE && name != "lost+found" && !Marker::is_remnant(&name) {
            let example = name.to_string_lossy().into_owned();
            return Err(DataDirError::Foreign { dir: path.to_path_buf(), example });
        }
    }
    Ok(())
}

/// Locks the directory and writes this process's id into the lock file.
fn lock_file(dir: &Path) -> Result<Flock<File>, DataDirError> {
    let file = dir.join(LOCK_FILE);
    let handle = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(&file)
        .map_err(DataDirError::io("open", &file))?;
    let mut lock = match Flock::lock(handle, FlockArg::LockExclusiveNonblock) {
        Ok(lock) => lock,
        Err((mut handle, Errno::EWOULDBLOCK)) => {
            let mut pid = String::new();
            let _ = handle.read_to_string(&mut pid);
            let pid = pid.trim();
            let pid = if pid.is_empty() { "?" } else { pid }.to_owned();
            return Err(DataDirError::InUse { dir: dir.to_path_buf(), pid });
        }
        Err((_, errno)) => return Err(DataDirError::io("lock", &file)(errno.into())),
    };
    let written = lock
        .set_len(0)
        .and_then(|()| lock.rewind())
        .and_then(|()| writeln!(lock, "{}", std::process::id()))
        .and_then(|()| lock.sync_all());
    written.map_err(DataDirError::io("write", &file))?;
    Ok(lock)
}

#[cfg(test)]
mod tests;
