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
//! Other users can't reach that folder. If a job runs as another user or in a container, its files are in the folder for temporary files:
//!
//! ```text
//!   <work>/<job>-<fence>                    link to the next one, so that it is removed after a crash
//!   $TMPDIR/relais-<job>-<fence>.<random>/  owned by the node, so that the job can't put a link in place of `job`
//!       job/                                owned by the user of the job, who can rename files in it
//!           folder/                         private folder
//!           progress, result, checkpoint
//! ```
//!
//! The random part keeps two nodes of one machine apart, which both work on a copy, and nobody can take the name first.
//!
//! The files of a job are not trusted: links are not followed, pipes don't block, and sizes are limited.

mod removal;
mod spare;

pub(super) use spare::SpareFolders;

use super::users::JobUser;
use crate::spawner::RunAs;
use aws_lc_rs::rand::{SystemRandom, generate};
use relais_protocol::jobs::job_checkpoint::CHECKPOINT_BYTES_MAX;
use relais_protocol::json_text::{self, Token};
use removal::remove_tree;
use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};

/// The longest result, in bytes.
const RESULT_BYTES_MAX: usize = 64 * 1024;
/// How much of the progress file is read, in bytes.
const PROGRESS_BYTES_MAX: usize = 1024;
/// How the names of folders outside of the work folder begin.
const OUTSIDE_PREFIX: &str = "relais-";
/// The folder of the job's user, inside of such a folder.
const USER_FOLDER: &str = "job";
/// A folder whose files are in memory.
pub(super) const MEMORY_FOLDER: &str = "/dev/shm";

/// The reasons why a result file is ignored.
#[derive(Debug, thiserror::Error)]
pub(super) enum ResultFileError {
    #[error("it is larger than 64 KiB; store the data elsewhere and write its location to the result file instead")]
    TooLong,
    #[error("it is not valid JSON: {0}; write a JSON value, such as a quoted string")]
    InvalidJson(serde_json::Error),
    #[error("later steps can't read it: {0}; {advice}", advice = relais_protocol::jobs::lease::READABLE_RESULT)]
    Unreadable(serde_json::Error),
    #[error("it can't be read: {0}; it must be a regular file owned by the job's user")]
    ReadFailed(io::Error),
}

