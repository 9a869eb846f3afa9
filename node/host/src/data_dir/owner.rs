//! Gives what root has written into a data directory to the user of the node, who could not open it otherwise.

use super::DataDirError;
use nix::fcntl::OFlag;
use nix::unistd::{Uid, User, geteuid};
use std::fs::{self, OpenOptions};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;
use std::{fmt, io};

const ROOT: u32 = 0;
const WRITABLE_BY_ALL: u32 = 0o002;

/// Returns the name of a user, or the number if it has none.
#[must_use]
pub fn user_name(uid: Uid) -> String {
    User::from_uid(uid).ok().flatten().map_or_else(|| uid.to_string(), |user| user.name)
}

/// The user in whose folder root works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    uid: u32,
    gid: u32,
}

impl Owner {
    /// Returns the owner of a folder, if this process is root and the folder is that of another user.
    #[must_use]
    pub fn of(folder: &Path) -> Option<Self> {
        let found = fs::metadata(folder).ok()?;
        // Who owns a shared folder says nothing about who uses it.
        let is_shared = found.mode() & WRITABLE_BY_ALL != 0;
        (geteuid().is_root() && found.uid() != ROOT && !is_shared).then(|| Self { uid: found.uid(), gid: found.gid() })
    }

    /// Gives this user all that belongs to root in a folder, and the folder itself.
    ///
    /// # Errors
    /// If a file can't be opened or changed.
    pub fn give(self, folder: &Path) -> Result<(), DataDirError> {
        self.give_tree(folder).map_err(DataDirError::io("change the owner of", folder))
    }

    /// The user can change the folder meanwhile. So this works on open files, and gives away nothing that a link names.
    fn give_tree(self, path: &Path) -> io::Result<()> {
        let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK;
        let file = OpenOptions::new().read(true).custom_flags(flags.bits()).open(path)?;
        let found = file.metadata()?;

        if found.is_dir() {
            for entry in fs::read_dir(format!("/proc/self/fd/{}", file.as_raw_fd()))? {
                let entry = entry?;
                let kind = entry.file_type()?;
                if kind.is_dir() || kind.is_file() {
                    self.give_tree(&entry.path())?;
                }
            }
        }

        let has_other_name = !found.is_dir() && found.nlink() > 1;
        if found.uid() == ROOT && !has_other_name {
            fchown(&file, Some(self.uid), Some(self.gid))?;
        }
        Ok(())
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&user_name(Uid::from_raw(self.uid)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dir::NewDataDir;
    use std::os::unix::fs::{chown, symlink};

    const USER: u32 = 4_321;

    fn uid_of(path: &Path) -> u32 {
        fs::metadata(path).unwrap().uid()
    }

    #[test]
    #[ignore = "needs root"]
    fn a_new_data_directory_belongs_to_the_user_of_its_place() {
        let home = tempfile::tempdir().unwrap();
        chown(&home, Some(USER), Some(USER)).unwrap();
        fs::create_dir(home.path().join("made-by-root")).unwrap();

        for name in ["missing/data", "made-by-root"] {
            let path = home.path().join(name);
            NewDataDir::create(&path).unwrap().finish(|_| {}).unwrap();
            for part in ["..", ".", "journal", "lock", "node.json", "relais"] {
                assert_eq!(uid_of(&path.join(part)), USER, "{name}/{part}");
            }
        }
    }

    #[test]
    #[ignore = "needs root"]
    fn a_linked_file_keeps_its_owner() {
        let place = tempfile::tempdir().unwrap();
        let [data, soft, hard] = ["data", "soft", "hard"].map(|name| place.path().join(name));
        fs::create_dir(&data).unwrap();
        fs::write(&soft, "").unwrap();
        fs::write(&hard, "").unwrap();
        symlink(&soft, data.join("soft")).unwrap();
        fs::hard_link(&hard, data.join("hard")).unwrap();

        Owner { uid: USER, gid: USER }.give(&data).unwrap();
        assert_eq!([data, soft, hard].map(|path| uid_of(&path)), [USER, ROOT, ROOT]);
    }
}
