//! The files of one attempt in the node's work folder: its private folder, and files for progress, result and
//! checkpoint.
//!
//! ```text
//!   <work>/<job>-<fence>/          private folder, mode 0700; only if the job has no `cwd`
//!          <job>-<fence>.progress  written by the job, optional
//!          <job>-<fence>.result    written by the job, optional
//!        <job>-<fence>.checkpoint  that of the attempt before, then written by the job; optional
//!        <job>-<fence>.secrets     link to a folder in memory with secrets as files; optional
//! ```
//!
//! Other users can't reach that folder. If a job runs as another user, its files are in the folder for temporary files:
//!
//! ```text
//!   <work>/<job>-<fence>                    link to the next one, so that it is removed after a crash
//!   $TMPDIR/relais-<job>-<fence>/folder/    private folder, owned by the user of the job
//!                               /progress, /result, /checkpoint
//! ```
//!
//! The files of a job are not trusted: links are not followed, pipes don't block, and sizes are limited.

use super::users::JobUser;
use crate::spawner::RunAs;
use relais_protocol::job_checkpoint::CHECKPOINT_BYTES_MAX;
use std::fs::{self, DirBuilder, OpenOptions, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};

/// The longest result, in bytes.
const RESULT_BYTES_MAX: usize = 64 * 1024;
/// How much of the progress file is read, in bytes.
const PROGRESS_BYTES_MAX: usize = 1024;
/// How the names of folders outside of the work folder begin.
const OUTSIDE_PREFIX: &str = "relais-";
/// A folder whose files are in memory.
pub(super) const MEMORY_FOLDER: &str = "/dev/shm";

/// The reasons why a result file is ignored.
#[derive(Debug, thiserror::Error)]
pub(super) enum ResultFileError {
    #[error("it is longer than 64 KiB; store the data elsewhere and write its location as the result")]
    TooLong,
    #[error("it is not valid JSON: {0}; write a JSON value, for example a text in quotes")]
    InvalidJson(serde_json::Error),
    #[error("it can't be read: {0}; it must be a regular file that the node's user can read")]
    ReadFailed(io::Error),
}

/// The paths of one attempt's files.
pub(super) struct AttemptFiles {
    /// The private folder, unless the job has a `cwd`.
    pub(super) folder: Option<PathBuf>,
    /// The value of `RELAIS_PROGRESS_FILE`.
    pub(super) progress: PathBuf,
    /// The value of `RELAIS_RESULT_FILE`.
    pub(super) result: PathBuf,
    /// The value of `RELAIS_CHECKPOINT_FILE`.
    pub(super) checkpoint: PathBuf,
    /// The folder with secrets and the link to it, once they exist.
    secrets: Vec<PathBuf>,
    /// Set if the job runs as another user.
    outside: Option<Outside>,
}

/// The place of files that another user can reach.
struct Outside {
    user: JobUser,
    folder: PathBuf,
    /// The link to the folder.
    link: PathBuf,
}

impl AttemptFiles {
    /// Removes leftovers with the same name, and creates the private folder if `private` is set.
    ///
    /// # Errors
    /// If a folder can't be created or a leftover can't be removed.
    pub(super) fn make(work: &Path, name: &str, private: bool) -> io::Result<Self> {
        let folder = work.join(name);
        let files = Self {
            progress: work.join(format!("{name}.progress")),
            result: work.join(format!("{name}.result")),
            checkpoint: work.join(format!("{name}.checkpoint")),
            secrets: Vec::new(),
            folder: private.then_some(folder),
            outside: None,
        };
        files.remove()?;
        if let Some(folder) = &files.folder {
            make_folder(folder)?;
        } else if !work.is_dir() {
            DirBuilder::new().recursive(true).mode(0o700).create(work)?;
        }
        Ok(files)
    }

    /// Like [`AttemptFiles::make`], for a job that runs as another user. Nothing belongs to that user yet.
    ///
    /// # Errors
    /// See [`AttemptFiles::make`]. Also if somebody else has created a folder of this name.
    pub(super) fn make_outside(work: &Path, name: &str, private: bool, user: JobUser) -> io::Result<Self> {
        let (folder, link) = (std::env::temp_dir().join(format!("{OUTSIDE_PREFIX}{name}")), work.join(name));
        DirBuilder::new().recursive(true).mode(0o700).create(work)?;
        DirBuilder::new().mode(0o700).create(&folder)?;
        let files = Self {
            progress: folder.join("progress"),
            result: folder.join("result"),
            checkpoint: folder.join("checkpoint"),
            secrets: Vec::new(),
            folder: private.then(|| folder.join("folder")),
            outside: Some(Outside { user, folder: folder.clone(), link: link.clone() }),
        };
        let made = symlink(&folder, &link)
            .and_then(|()| fs::set_permissions(&folder, Permissions::from_mode(0o711)))
            .and_then(|()| files.folder.as_ref().map_or(Ok(()), |private| make_folder(private)));
        made.inspect_err(|_| drop(files.remove()))?;
        Ok(files)
    }

