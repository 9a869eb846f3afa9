//! Checks the folders of the node that a job wants in its container.

use crate::executor::exec::reach::unsafe_folder_above;
use crate::spawner::RunAs;
use relais_protocol::jobs::mount::Mount;
use std::io;
use std::path::{Path, PathBuf};

/// Why a container can't have a folder.
#[derive(Debug, thiserror::Error)]
pub(in crate::executor::exec) enum MountError {
    #[error("`{0}` can't be mounted: {1}; create it on that node, or choose another node with `requires.labels`")]
    Missing(PathBuf, io::Error),
    #[error(
        "jobs aren't allowed to mount `{0}`; add it to the node's `--container-mounts`, or choose another node with \
         `requires.labels`"
    )]
    NotAllowed(PathBuf),
    #[error("jobs can only mount `{0}` read-only; add `:ro` to the mount")]
    ReadOnly(PathBuf),
    #[error("`{0}` can't be mounted, because it contains a colon or is the root directory; use another directory")]
    UnfitName(PathBuf),
    #[error(
        "working directory `{0}` is not a directory on that node, so files written there would be lost when the container \
         exits; create the directory, or omit `cwd`"
    )]
    NoWorkingFolder(PathBuf),
    #[error(
        "paths inside `{0}` can't be mounted, because that directory is either inaccessible to the job's user or \
         writable by non-root users; mount the whole directory instead"
    )]
    OutOfReach(PathBuf),
}

/// Returns the mount with the real path of its source, if the node allows that path.
pub(super) fn allowed(wanted: &Mount, list: &[Mount]) -> Result<Mount, MountError> {
    let source = wanted.source.canonicalize().map_err(|error| MountError::Missing(wanted.source.clone(), error))?;

    match is_listed_read_only(&source, list) {
        None => Err(MountError::NotAllowed(source)),
        Some(true) if !wanted.is_read_only => Err(MountError::ReadOnly(source)),
        Some(_) if has_colon(&source) => Err(MountError::UnfitName(source)),
        Some(_) => Ok(Mount { source, ..wanted.clone() }),
    }
}

/// Returns the mount with its real source, if the user reaches that without a container, too. A mount skips the permissions of
/// the folders above it, and the engine would follow a link that appears there after this check.
pub(super) fn within_reach(mount: Mount, user: &RunAs) -> Result<Mount, MountError> {
    let source = mount.source.canonicalize().map_err(|error| MountError::Missing(mount.source.clone(), error))?;
    if let Some(folder) = unsafe_folder_above(&source, user) {
        return Err(MountError::OutOfReach(folder.to_owned()));
    }
    if has_colon(&source) {
        return Err(MountError::UnfitName(source));
    }
    Ok(Mount { source, ..mount })
}

/// Returns the entries of the node's list that exist, each with its real path and whether it is read-only.
fn real_entries(list: &[Mount]) -> impl Iterator<Item = (PathBuf, bool)> {
    list.iter().filter_map(|entry| Some((entry.source.canonicalize().ok()?, entry.is_read_only)))
}

/// Returns whether the closest entry above a real path is read-only, or `None` if there is no such entry.
fn is_listed_read_only(path: &Path, list: &[Mount]) -> Option<bool> {
    let closest = real_entries(list).filter(|(folder, _)| path.starts_with(folder)).max();
    closest.map(|(_, is_read_only)| is_read_only)
}

/// Keeps the read-only folders of the list so, also if a job reaches them by `cwd` or by a folder above them.
pub(super) fn protect(mut mounts: Vec<Mount>, list: &[Mount]) -> Vec<Mount> {
    let mut inner = Vec::new();
    for mount in mounts.iter_mut().filter(|mount| !mount.is_read_only) {
        let real = mount.source.canonicalize().unwrap_or_else(|_| mount.source.clone());
        mount.is_read_only = is_listed_read_only(&real, list) == Some(true);

        for (source, is_read_only) in real_entries(list) {
            let Ok(below) = source.strip_prefix(&real) else { continue };
            let target = mount.target.join(below);
            // A needless mount would keep the job from renaming files into that folder.
            let is_in_read_only = source.parent().and_then(|parent| is_listed_read_only(parent, list)) == Some(true);
            if is_read_only || is_in_read_only {
                inner.push(Mount { source, target, is_read_only });
            }
        }
    }

    for mount in inner {
        if !mounts.iter().any(|other| other.target == mount.target) {
            mounts.push(mount);
        }
    }
    mounts
}

/// Returns the mount for `cwd`. There is none if `cwd` names the image's own folder, and the node has no such folder.
pub(super) fn working_folder(cwd: &Path, of_image: &Path) -> Result<Option<Mount>, MountError> {
    let is_root = cwd.parent().is_none();
    if cwd == of_image && (is_root || matches!(cwd.try_exists(), Ok(false))) {
        return Ok(None);
    }

    if is_root || has_colon(cwd) {
        return Err(MountError::UnfitName(cwd.to_owned()));
    }
    if !cwd.is_dir() {
        return Err(MountError::NoWorkingFolder(cwd.to_owned()));
    }
    Ok(Some(Mount { source: cwd.to_owned(), target: cwd.to_owned(), is_read_only: false }))
}

/// An engine would take a colon for the end of the path.
fn has_colon(path: &Path) -> bool {
    path.as_os_str().as_encoded_bytes().contains(&b':')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_real_paths_below_the_listed_folders_are_allowed() {
        let place = tempfile::tempdir().unwrap();
        for folder in ["data/in", "data/out", "database"] {
            std::fs::create_dir_all(place.path().join(folder)).unwrap();
        }
        std::os::unix::fs::symlink("../database", place.path().join("data/link")).unwrap();
        let mount = |text: &str| Mount::parse(&format!("{}/{text}", place.path().display())).unwrap();
        let check = |text| allowed(&mount(text), &[mount("data:ro"), mount("data/out")]);

        assert!(check("data/in:/in:ro").is_ok() && check("data/out").is_ok());
        assert!(matches!(check("data/in"), Err(MountError::ReadOnly(_))));
        assert!(matches!(check("database:ro"), Err(MountError::NotAllowed(_))));
        assert!(matches!(check("data/link:ro"), Err(MountError::NotAllowed(_))));
        assert!(matches!(check("data/none:ro"), Err(MountError::Missing(..))));

        let modes = |text: &str| -> Vec<(PathBuf, bool)> {
            let all = protect(vec![mount(text)], &[mount("data"), mount("data/in:ro")]);
            all.into_iter().map(|mount| (mount.target, mount.is_read_only)).collect()
        };
        assert_eq!(modes("data:/x"), [(PathBuf::from("/x"), false), (PathBuf::from("/x/in"), true)]);
        assert_eq!(modes("data/in:/x"), [(PathBuf::from("/x"), true)]);
    }
}
