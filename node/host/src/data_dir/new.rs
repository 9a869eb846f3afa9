//! A data directory that is filled before the first start of its node.

use super::{DataDirError, Folders, LOCK_FILE, Marker, NODE_FILE, NodeFile, Owner};
use super::{Location, create, lock_file, missing_folders, refuse_foreign, write_atomically};
use nix::fcntl::Flock;
use std::fs::{self, DirBuilder, File, Permissions};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// A new data directory. No node can start in it before [`NewDataDir::finish`]. Dropping it earlier empties it again.
#[derive(Debug)]
pub struct NewDataDir {
    folders: Folders,
    /// The folders that did not exist before, the innermost first.
    created: Vec<PathBuf>,
    is_finished: bool,
    _lock: Flock<File>,
}

impl NewDataDir {
    /// Creates a data directory at `path`, which must be empty or missing.
    ///
    /// # Errors
    /// See [`DataDirError`].
    pub fn create(path: &Path) -> Result<Self, DataDirError> {
        let created = missing_folders(path);
        let path = create(path)?;
        if Marker::exists(&path) {
            return Err(DataDirError::Used { dir: path });
        }
        refuse_foreign(&path)?;
        let lock = lock_file(&path)?;
        let new = Self { folders: Folders::of(path), created, is_finished: false, _lock: lock };
        let path = new.folders.path();
        fs::set_permissions(path, Permissions::from_mode(0o700)).map_err(DataDirError::io("set the mode of", path))?;
        for folder in new.folders.all() {
            DirBuilder::new().mode(0o700).create(&folder).map_err(DataDirError::io("create", &folder))?;
        }
        Ok(new)
    }

    /// Returns the paths in the directory.
    #[must_use]
    pub fn folders(&self) -> &Folders {
        &self.folders
    }

    /// Writes `node.json`, and then the marker, which lets a node start. If root has filled the directory in a folder
    /// of another user, that user gets it.
    ///
    /// # Errors
    /// A file can't be written. The directory is then emptied.
    pub fn finish(mut self, describe: impl FnOnce(&mut NodeFile)) -> Result<(), DataDirError> {
        let mut node = NodeFile::default();
        describe(&mut node);
        let path = self.folders.path();
        let file = path.join(NODE_FILE);
        write_atomically(&file, &node.to_bytes(), 0o600).map_err(DataDirError::io("write", &file))?;
        let location = Location::of(path).map_err(DataDirError::io("read", path))?;
        Marker::write(path, location)?;

        let created: Vec<PathBuf> = self.created.iter().filter_map(|folder| folder.canonicalize().ok()).collect();
        let is_new = |folder: &&Path| created.iter().any(|new| new == folder) && holds_one_entry(folder);
        let outermost = path.ancestors().skip(1).take_while(is_new).last().unwrap_or(path);
        if let Some(owner) = outermost.ancestors().take(2).find_map(Owner::of) {
            owner.give(outermost)?;
        }
        self.is_finished = true;
        Ok(())
    }
}

/// Returns whether a folder on the way to the data directory has nothing else in it.
fn holds_one_entry(folder: &Path) -> bool {
    fs::read_dir(folder).is_ok_and(|entries| entries.count() == 1)
}

impl Drop for NewDataDir {
    fn drop(&mut self) {
        if self.is_finished {
            return;
        }
        // What can't be removed makes the directory look used, and the error message of the next attempt names it.
        let path = self.folders.path();
        self.folders.all().iter().for_each(|folder| drop(fs::remove_dir_all(folder)));
        [Marker::FILE_NAME, NODE_FILE, LOCK_FILE].iter().for_each(|name| drop(fs::remove_file(path.join(name))));
        let _ = self.created.iter().try_for_each(fs::remove_dir);
    }
}