    /// Returns the user of the job, if it is not that of the node.
    pub(super) fn user(&self) -> Option<&JobUser> {
        self.outside.as_ref().map(|outside| &outside.user)
    }

    /// Gives the private folder with all that is in it, and the other files of the attempt, to the user of the job.
    ///
    /// # Errors
    /// If a file can't be created or given away.
    pub(super) fn give_to_user(&self) -> io::Result<()> {
        let Some(JobUser { run_as, .. }) = self.user() else { return Ok(()) };
        for file in [&self.progress, &self.result, &self.checkpoint] {
            OpenOptions::new().append(true).create(true).mode(0o600).open(file)?;
            give(file, run_as)?;
        }
        self.folder.iter().chain(self.secrets.first()).try_for_each(|folder| give(folder, run_as))
    }

    /// Returns the trimmed content of the progress file. Returns `None` if it is empty, missing, or not a regular file.
    pub(super) fn progress(&self) -> Option<String> {
        let bytes = read_plain(&self.progress, PROGRESS_BYTES_MAX).ok()??;
        let text = String::from_utf8_lossy(&bytes).trim().to_owned();
        (!text.is_empty()).then_some(text)
    }

    /// Returns the content of the checkpoint file, unless it is empty or missing.
    ///
    /// # Errors
    /// Says why the content can't be used.
    pub(super) fn checkpoint(&self) -> Result<Option<String>, String> {
        let bytes = read_plain(&self.checkpoint, CHECKPOINT_BYTES_MAX + 1)
            .map_err(|error| format!("it can't be read: {error}"))?;
        let Some(bytes) = bytes.filter(|bytes| !bytes.is_empty()) else { return Ok(None) };
        if bytes.len() > CHECKPOINT_BYTES_MAX {
            return Err("it is longer than 4 KiB; write only the position of the work".to_owned());
        }
        String::from_utf8(bytes).map(Some).map_err(|_| "it is not UTF-8 text; write other data in base64".to_owned())
    }

    /// Writes the checkpoint with which the attempt begins.
    pub(super) fn write_checkpoint(&self, text: &str) -> io::Result<()> {
        write_new(&self.checkpoint, text)
    }

    /// Moves values into files in memory, and replaces each of them by the path of its file.
    pub(super) fn write_secrets(&mut self, work: &Path, name: &str, values: Vec<&mut String>) -> io::Result<()> {
        let name = format!("{name}.secrets");
        let (folder, link) = (Path::new(MEMORY_FOLDER).join(format!("{OUTSIDE_PREFIX}{name}")), work.join(name));
        DirBuilder::new().mode(0o700).create(&folder)?;
        self.secrets = vec![folder.clone(), link.clone()];
        symlink(&folder, link)?;
        for (number, value) in values.into_iter().enumerate() {
            let file = folder.join(number.to_string());
            write_new(&file, value)?;
            *value = file.to_string_lossy().into_owned();
        }
        Ok(())
    }

    /// Returns the JSON text of the result, if there is one.
    ///
    /// # Errors
    /// If the file exists but can't be used.
    pub(super) fn result(&self) -> Result<Option<String>, ResultFileError> {
        let bytes = read_plain(&self.result, RESULT_BYTES_MAX + 1).map_err(ResultFileError::ReadFailed)?;
        let Some(bytes) = bytes.filter(|bytes| !bytes.trim_ascii().is_empty()) else { return Ok(None) };
        if bytes.len() > RESULT_BYTES_MAX {
            return Err(ResultFileError::TooLong);
        }
        let json: &serde_json::value::RawValue =
            serde_json::from_slice(&bytes).map_err(ResultFileError::InvalidJson)?;
        Ok(Some(json.get().to_owned()))
    }

    /// Removes all files of the attempt.
    ///
    /// # Errors
    /// If something can't be removed, even after it was made writable.
    pub(super) fn remove(&self) -> io::Result<()> {
        self.secrets.iter().try_for_each(|path| remove_tree(path))?;
        if let Some(Outside { folder, link, .. }) = &self.outside {
            return remove_tree(folder).and_then(|()| remove_tree(link));
        }
        self.folder
            .iter()
            .chain([&self.progress, &self.result, &self.checkpoint])
            .try_for_each(|path| remove_tree(path))
    }
}

/// Gives a file, or a folder with all that is in it, to a user.
fn give(path: &Path, user: &RunAs) -> io::Result<()> {
    if fs::symlink_metadata(path)?.is_dir() {
        for entry in fs::read_dir(path)? {
            give(&entry?.path(), user)?;
        }
    }
    lchown(path, Some(user.uid), Some(user.gid))
}

/// Removes the files that attempts of an earlier run of this node have left in its work folder. Returns the number of
/// removed files and folders. Call it before the first attempt.
///
/// # Errors
/// If something can't be removed.
pub fn clear_work_folder(work: &Path) -> io::Result<usize> {
    let entries = match fs::read_dir(work) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        Err(error) => return Err(error),
    };
    let mut count = 0;
    for entry in entries {
        let entry = entry?;
        let outside = fs::read_link(entry.path()).ok().filter(|target| {
            // Jobs can create links here, too.
            let own = format!("{OUTSIDE_PREFIX}{}", entry.file_name().display());
            target.file_name() == Some(own.as_ref())
        });
        outside.map_or(Ok(()), |folder| remove_tree(&folder))?;
        remove_tree(&entry.path())?;
        count += 1;
    }
    Ok(count)
}

