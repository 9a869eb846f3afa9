//! The files that a step of a workflow keeps: reads them from its private folder after its command has succeeded.

use super::files::AttemptFiles;
use bytes::Bytes;
use relais_protocol::file::{FILES_BYTES_MAX, FILES_MAX, FileHash, JobFile};
use ring::digest::{SHA256, digest};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// The files with their contents.
pub type KeptFiles = Vec<(JobFile, Bytes)>;

/// Reads these files and folders.
///
/// # Errors
/// Says which one can't be kept, and why.
pub(super) fn read(files: &AttemptFiles, paths: &[String]) -> Result<KeptFiles, String> {
    let folder = files.folder.as_deref().ok_or("a job with `cwd` can't keep files")?;
    let mut kept = Vec::new();
    for path in paths.iter().map(|path| path.trim_end_matches('/')) {
        let mut folders = Path::new(path).ancestors().skip(1).map(|above| folder.join(above));
        if folders.any(|above| above.components().collect::<std::path::PathBuf>().is_symlink()) {
            return Err(format!("can't keep `{path}`: it is behind a link"));
        }
        add(files, folder, path, &mut kept).map_err(|(path, why)| format!("can't keep `{path}`: {why}"))?;
    }
    kept.sort_by(|one, other| one.0.cmp(&other.0));
    kept.dedup_by(|one, other| one.0 == other.0);
    Ok(kept)
}

fn add(files: &AttemptFiles, folder: &Path, path: &str, kept: &mut KeptFiles) -> Result<(), (String, String)> {
    let failed = |why: &dyn ToString| (path.to_owned(), why.to_string());
    let whole = folder.join(path);
    let metadata = fs::symlink_metadata(&whole).map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => failed(&"the command has not written it"),
        _ => failed(&error),
    })?;
    if metadata.is_dir() {
        for entry in fs::read_dir(&whole).map_err(|error| failed(&error))? {
            let name = entry.map_err(|error| failed(&error))?.file_name();
            let name = name.to_str().filter(|name| !name.contains(char::is_control));
            add(files, folder, &format!("{path}/{}", name.ok_or_else(|| failed(&"a name in it is not text"))?), kept)?;
        }
        return Ok(());
    }
    let room = FILES_BYTES_MAX - kept.iter().map(|(file, _)| file.size).sum::<u64>();
    let content = if metadata.is_file() { files.read_plain(&whole, room as usize + 1) } else { Ok(None) };
    let content = content.map_err(|error| failed(&error))?.ok_or_else(|| failed(&"it is not a regular file"))?;
    if content.len() as u64 > room || kept.len() == FILES_MAX {
        return Err(failed(&"a step can keep 1000 files and 16 MiB; pass large data on with a `copy` step"));
    }
    let sha256 = FileHash(digest(&SHA256, &content).as_ref().try_into().unwrap_or_default());
    let (mode, size) = (metadata.permissions().mode() & 0o777, content.len() as u64);
    kept.push((JobFile { path: path.to_owned(), mode, size, sha256 }, content.into()));
    Ok(())
}