/// Refuses a result that has the syntax of JSON, but no value for expressions. Other jobs than steps may store such a text.
pub(super) fn check_result_of_step(result: Option<String>) -> Result<Option<String>, ResultFileError> {
    let Some(text) = result else { return Ok(None) };

    // Expressions read a whole number of any length.
    let without_long_numbers = json_text::replace(&text, |token| match token {
        Token::Number(digits) if !digits.contains(['.', 'e', 'E']) && digits.parse::<i64>().is_err() => {
            Some(digits.to_owned().into())
        }
        _ => None,
    });
    serde_json::from_str::<serde_json::Value>(without_long_numbers.as_deref().unwrap_or(&text))
        .map_err(ResultFileError::Unreadable)?;
    Ok(Some(text))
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
    /// The folders with secrets and the links to them, once they exist.
    secrets: Vec<PathBuf>,
    /// Set if the job runs as another user.
    outside: Option<Outside>,
    /// `systemd-tmpfiles` deletes old temporary files, but not those in a locked folder.
    locks: Vec<File>,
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
    pub(super) fn make(work: &Path, name: &str, private: bool, spare: Option<&SpareFolders>) -> io::Result<Self> {
        let folder = work.join(name);
        let files = Self {
            progress: work.join(format!("{name}.progress")),
            result: work.join(format!("{name}.result")),
            checkpoint: work.join(format!("{name}.checkpoint")),
            secrets: Vec::new(),
            folder: private.then_some(folder),
            outside: None,
            locks: Vec::new(),
        };
        files.remove()?;
        if let Some(folder) = &files.folder {
            if !spare.is_some_and(|spare| spare.take(folder)) {
                make_folder(folder)?;
            }
        } else if !work.is_dir() {
            DirBuilder::new().recursive(true).mode(0o700).create(work)?;
        }
        Ok(files)
    }

    /// Like [`AttemptFiles::make`], for a job that runs as another user. Nothing belongs to that user yet.
    ///
    /// # Errors
    /// See [`AttemptFiles::make`].
    pub(super) fn make_outside(work: &Path, name: &str, private: bool, user: JobUser) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(work)?;
        let (folder, link) = (make_outside_folder(&std::env::temp_dir(), name)?, work.join(name));
        let of_user = folder.join(USER_FOLDER);
        let files = Self {
            progress: of_user.join("progress"),
            result: of_user.join("result"),
            checkpoint: of_user.join("checkpoint"),
            secrets: Vec::new(),
            folder: private.then(|| of_user.join("folder")),
            outside: Some(Outside { user, folder: folder.clone(), link: link.clone() }),
            locks: lock(&folder).into_iter().collect(),
        };
        let made = symlink(&folder, &link)
            .and_then(|()| fs::set_permissions(&folder, Permissions::from_mode(0o711)))
            .and_then(|()| make_folder(files.folder.as_ref().unwrap_or(&of_user)));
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
        let Some(Outside { user, folder, .. }) = &self.outside else { return Ok(()) };
        give(&folder.join(USER_FOLDER), &user.run_as)?;

        // The folder stays with the node. Its owner could put a link in its place, which a container would then mount.
        let Some(secrets) = self.secrets.first() else { return Ok(()) };
        for entry in fs::read_dir(secrets)? {
            give(&entry?.path(), &user.run_as)?;
        }
        lchown(secrets, None, Some(user.run_as.gid))?;
        fs::set_permissions(secrets, Permissions::from_mode(0o750))
    }

    /// Returns the folders that a container needs, each with whether it may change it.
    pub(super) fn mounts(&self) -> impl Iterator<Item = (PathBuf, bool)> {
        let own = self.outside.iter().map(|outside| (outside.folder.join(USER_FOLDER), true));
        own.chain(self.secrets.first().map(|folder| (folder.clone(), false)))
    }

    /// Returns the trimmed content of the progress file. Returns `None` if it is empty, missing, or not a regular file.
    pub(super) fn progress(&self) -> Option<String> {
        let bytes = self.read_plain(&self.progress, PROGRESS_BYTES_MAX).ok()??;
        let text = String::from_utf8_lossy(&bytes).trim().to_owned();
        (!text.is_empty()).then_some(text)
    }

    /// Returns the content of the checkpoint file, unless it is empty or missing.
    ///
    /// # Errors
    /// Says why the content can't be used.
    pub(super) fn checkpoint(&self) -> Result<Option<String>, String> {
        let bytes = self
            .read_plain(&self.checkpoint, CHECKPOINT_BYTES_MAX + 1)
            .map_err(|error| format!("it can't be read: {error}"))?;
        let Some(bytes) = bytes.filter(|bytes| !bytes.is_empty()) else { return Ok(None) };
        if bytes.len() > CHECKPOINT_BYTES_MAX {
            return Err("it is larger than 4 KiB; save only the position to resume from".to_owned());
        }
        String::from_utf8(bytes).map(Some).map_err(|_| "it is not UTF-8 text; encode binary data as base64".to_owned())
    }

    /// Writes the checkpoint with which the attempt begins.
    pub(super) fn write_checkpoint(&self, text: &str) -> io::Result<()> {
        write_new(&self.checkpoint, text)
    }

    /// Moves values into files in memory, and replaces each of them by the path of its file.
    pub(super) fn write_secrets(&mut self, work: &Path, name: &str, values: Vec<&mut String>) -> io::Result<()> {
        let name = format!("{name}.secrets");
        let (folder, link) = (make_outside_folder(Path::new(MEMORY_FOLDER), &name)?, work.join(name));
        self.secrets.extend([folder.clone(), link.clone()]);
        self.locks.extend(lock(&folder));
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
        let bytes = self.read_plain(&self.result, RESULT_BYTES_MAX + 1).map_err(ResultFileError::ReadFailed)?;
        let Some(bytes) = bytes.filter(|bytes| !bytes.trim_ascii().is_empty()) else { return Ok(None) };
        if bytes.len() > RESULT_BYTES_MAX {
            return Err(ResultFileError::TooLong);
        }
        let json: &serde_json::value::RawValue =
            serde_json::from_slice(&bytes).map_err(ResultFileError::InvalidJson)?;
        Ok(Some(json.get().to_owned()))
    }

    /// Reads the first bytes of a regular file. Returns `None` if it is missing or something else.
    pub(super) fn read_plain(&self, path: &Path, bytes_max: usize) -> io::Result<Option<Vec<u8>>> {
        let Some(file) = self.open_plain(path)? else { return Ok(None) };
        let mut content = Vec::new();
        file.take(bytes_max as u64).read_to_end(&mut content)?;
        Ok(Some(content))
    }

    /// Opens a regular file. Returns `None` if it is missing or something else.
    pub(super) fn open_plain(&self, path: &Path) -> io::Result<Option<File>> {
        // A link could lead out of the folder, and opening a pipe could block.
        let flags = nix::fcntl::OFlag::O_NOFOLLOW | nix::fcntl::OFlag::O_NONBLOCK;
        let file = match OpenOptions::new().read(true).custom_flags(flags.bits()).open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let metadata = file.metadata()?;
        if !metadata.is_file() {
            return Ok(None);
        }
        // A job can move or hard-link a file here that it may not read. Root must not read it for the job.
        if self.user().is_some_and(|user| user.run_as.uid != metadata.uid()) {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, "it is not owned by the job's user"));
        }
        Ok(Some(file))
    }

    /// Hands the private folder on to a later attempt, if it is like a new one. No process may be left in it.
    pub(super) fn offer_folder(&self, spare: &SpareFolders) {
        if let (Some(folder), None) = (&self.folder, &self.outside) {
            spare.keep(folder);
        }
    }

    /// Removes the files of an attempt whose command has not started.
    pub(super) fn discard(self) {
        if let Err(error) = self.remove() {
            tracing::warn!(%error, "failed to remove the private directory of an attempt that could not start");
        }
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

/// Gives a file, or a folder with all that is in it, to a user. A folder comes after its content, so the user can't
/// change it meanwhile.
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
            // Earlier versions added no random part.
            [target.file_stem(), target.file_name()].contains(&Some(own.as_ref()))
        });
        outside.map_or(Ok(()), |folder| remove_tree(&folder))?;
        remove_tree(&entry.path())?;
        count += 1;
    }
    Ok(count)
}