fn write_new(path: &Path, text: &str) -> io::Result<()> {
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?.write_all(text.as_bytes())
}

fn make_folder(path: &Path) -> io::Result<()> {
    let make = |recursive| DirBuilder::new().recursive(recursive).mode(0o700).create(path);
    match make(false) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => make(true),
        made => made,
    }
}

/// Reads the first bytes of a regular file. Returns `None` if it is missing or something else.
fn read_plain(path: &Path, bytes_max: usize) -> io::Result<Option<Vec<u8>>> {
    // A link could lead out of the folder, and opening a pipe could block.
    let flags = nix::fcntl::OFlag::O_NOFOLLOW | nix::fcntl::OFlag::O_NONBLOCK;
    let file = match OpenOptions::new().read(true).custom_flags(flags.bits()).open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    if !file.metadata()?.is_file() {
        return Ok(None);
    }
    let mut bytes = Vec::new();
    file.take(bytes_max as u64).read_to_end(&mut bytes)?;
    Ok(Some(bytes))
}

/// Removes a file, a link or a folder, even if it contains read-only folders. Links are not followed.
fn remove_tree(path: &Path) -> io::Result<()> {
    // Fast path: most private folders are empty.
    match fs::remove_dir(path) {
        Ok(()) => return Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => return fs::remove_file(path),
        Err(_) => {}
    }
    if fs::remove_dir_all(path).is_ok() {
        return Ok(());
    }
    // Root needs no permissions. And another process of the job's user could replace a folder with a link meanwhile.
    if !nix::unistd::geteuid().is_root() {
        make_writable(path)?;
    }
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Makes all folders of a tree writable. No process of the attempt is left that could replace a folder with a link.
fn make_writable(folder: &Path) -> io::Result<()> {
    if !fs::symlink_metadata(folder)?.is_dir() {
        return Ok(());
    }
    fs::set_permissions(folder, Permissions::from_mode(0o700))?;
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            make_writable(&entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(work: &Path) -> AttemptFiles {
        AttemptFiles::make(work, "job-1", true).unwrap()
    }

    #[test]
    fn removing_a_folder_does_not_follow_links() {
        let place = tempfile::tempdir().unwrap();
        let outside = place.path().join("outside");
        fs::create_dir(&outside).unwrap();
        fs::write(outside.join("kept"), "kept").unwrap();
        let files = files(&place.path().join("work"));
        let folder = files.folder.clone().unwrap();
        fs::create_dir_all(folder.join("a/b")).unwrap();
        fs::write(folder.join("a/b/file"), "x").unwrap();
        std::os::unix::fs::symlink(&outside, folder.join("a/link")).unwrap();
        fs::set_permissions(folder.join("a/b"), Permissions::from_mode(0o500)).unwrap();
        fs::set_permissions(folder.join("a"), Permissions::from_mode(0o000)).unwrap();
        make_writable(&folder).unwrap();
        assert_eq!(fs::metadata(folder.join("a/b")).unwrap().permissions().mode() & 0o777, 0o700);
        fs::set_permissions(folder.join("a"), Permissions::from_mode(0o000)).unwrap();
        files.remove().unwrap();
        assert!(!folder.exists());
        assert_eq!(fs::read_to_string(outside.join("kept")).unwrap(), "kept");
    }

    #[test]
    fn results_must_be_json_of_limited_length() {
        let place = tempfile::tempdir().unwrap();
        let files = files(place.path());
        assert_eq!(files.result().unwrap(), None);
        fs::write(&files.result, " {\"rows\": 3}\n").unwrap();
        assert_eq!(files.result().unwrap().as_deref(), Some("{\"rows\": 3}"));
        fs::write(&files.result, "rows: 3").unwrap();
        assert!(matches!(files.result(), Err(ResultFileError::InvalidJson(_))));
        fs::write(&files.result, vec![b' '; RESULT_BYTES_MAX + 1]).unwrap();
        assert_eq!(files.result().unwrap(), None);
        fs::write(&files.result, format!("\"{}\"", "x".repeat(RESULT_BYTES_MAX))).unwrap();
        assert!(matches!(files.result(), Err(ResultFileError::TooLong)));
    }

    #[test]
    fn links_and_pipes_are_not_read() {
        let place = tempfile::tempdir().unwrap();
        let files = files(place.path());
        let secret = place.path().join("secret");
        fs::write(&secret, "1").unwrap();
        std::os::unix::fs::symlink(&secret, &files.result).unwrap();
        assert!(matches!(files.result(), Err(ResultFileError::ReadFailed(_))));
        nix::unistd::mkfifo(&files.progress, nix::sys::stat::Mode::S_IRWXU).unwrap();
        assert_eq!(files.progress(), None);
        files.remove().unwrap();
        assert_eq!(fs::read_to_string(secret).unwrap(), "1");
    }
}
