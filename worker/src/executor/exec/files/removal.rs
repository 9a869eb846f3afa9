//! Removes the folders that jobs leave behind.
//!
//! A job can nest folders without end. `std::fs::remove_dir_all` needs stack and an open file for each level, and would
//! end the node. Here, folders below a fixed depth are moved to the top, and removed from there in the next round.

use super::random_name;
use rustix::fs::{AtFlags, CWD, Dir, Mode, OFlags, chmodat, openat, renameat, unlinkat};
use rustix::io::Errno;
use rustix::path::Arg;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::{fs, io};

/// The levels of folders that one round enters.
const DEPTH_MAX: usize = 32;

/// Removes a file, a link or a folder, even if it contains read-only folders. Links are not followed.
pub(super) fn remove_tree(path: &Path) -> io::Result<()> {
    // Fast path: most private folders are empty.
    match fs::remove_dir(path) {
        Ok(()) => return Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => return fs::remove_file(path),
        Err(_) => {}
    }
    let removed = open_folder(CWD, path).and_then(|top| {
        while empty(top.as_fd(), top.as_fd(), 0)? {}
        fs::remove_dir(path)
    });
    unless_gone(removed)
}

/// Removes the content of `folder`. Returns whether it has moved folders to `top`.
fn empty(top: BorrowedFd<'_>, folder: BorrowedFd<'_>, depth: usize) -> io::Result<bool> {
    let mut has_moved = false;
    for entry in Dir::read_from(folder)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == c"." || name == c".." {
            continue;
        }
        let removed = match unlinkat(folder, name, AtFlags::empty()) {
            Err(Errno::ISDIR) => open_folder(folder, name).and_then(|inner| {
                if depth == DEPTH_MAX {
                    has_moved = true;
                    return Ok(renameat(folder, name, top, random_name()?)?);
                }
                has_moved |= empty(top, inner.as_fd(), depth + 1)?;
                Ok(unlinkat(folder, name, AtFlags::REMOVEDIR)?)
            }),
            other => other.map_err(io::Error::from),
        };
        unless_gone(removed)?;
    }
    Ok(has_moved)
}

/// Opens a folder that is no link, and makes it writable.
fn open_folder(parent: BorrowedFd<'_>, name: impl Arg + Copy) -> io::Result<OwnedFd> {
    // Root needs no permissions. And this call would follow a link that a process of the job has just put there.
    if !nix::unistd::geteuid().is_root() {
        // The folder of another user may be writable as it is.
        chmodat(parent, name, Mode::RWXU, AtFlags::empty()).ok();
    }
    Ok(openat(parent, name, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?)
}

/// Processes that a job has left running may remove their files themselves.
fn unless_gone(removed: io::Result<()>) -> io::Result<()> {
    removed.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stack_does_not_grow_with_the_depth_of_a_folder() {
        let place = tempfile::tempdir().unwrap();
        let top = place.path().join("top");
        fs::create_dir(&top).unwrap();
        let mut folder = open_folder(CWD, top.as_path()).unwrap();
        for _ in 0..1_500 {
            rustix::fs::mkdirat(&folder, "a", Mode::RWXU).unwrap();
            folder = open_folder(folder.as_fd(), "a").unwrap();
        }
        drop(folder);
        let remove = std::thread::Builder::new().stack_size(128 << 10).spawn(move || remove_tree(&top));
        remove.unwrap().join().unwrap().unwrap();
        assert_eq!(fs::read_dir(place.path()).unwrap().count(), 0);
    }
}
