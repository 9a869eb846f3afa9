//! Says whether a user could reach a path without help. A node that runs as root must not open more than that for a job.

use crate::spawner::RunAs;
use std::fs::{self, File, Metadata};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const ROOT: u32 = 0;
const READ: u32 = 0o4;
const ENTER: u32 = 0o1;
const WRITABLE_BY_OTHERS: u32 = 0o022;
const STICKY: u32 = 0o1000;

/// Looks only at the mode and at the user's main group.
fn permits(found: &Metadata, user: &RunAs, right: u32) -> bool {
    let shift = if found.uid() == user.uid {
        6
    } else if found.gid() == user.gid {
        3
    } else {
        0
    };
    (found.mode() >> shift) & right != 0
}

/// Returns a path that leads to an open file, whatever has become of its name.
pub(super) fn path_of(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Returns whether the user could have opened this file for reading.
pub(super) fn may_read(file: &File, user: &RunAs) -> bool {
    let Ok(real) = fs::read_link(path_of(file)) else { return false };
    let may_enter = |folder: &Path| fs::symlink_metadata(folder).is_ok_and(|found| permits(&found, user, ENTER));
    file.metadata().is_ok_and(|found| permits(&found, user, READ)) && real.ancestors().skip(1).all(may_enter)
}

/// Returns the first folder above a path that the user can't enter, or in which others than root could replace the next part of
/// the path by a link.
pub(super) fn unsafe_folder_above<'a>(path: &'a Path, user: &RunAs) -> Option<&'a Path> {
    let is_safe = |folder: &Path, inner: &Path| {
        let Ok(folder) = fs::symlink_metadata(folder) else { return false };
        let Ok(inner) = fs::symlink_metadata(inner) else { return false };

        let stays = folder.mode() & WRITABLE_BY_OTHERS == 0 || (folder.mode() & STICKY != 0 && inner.uid() == ROOT);
        folder.uid() == ROOT && stays && !inner.is_symlink() && permits(&folder, user, ENTER)
    };

    // From the top, so that each step builds on folders that can't change any more.
    let steps: Vec<(&Path, &Path)> = path.ancestors().skip(1).zip(path.ancestors()).collect();
    steps.into_iter().rev().find(|(folder, inner)| !is_safe(folder, inner)).map(|(folder, _)| folder)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::Permissions;
    use std::os::unix::fs::{PermissionsExt, chown};

    #[test]
    #[ignore = "needs root"]
    fn each_folder_above_a_path_counts() {
        let user = RunAs { name: "guest".to_owned(), uid: 4_321, gid: 4_321 };
        let place = tempfile::tempdir_in("/tmp").unwrap();
        let path = place.path().join("own");
        let file = File::create(&path).unwrap();
        chown(&path, Some(user.uid), None).unwrap();

        for (mode, is_readable, is_safe) in [(0o755, true, true), (0o750, false, false), (0o1777, true, false)] {
            fs::set_permissions(&place, Permissions::from_mode(mode)).unwrap();
            assert_eq!(may_read(&file, &user), is_readable, "{mode:o}");
            assert_eq!(unsafe_folder_above(&path, &user).is_none(), is_safe, "{mode:o}");
        }
    }
}