/// Creates a folder in a place that all users share. Only its owner can enter it.
fn make_outside_folder(place: &Path, name: &str) -> io::Result<PathBuf> {
    let folder = place.join(format!("{OUTSIDE_PREFIX}{name}.{}", random_name()?));
    DirBuilder::new().mode(0o700).create(&folder)?;
    Ok(folder)
}

/// Locks a folder until the result is dropped. A job also runs on a file system that has no locks.
fn lock(folder: &Path) -> Option<File> {
    let opened = File::open(folder).ok()?;
    opened.lock_shared().ok()?;
    Some(opened)
}

/// Returns a name for a file that nobody can guess.
fn random_name() -> io::Result<String> {
    let random =
        generate(&SystemRandom::new()).map_err(|_| io::Error::other("the system's random number generator failed"))?;
    Ok(format!("{:016x}", u64::from_le_bytes(random.expose())))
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

#[cfg(test)]
mod tests {
    use super::*;

    fn files(work: &Path) -> AttemptFiles {
        AttemptFiles::make(work, "job-1", true, None).unwrap()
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
    fn the_result_of_a_step_must_be_readable() {
        let is_taken = |text: &str| check_result_of_step(Some(text.to_owned())).is_ok();
        assert!(is_taken(r#"["\ud83d\ude00"]"#) && is_taken(&"9".repeat(400)));
        assert!(!is_taken(r#"["s\udcfcd.csv"]"#) && !is_taken("1e999"));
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

    fn as_user(work: &Path, uid: u32) -> AttemptFiles {
        let run_as = RunAs { name: "other".to_owned(), uid, gid: 0 };
        AttemptFiles::make_outside(work, "job-1", true, JobUser { run_as, home: "/".to_owned() }).unwrap()
    }

    #[test]
    fn two_nodes_of_a_machine_have_their_own_folders_for_one_attempt() {
        let places = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let folders = places.each_ref().map(|work| {
            let mut files = as_user(work.path(), 1);
            files.write_secrets(work.path(), "job-1", Vec::new()).unwrap();
            [files.folder.unwrap(), files.secrets.remove(0)]
        });
        for (work, folders) in places.iter().zip(&folders) {
            assert!(folders.iter().all(|folder| folder.exists()));
            assert_eq!(clear_work_folder(work.path()).unwrap(), 2);
            assert!(!folders.iter().any(|folder| folder.exists()));
        }
    }

    #[test]
    fn temporary_folders_are_locked_against_cleaners() {
        let place = tempfile::tempdir().unwrap();
        let mut files = as_user(place.path(), 1);
        files.write_secrets(place.path(), "job-1", Vec::new()).unwrap();

        for link in ["job-1", "job-1.secrets"] {
            assert!(File::open(place.path().join(link)).unwrap().try_lock().is_err(), "{link}");
        }
        files.remove().unwrap();
    }

    #[test]
    fn files_of_another_user_than_that_of_the_job_are_not_read() {
        let (place, own) = (tempfile::tempdir().unwrap(), nix::unistd::geteuid().as_raw());
        for (uid, is_read) in [(own, true), (own + 1, false)] {
            let files = as_user(place.path(), uid);
            files.write_checkpoint("7").unwrap();
            assert_eq!(files.checkpoint().is_ok(), is_read);
            files.remove().unwrap();
        }
    }
}
