//! The files that a step of a workflow keeps: reads them from its private folder after its command has ended.

use super::files::AttemptFiles;
use super::reach::path_of;
use crate::mask::Mask;
use crate::mask::search::Search;
use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use relais_formats::{KeepPattern, LargeFile};
use relais_protocol::jobs::file::{FILES_BYTES_MAX, FILES_MAX, FileHash, JobFile};
use rustix::fs::{Mode, OFlags};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The files with the contents that go into the ledger.
pub type Artifacts = Vec<(JobFile, Bytes)>;

/// The file in which a step with `run` may have its script.
const SCRIPT: &str = ".relais-script";

/// Where the large files of a run are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Location {
    /// In the connection that `keep_in` names.
    Store,
    /// On the node that made them.
    Node,
}

/// All that a step keeps.
#[derive(Default)]
pub(super) struct Kept {
    pub(super) all: Artifacts,
    /// The contents that a store has to get first.
    pub(super) large: Vec<LargeFile>,
}

/// Returns the hash of all that a reader has.
///
/// # Errors
/// Those of the reader.
pub fn hash_of(mut content: impl Read) -> io::Result<FileHash> {
    let mut hash = Context::new(&SHA256);
    let mut buffer = vec![0; 256 << 10];
    loop {
        match content.read(&mut buffer)? {
            0 => return Ok(FileHash(hash.finish().as_ref().try_into().unwrap_or_default())),
            length => hash.update(&buffer[..length]),
        }
    }
}

fn refusal(path: &str, why: impl Display) -> String {
    format!("can't keep `{path}`: {why}")
}

/// The files and empty folders that a step keeps, before they are read.
pub(super) struct Listing {
    folder: PathBuf,
    entries: BTreeMap<String, Metadata>,
}

impl Listing {
    fn bytes(&self) -> u64 {
        self.entries.values().filter(|entry| entry.is_file()).map(Metadata::len).fold(0, u64::saturating_add)
    }

    pub(super) fn is_large(&self) -> bool {
        self.bytes() > FILES_BYTES_MAX
    }

    /// Returns the size of the files that certainly have to be stored. One that the attempt received may be stored already.
    pub(super) fn new_bytes(&self, received: &[JobFile]) -> u64 {
        let may_be_stored = |size: &u64| received.iter().any(|file| file.is_outside() && file.size == *size);
        let sizes = self.entries.values().filter(|entry| entry.is_file()).map(Metadata::len);
        sizes.filter(|size| !may_be_stored(size)).fold(0, u64::saturating_add)
    }
}

/// Finds these files, folders and patterns.
///
/// # Errors
/// Says which one can't be kept, and why.
pub(super) fn list(files: &AttemptFiles, paths: &[String]) -> Result<Listing, String> {
    let folder = files.folder.as_deref().ok_or("a job with `cwd` can't keep artifacts")?;
    let owner = files.user().map(|user| user.run_as.uid);
    let mut found = Found { folder, owner, entries: BTreeMap::new(), keeps_inner_folders: paths == [KeepPattern::ALL] };
    paths.iter().try_for_each(|path| found.add_entry(path.trim_end_matches('/')))?;
    Ok(Listing { folder: folder.to_owned(), entries: found.entries })
}

