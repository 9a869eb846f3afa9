//! The marker file. It identifies a data directory, and detects whether the directory was copied or moved.
//!
//! A copy has another inode, or is on another machine. Device numbers are only compared within the same boot, because
//! they can change with each boot. A copy of a whole disk image on the same machine is not detected after a reboot,
//! because nothing differs.
//!
//! The machine id alone proves nothing: a new image, a container or a read-only root can change it. Within the same boot,
//! device and inode identify the directory without it.

use super::{DataDirError, write_atomically};
use serde::{Deserialize, Serialize};
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const FORMAT: u32 = 1;

/// The location of a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    /// The id of the machine (`/etc/machine-id`), if it has one.
    pub machine: Option<String>,
    /// The id of the current boot, if known.
    pub boot: Option<String>,
    /// The device number of the directory.
    pub device: u64,
    /// The inode of the directory.
    pub inode: u64,
}

/// The content of the marker file.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Marker {
    format: u32,
    #[serde(flatten)]
    location: Location,
    /// What people call the location. It only serves to explain a difference. Markers of version 0.1.0 lack it.
    #[serde(default)]
    names: Names,
}

/// The names of a location, as far as they are known.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Names {
    host: Option<String>,
    path: Option<PathBuf>,
}

impl Names {
    fn of(dir: &Path) -> Self {
        let host = hostname::get().ok().and_then(|name| name.into_string().ok());
        Self { host, path: Some(dir.to_path_buf()) }
    }

    /// Returns whether no known name differs.
    fn agree_with(&self, now: &Self) -> bool {
        let host = self.host.is_none() || self.host == now.host;
        host && (self.path.is_none() || self.path == now.path)
    }
}

impl Location {
    /// Returns the location of `dir`.
    ///
    /// # Errors
    /// If the metadata of the directory can't be read.
    pub fn of(dir: &Path) -> io::Result<Self> {
        let meta = fs::metadata(dir)?;
        Ok(Self {
            machine: first_line("/etc/machine-id").or_else(|| first_line("/var/lib/dbus/machine-id")),
            boot: first_line("/proc/sys/kernel/random/boot_id"),
            device: meta.dev(),
            inode: meta.ino(),
        })
    }

    /// Describes the difference if `now` can't be the same directory.
    #[must_use]
    pub fn difference(&self, now: &Self) -> Option<String> {
        let same_boot = self.boot.is_some() && self.boot == now.boot;
        if same_boot && (self.device, self.inode) == (now.device, now.inode) {
            return None;
        }
        if let Some((then, now)) = self.other_machine(now) {
            return Some(format!("created on machine {then}, but this is machine {now}"));
        }
        if self.inode != now.inode {
            return Some(format!("created with inode {}, but now has inode {}", self.inode, now.inode));
        }
        (same_boot && self.device != now.device).then(|| {
            format!(
                "created on device {}, but now on device {}; remounting a file system can also cause this",
                self.device, now.device
            )
        })
    }

    /// Returns both machine ids if they are known and differ.
    fn other_machine<'a>(&'a self, now: &'a Self) -> Option<(&'a str, &'a str)> {
        self.machine.as_deref().zip(now.machine.as_deref()).filter(|(then, now)| then != now)
    }
}

impl Marker {
    pub(super) const FILE_NAME: &str = "relais";

    pub(super) fn exists(dir: &Path) -> bool {
        dir.join(Self::FILE_NAME).is_file()
    }

    /// Returns true if `name` is the temporary file that remains if the first write of the marker is interrupted.
    pub(super) fn is_remnant(name: &OsStr) -> bool {
        name == "relais.new"
    }

    pub(super) fn write(dir: &Path, location: Location) -> Result<(), DataDirError> {
        let file = dir.join(Self::FILE_NAME);
        let bytes = serde_json::to_vec_pretty(&Self { format: FORMAT, location, names: Names::of(dir) })
            .map_err(|e| DataDirError::Damaged { file: file.clone(), reason: e.to_string() })?;
        write_atomically(&file, &bytes, 0o600).map_err(DataDirError::io("write", &file))
    }

    /// Checks whether the directory was copied or moved, and returns true if it was. Then it stores the current
    /// location.
    ///
    /// # Errors
    /// If the directory was copied or moved and `accept_moved` is not set.
    pub(super) fn check(dir: &Path, current: &Location, accept_moved: bool) -> Result<bool, DataDirError> {
        let marker = Self::read(&dir.join(Self::FILE_NAME))?;
        let (difference, names) = (marker.location.difference(current), Names::of(dir));
        let is_moved = difference.is_some();
        if let Some(difference) = difference.filter(|_| !accept_moved) {
            let dir = dir.to_path_buf();
            let only_id_differs = marker.location.other_machine(current).is_some()
                && marker.location.inode == current.inode
                && marker.names.agree_with(&names);
            return Err(DataDirError::Moved { dir, difference, only_id_differs });
        }
        if marker.location != *current || marker.names != names {
            Self::write(dir, current.clone())?;
        }
        Ok(is_moved)
    }

    /// Fails if the marker was written by a newer version.
    pub(super) fn check_format(dir: &Path) -> Result<(), DataDirError> {
        Self::read(&dir.join(Self::FILE_NAME)).map(drop)
    }

    fn read(file: &PathBuf) -> Result<Self, DataDirError> {
        let bytes = fs::read(file).map_err(DataDirError::io("read", file))?;
        let damaged = |e: serde_json::Error| DataDirError::Damaged { file: file.clone(), reason: e.to_string() };
        let value: serde_json::Value = serde_json::from_slice(&bytes).map_err(damaged)?;
        let found = value.get("format").and_then(serde_json::Value::as_u64).unwrap_or(0);
        if found > u64::from(FORMAT) {
            let found = u32::try_from(found).unwrap_or(u32::MAX);
            return Err(DataDirError::TooNew { file: file.clone(), found, supported: FORMAT });
        }
        serde_json::from_value(value).map_err(damaged)
    }
}

fn first_line(path: &str) -> Option<String> {
    let text = fs::read_to_string(path).ok()?;
    let line = text.lines().next()?.trim();
    (!line.is_empty() && line != "uninitialized").then(|| line.to_owned())
}
