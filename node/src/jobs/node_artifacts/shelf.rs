//! The directory in which a node holds large artifacts, as `RUN/HASH`. All functions block.

use bytes::Bytes;
use nix::libc::{O_NOFOLLOW, O_NONBLOCK};
use nix::sys::statvfs::statvfs;
use parking_lot::Mutex;
use relais_formats::LargeFile;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::file::PIECE_BYTES;
use relais_protocol::workflows::artifacts::HeldArtifact;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The default limit is the size of the file system divided by this.
const DISK_SHARE: u64 = 4;
/// The journal shares the disk, and its syncs would wait for all unsynced data.
const SYNC_BYTES: u64 = 8 << 20;

pub(crate) struct Shelf {
    folder: PathBuf,
    max_bytes: Option<u64>,
    /// The space to leave free on the disk.
    free_bytes: u64,
    /// Held while a file is written, so that two steps can't claim the same room.
    writing: Mutex<()>,
}

fn entries(folder: &Path) -> io::Result<Vec<fs::DirEntry>> {
    match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listing => listing?.collect(),
    }
}

impl Shelf {
    pub(crate) fn new(folder: PathBuf, max_bytes: Option<u64>, free_bytes: u64) -> Self {
        Self { folder, max_bytes, free_bytes, writing: Mutex::new(()) }
    }

    fn folder_of(&self, run: JobId) -> PathBuf {
        self.folder.join(run.to_string())
    }

    /// Returns the runs that have files here, oldest first.
    pub(super) fn runs(&self) -> io::Result<Vec<JobId>> {
        let names = entries(&self.folder)?.into_iter().map(|entry| entry.file_name());
        let mut runs: Vec<JobId> = names.filter_map(|name| name.to_str()?.parse().ok()).collect();
        runs.sort_unstable();
        Ok(runs)
    }

    fn bytes_of(&self, runs: &[JobId]) -> io::Result<u64> {
        let mut bytes = 0;
        for run in runs {
            // A file that was deleted meanwhile takes no room.
            let files = entries(&self.folder_of(*run))?.into_iter().filter_map(|file| file.metadata().ok());
            bytes += files.map(|file| file.len()).sum::<u64>();
        }
        Ok(bytes)
    }

    /// Fails unless this many bytes would fit once the files of the runs in `evicted` are gone.
    pub(super) fn check_room(&self, bytes: u64, evicted: &[JobId]) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.folder)?;
        let disk = statvfs(&self.folder)?;
        let freed = self.bytes_of(evicted)?;
        let used = self.bytes_of(&self.runs()?)?.saturating_sub(freed);

        let limit = self.max_bytes.unwrap_or(disk.blocks() * disk.fragment_size() / DISK_SHARE);
        let on_disk = (disk.blocks_available() * disk.fragment_size() + freed).saturating_sub(self.free_bytes);
        let (room, remedy) = match limit.saturating_sub(used) {
            within_limit if within_limit < on_disk => (within_limit, "raise the node's `max_artifacts`"),
            _ => (on_disk, "free some disk space"),
        };
        if bytes <= room {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "they need {} MiB, but this node has room for {} MiB; {remedy}, or set `keep_in` to an artifact store",
            bytes.div_ceil(1 << 20),
            room >> 20
        )))
    }

    /// Deletes the files of as few of these runs as necessary. It deletes nothing if that wouldn't be enough.
    pub(super) fn evict(&self, bytes: u64, runs: &[JobId]) -> io::Result<()> {
        self.check_room(bytes, runs)?;
        for run in runs {
            if self.check_room(bytes, &[]).is_ok() {
                break;
            }
            self.remove(*run)?;
        }
        Ok(())
    }

    /// The node has more rights than the job, so it reads only the very file that was checked.
    pub(super) fn put(&self, run: JobId, job_folder: &Path, large: &LargeFile) -> io::Result<()> {
        let source =
            File::options().read(true).custom_flags(O_NOFOLLOW | O_NONBLOCK).open(job_folder.join(&large.file.path))?;
        let metadata = source.metadata()?;
        if (metadata.dev(), metadata.ino()) != large.inode || metadata.len() != large.file.size {
            return Err(io::Error::other("it is still being written"));
        }

        let _writing = self.writing.lock();
        self.check_room(large.file.size, &[])?;
        let folder = self.folder_of(run);
        DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
        let mut target = tempfile::NamedTempFile::new_in(&folder)?;
        let mut source = source.take(large.file.size);
        while io::copy(&mut (&mut source).take(SYNC_BYTES), target.as_file_mut())? > 0 {
            target.as_file().sync_data()?;
        }

        target.persist(folder.join(large.file.sha256.to_string()))?;
        [&folder, &self.folder].into_iter().try_for_each(|folder| File::open(folder)?.sync_all())
    }

    pub(super) fn piece(&self, held: &HeldArtifact, index: u32) -> io::Result<Option<Bytes>> {
        let mut file = match File::open(self.folder_of(held.run).join(held.file.to_string())) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        file.seek(SeekFrom::Start(u64::from(index) * PIECE_BYTES as u64))?;
        let mut piece = Vec::with_capacity(PIECE_BYTES);
        file.take(PIECE_BYTES as u64).read_to_end(&mut piece)?;
        Ok(Some(piece.into()))
    }

    pub(super) fn remove(&self, run: JobId) -> io::Result<()> {
        match fs::remove_dir_all(self.folder_of(run)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }
}