/// Reads the listed files, and marks those in which `mask` finds a secret. `received` are the files with which the attempt began.
/// `location` is set if the files are too large for the ledger.
///
/// # Errors
/// Says which one can't be kept, and why.
pub(super) fn read(
    files: &AttemptFiles,
    listing: &Listing,
    received: &[JobFile],
    location: Option<Location>,
    mask: Option<&Mask>,
) -> Result<Kept, String> {
    let is_large = location.is_some();
    let mut kept = Kept::default();
    for (path, metadata) in &listing.entries {
        let (mut file, content) =
            read_one(files, &listing.folder, path, metadata, is_large, mask).map_err(|error| refusal(path, error))?;
        // A copy delivers the files of its earlier attempts again, perhaps after the secret was rotated.
        if received.iter().any(|other| other.has_secret() && other.sha256 == file.sha256) {
            file.mode |= JobFile::HAS_SECRET;
        }

        if file.is_outside() {
            let mut stored = received.iter().chain(kept.large.iter().map(|large| &large.file));
            match stored.find(|other| other.is_outside() && other.sha256 == file.sha256) {
                Some(same) => file.mode |= same.mode & JobFile::LOCATION,
                None => {
                    file.mode |= if location == Some(Location::Node) { JobFile::ON_NODE } else { 0 };
                    kept.large.push(LargeFile { file: file.clone(), inode: (metadata.dev(), metadata.ino()) });
                }
            }
        }
        kept.all.push((file, content));
    }
    Ok(kept)
}

/// Reads as much as a failed command has left, and as the ledger takes. Also says why anything else is left out.
pub(super) fn read_after_failure(
    files: &AttemptFiles,
    paths: &[String],
    mask: Option<&Mask>,
) -> (Artifacts, Vec<String>) {
    let Some(folder) = files.folder.as_deref() else { return Default::default() };
    let owner = files.user().map(|user| user.run_as.uid);
    let mut found = Found { folder, owner, entries: BTreeMap::new(), keeps_inner_folders: false };
    for path in paths {
        // The command has rarely written all files, and its own error says more.
        found.add_entry(path.trim_end_matches('/')).ok();
    }

    let mut entries: Vec<_> = found.entries.iter().filter(|(_, entry)| entry.is_file()).collect();
    entries.sort_by_key(|(_, entry)| entry.len());

    let mut kept = Vec::new();
    let mut refusals = Vec::new();
    let mut bytes = 0;
    for (path, entry) in entries {
        bytes += entry.len();
        if bytes > FILES_BYTES_MAX || kept.len() == FILES_MAX {
            refusals.push(refusal(path, "a failed step keeps at most 1000 files and 16 MiB in total, smallest first"));
            break;
        }
        match read_one(files, folder, path, entry, false, mask) {
            Ok(file) => kept.push(file),
            Err(error) => refusals.push(refusal(path, error)),
        }
    }

    kept.sort_unstable_by(|(one, _), (other, _)| one.path.cmp(&other.path));
    (kept, refusals)
}

fn read_one(
    files: &AttemptFiles,
    folder: &Path,
    path: &str,
    listed: &Metadata,
    is_large: bool,
    mask: Option<&Mask>,
) -> io::Result<(JobFile, Bytes)> {
    let file = |mode, size, sha256| JobFile { path: path.to_owned(), mode, size, sha256 };
    if listed.is_dir() {
        return Ok((file(JobFile::FOLDER, 0, hash_of(io::empty())?), Bytes::new()));
    }

    let opened = if listed.is_file() { files.open_plain(&folder.join(path))? } else { None };
    let opened = opened.ok_or_else(|| io::Error::other("it is not a regular file"))?;
    let version = |metadata: &Metadata| (metadata.dev(), metadata.ino(), metadata.len());
    if version(&opened.metadata()?) != version(listed) {
        return Err(io::Error::other("it is still being written"));
    }

    let mut search = Search::new(opened.take(listed.len()), mask);
    let mut content = Vec::new();
    let mut kept = if is_large && listed.len() > 0 {
        file(JobFile::OUTSIDE, listed.len(), hash_of(&mut search)?)
    } else {
        search.read_to_end(&mut content)?;
        file(0, content.len() as u64, hash_of(&content[..])?)
    };

    kept.mode |= listed.mode() & 0o777;
    // Only this attempt knows the values that it was given. They may be rotated before anybody asks for the file.
    if mask.is_some() {
        kept.mode |= JobFile::SEARCHED;
    }
    if search.has_found() {
        kept.mode |= JobFile::HAS_SECRET;
    }
    Ok((kept, content.into()))
}

/// The files and empty folders to keep, by path.
struct Found<'a> {
    folder: &'a Path,
    /// The user of the job, if it is not that of the node.
    owner: Option<u32>,
    entries: BTreeMap<String, Metadata>,
    /// Otherwise, an empty folder is kept only if `keep` names it.
    keeps_inner_folders: bool,
}

impl Found<'_> {
    fn add_entry(&mut self, path: &str) -> Result<(), String> {
        if path == KeepPattern::ALL {
            return self.paths_in("")?.iter().try_for_each(|path| self.add(path, true));
        }

        let mut folders = Path::new(path).ancestors().skip(1).map(|above| self.folder.join(above));
        if folders.any(|above| above.components().collect::<PathBuf>().is_symlink()) {
            return Err(refusal(path, "its path goes through a symbolic link"));
        }

        let pattern = KeepPattern::new(path);
        if !pattern.is_pattern() || !path.contains('*') && self.folder.join(path).exists() {
            return self.add(path, true);
        }

        let fixed = path.split(['*', '?', '[', '{', '\\']).next().unwrap_or_default();
        let top = fixed.rsplit_once('/').unwrap_or_default().0;
        let depth_max = if path.contains("**") { usize::MAX } else { path.matches('/').count() };
        let mut open = if self.folder.join(top).is_dir() { self.paths_in(top)? } else { Vec::new() };
        let mut has_match = false;
        while let Some(next) = open.pop() {
            if next != SCRIPT && pattern.takes(&next) {
                has_match = true;
                self.add(&next, true)?;
            } else if next.matches('/').count() < depth_max && self.metadata(&next)?.is_dir() {
                open.extend(self.paths_in(&next)?);
            }
        }
        if has_match {
            Ok(())
        } else {
            Err(refusal(
                path,
                "no file matches the pattern; if that is expected, list the parent directory in `keep` instead",
            ))
        }
    }

    fn add(&mut self, path: &str, is_named: bool) -> Result<(), String> {
        let metadata = self.metadata(path)?;
        if metadata.is_dir() {
            let inner = self.paths_in(path)?;
            if !inner.is_empty() || !(is_named || self.keeps_inner_folders) {
                return inner.iter().try_for_each(|path| self.add(path, false));
            }
        }

        self.entries.insert(path.to_owned(), metadata);
        if self.entries.len() > FILES_MAX {
            return Err(refusal(
                path,
                "a step can keep at most 1000 files; put them in an archive, or copy them to a connection",
            ));
        }
        Ok(())
    }

    fn metadata(&self, path: &str) -> Result<Metadata, String> {
        fs::symlink_metadata(self.folder.join(path)).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => refusal(path, "the command did not create it"),
            _ => refusal(path, error),
        })
    }

    /// A job can put a link in the place of a folder at any time. Root must not list the folders of others for it.
    fn open_folder(&self, path: &str) -> io::Result<File> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let opened = File::from(rustix::fs::open(self.folder.join(path), flags, Mode::empty())?);

        let found = opened.metadata()?.uid();
        if self.owner.is_some_and(|owner| owner != found) {
            return Err(io::Error::other("it is not owned by the job's user"));
        }
        Ok(opened)
    }

    fn paths_in(&self, path: &str) -> Result<Vec<String>, String> {
        let opened = self.open_folder(path).map_err(|error| refusal(path, error))?;
        let mut paths = Vec::new();
        for entry in fs::read_dir(path_of(&opened)).map_err(|error| refusal(path, error))? {
            let inner = Path::new(path).join(entry.map_err(|error| refusal(path, error))?.file_name());
            let inner = inner.to_str().filter(|name| !name.contains(char::is_control));
            paths.push(
                inner
                    .ok_or_else(|| {
                        refusal(
                            path,
                            "it contains a file name with invalid UTF-8 or \
                control characters",
                        )
                    })?
                    .to_owned(),
            );
        }
        Ok(paths)
    }
}
