//! Small disks for the data directories of nodes: ext4 images on loop devices. A test can fill them, make them fail,
//! and cut their power. This needs root and the package e2fsprogs, and power cuts need xfsprogs.
//!
//! ```text
//!   small    image (sparse file) ── loop ── ext4: data
//!   failing  tmpfs of fixed size ── image ── loop ── ext4: data     a full tmpfs makes every new block EIO
//!   honest   outer image ── loop ── xfs ── inner image ── loop ── ext4: data
//! ```
//!
//! # What a power cut leaves
//! A power cut keeps the state of the inner device at one instant: a reflink of its image, which xfs makes while writes
//! continue. It has everything that was synced, and any part of the rest that the kernel had written back by then. The
//! last write can be there while the first one is not. [`Disk::write_some_back`] makes the kernel write back more.

use crate::cluster::wait::until;
use nix::fcntl::{FallocateFlags, PosixFadviseAdvice, fallocate, posix_fadvise};
use rand::RngExt;
use rand::rngs::StdRng;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

const FILLER: &str = "filler";
/// The smallest size that mkfs.xfs accepts, plus a little, in MiB.
const XFS_MIB: u64 = 320;
/// Mount options for an ext4 that commits by itself only every ten minutes.
const EXT4_OPTIONS: &str = "loop,commit=600,errors=remount-ro";
/// The time limit for the last process to close its files on an unmounted disk.
const DETACH_LIMIT: Duration = Duration::from_secs(60);
/// A shell script that unmounts everything when the test's process ends, however that happens.
const UNMOUNT_SCRIPT: &str = r#"read -r _; umount -l "$0/data" "$0/outer"; rm -rf --one-file-system "$0""#;

/// The kind of device below the file system of a [`Disk`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// An image on the machine's disk.
    Small,
    /// An image on a tmpfs of fixed size, for I/O errors.
    Failing,
    /// An image on an xfs that can reflink it, for power cuts.
    Honest,
}

/// A mounted disk. It is unmounted when dropped.
#[derive(Debug)]
pub struct Disk {
    kind: Kind,
    janitor: Child,
    folder: TempDir,
}

fn try_run(program: &str, args: &[&str]) -> Result<(), String> {
    let output = Command::new(program).args(args).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("{program}: {error}; install the packages e2fsprogs and xfsprogs"))?;
    let said = String::from_utf8_lossy(&output.stderr).trim().replace('\n', "; ");
    if output.status.success() { Ok(()) } else { Err(format!("{program} {}: {said}", args.join(" "))) }
}

fn run(program: &str, args: &[&str]) {
    try_run(program, args).unwrap_or_else(|error| panic!("{error}"));
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a path that is text")
}

fn make_image(path: &Path, mib: u64) {
    let file = File::create(path).expect("an image");
    file.set_len(mib << 20).expect("room for an image");
    run("mkfs.ext4", &["-q", "-m", "0", "-E", "lazy_itable_init=0", text(path)]);
}

fn make_xfs(path: &Path, mib: u64) -> Result<(), String> {
    File::create(path).and_then(|file| file.set_len(mib << 20)).expect("an image");
    try_run("mkfs.xfs", &["-q", "-m", "reflink=1", text(path)])
}

fn mount_image(image: &Path, at: &Path, options: &str) -> Result<(), String> {
    try_run("mount", &["-o", options, text(image), text(at)])
}

fn unmount(at: &Path) {
    // The disk may not be mounted, or have an open file of a process that is exiting.
    if try_run("umount", &[text(at)]).is_err() {
        let _ = try_run("umount", &["-l", text(at)]);
    }
}

impl Disk {
    /// Creates and mounts a disk of this size.
    ///
    /// # Panics
    /// When this machine can't do that, with what it needs.
    #[must_use]
    pub fn new(kind: Kind, mib: u64) -> Self {
        assert!(nix::unistd::geteuid().is_root(), "loop mounts need root");
        let folder = tempfile::Builder::new().prefix("relais-disk-").tempdir().expect("a folder");
        let mut janitor = Command::new("sh");
        janitor.args(["-c", UNMOUNT_SCRIPT, text(folder.path())]).process_group(0);
        janitor.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let janitor = janitor.spawn().expect("a shell");
        let disk = Self { kind, janitor, folder };
        for name in ["outer", "data"] {
            fs::create_dir(disk.folder.path().join(name)).expect("a folder");
        }
        match kind {
            Kind::Small => {}
            Kind::Failing => {
                let size = format!("size={}m", mib / 2);
                run("mount", &["-t", "tmpfs", "-o", &size, "tmpfs", text(&disk.outer())]);
            }
            Kind::Honest => {
                // There must be room for the disk and for its state at a cut.
                let made = make_xfs(&disk.outer_image(), 2 * mib + XFS_MIB);
                made.and_then(|()| mount_image(&disk.outer_image(), &disk.outer(), "loop"))
                    .unwrap_or_else(|error| panic!("{error}"));
            }
        }
        make_image(&disk.image(), mib);
        disk.mount();
        disk
    }

    fn outer(&self) -> PathBuf {
        self.folder.path().join("outer")
    }

    fn outer_image(&self) -> PathBuf {
        self.folder.path().join("outer.img")
    }

    fn image(&self) -> PathBuf {
        self.outer().join("data.img")
    }

    /// Returns the mount point.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    fn mount(&self) {
        let options = if self.kind == Kind::Honest { "loop,errors=remount-ro" } else { EXT4_OPTIONS };
        mount_image(&self.image(), &self.path(), options).unwrap_or_else(|error| panic!("{error}"));
    }

    /// Returns the free space in bytes.
    #[must_use]
    pub fn free(&self) -> u64 {
        let stat = nix::sys::statvfs::statvfs(&self.path()).expect("figures of a mounted disk");
        #[expect(clippy::useless_conversion, reason = "the width of the two differs between platforms")]
        let free = u64::from(stat.blocks_available()) * u64::from(stat.fragment_size());
        free
    }

    /// Fills the disk until about `left` bytes are free.
    pub fn fill(&self, left: u64) {
        let filler = OpenOptions::new().create(true).append(true).open(self.path().join(FILLER)).expect("a filler");
        let mut length = i64::try_from(filler.metadata().expect("a filler").len()).expect("a length");
        // Allocates large pieces first, and checks the free space each time, since others write meanwhile.
        for piece in [1 << 20, 64 << 10, 4 << 10] {
            while self.free() >= left + piece {
                let bytes = i64::try_from(piece).expect("a length");
                if fallocate(&filler, FallocateFlags::empty(), length, bytes).is_err() {
                    break;
                }
                length += bytes;
            }
        }
    }

    /// Removes the filler. Its space is usable when this returns.
    pub fn empty(&self) {
        // Deleting isn't enough: ext4 reuses blocks only after a commit, and a process that another test is just spawning
        // can hold a copy of the file's descriptor.
        let path = self.path().join(FILLER);
        File::create(&path).and_then(|truncated| truncated.sync_all()).expect("a filler");
        fs::remove_file(path).expect("a filler");
    }

    /// Triggers a file system error, after which every write fails.
    pub fn turn_read_only(&self) {
        let mounts = fs::read_to_string("/proc/mounts").expect("a list of mounts");
        let mine = |line: &&str| line.split(' ').nth(1) == Some(text(&self.path()));
        let device = mounts.lines().find(mine).and_then(|line| line.split(' ').next()).expect("its mount");
        let name = device.trim_start_matches("/dev/");
        fs::write(format!("/sys/fs/ext4/{name}/trigger_fs_error"), "1").expect("an error to be triggered");
    }

    /// Makes every write to a new block fail with EIO.
    pub fn fail_new_blocks(&self) {
        assert_eq!(self.kind, Kind::Failing, "made for it");
        let mut filler = File::create(self.outer().join(FILLER)).expect("a filler");
        let piece = vec![1u8; 64 << 10];
        while filler.write_all(&piece).is_ok() {}
    }

    /// Unmounts the disk everywhere, and waits until the kernel has let go of its file system. Until then, mounting the
    /// image would bring back the same file system, with its errors and its cache.
    fn detach(&self) {
        unmount(&self.path());

        // Other tests make mount namespaces, and each gets a copy of this mount. Removing the mount point ends the copies.
        fs::remove_dir(self.path()).expect("an empty mount point");
        fs::create_dir(self.path()).expect("a folder");

        until("an image without a loop device", DETACH_LIMIT, || {
            let devices =
                Command::new("losetup").arg("--associated").arg(self.image()).output().expect("losetup is installed");
            devices.stdout.is_empty().then_some(())
        });
    }

    /// Repairs a broken disk. It keeps the data that reached it.
    pub fn mend(&self) {
        self.detach();
        if self.kind == Kind::Failing {
            let _ = fs::remove_file(self.outer().join(FILLER));
        }
        // A non-zero exit code means that it repaired something.
        let _ = try_run("e2fsck", &["-f", "-y", text(&self.image())]);
        self.mount();
    }

    /// Returns the image of the disk at the cut.
    fn at_cut(&self) -> PathBuf {
        self.outer().join("cut.img")
    }

    /// Makes the kernel write back some unsynced data, as it can at any time.
    pub fn write_some_back(&self, random: &mut StdRng) {
        const PIECE_BYTES: i64 = 16 << 10;
        let mut folders = vec![self.path()];
        while let Some(folder) = folders.pop() {
            // Files that were deleted meanwhile need no write-back.
            for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
                let path = entry.path();
                if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    folders.push(path);
                } else if let Ok(file) = File::open(&path)
                    && random.random_ratio(1, 2)
                {
                    let length = file.metadata().map_or(0, |meta| i64::try_from(meta.len()).unwrap_or(i64::MAX));
                    for at in (0..length).step_by(PIECE_BYTES as usize).filter(|_| random.random_ratio(1, 2)) {
                        // This only starts the write-back.
                        let _ = posix_fadvise(&file, at, PIECE_BYTES, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
                    }
                }
            }
        }
    }

    /// Cuts the power: keeps the current state of the device for [`Disk::restore_power`].
    pub fn cut_power(&self) {
        assert_eq!(self.kind, Kind::Honest, "made for it");
        run("cp", &["--reflink=always", text(&self.image()), text(&self.at_cut())]);
    }

    /// Restores the power: mounts the disk in its state at the cut. No process may use it meanwhile.
    pub fn restore_power(&self) {
        self.detach();
        fs::rename(self.at_cut(), self.image()).expect("a disk whose power was cut");
        self.mount();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        unmount(&self.path());
        if self.kind != Kind::Small {
            unmount(&self.outer());
        }
        drop(self.janitor.stdin.take());
        // There is nothing left to clean up.
        let _ = self.janitor.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;
    use std::os::unix::fs::FileExt;

    #[test]
    #[ignore = "long: power cuts; needs root and xfsprogs"]
    fn synced_data_survives_a_power_cut() {
        /// The block size of a small ext4.
        const BLOCK: usize = 1_024;
        let disk = Disk::new(Kind::Honest, 24);
        let [first, second] = ["first", "second"].map(|name| {
            let file = File::options().read(true).write(true).create_new(true).open(disk.path().join(name)).unwrap();
            file.write_all_at(&[1; 4 * BLOCK], 0).unwrap();
            file.sync_all().unwrap();
            file
        });
        File::open(disk.path()).unwrap().sync_all().unwrap();
        first.write_all_at(&[2; 4 * BLOCK], 0).unwrap();
        second.write_all_at(&[3; 4 * BLOCK], 0).unwrap();
        fs::write(disk.path().join("unsynced"), b"lost").unwrap();
        posix_fadvise(&second, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED).unwrap();
        until("the later write on the disk", Duration::from_secs(60), || {
            let image = fs::read(disk.image()).unwrap();
            (image.chunks(BLOCK).filter(|block| *block == [3; BLOCK]).count() == 4).then_some(())
        });
        disk.cut_power();
        first.sync_all().unwrap();
        drop((first, second));
        disk.restore_power();
        let read = |name: &str| fs::read(disk.path().join(name)).ok();
        assert_eq!(read("first"), Some(vec![1; 4 * BLOCK]), "the earlier write came after the cut");
        assert_eq!(read("second"), Some(vec![3; 4 * BLOCK]));
        assert_eq!(read("unsynced"), None);
    }

    #[test]
    #[ignore = "needs root"]
    fn full_failing_and_read_only_disks_refuse_writes_until_repaired() {
        let write = |disk: &Disk, name: &str| {
            let mut file = File::create(disk.path().join(name))?;
            file.write_all(&[9; 1 << 20])?;
            file.sync_all()
        };
        let disk = Disk::new(Kind::Small, 24);
        disk.fill(512 << 10);
        assert!(disk.free() < 768 << 10, "{}", disk.free());
        assert!(write(&disk, "full").is_err());
        disk.empty();
        write(&disk, "room").unwrap();
        disk.turn_read_only();
        assert!(write(&disk, "read-only").is_err());
        disk.mend();
        write(&disk, "mended").unwrap();
        let disk = Disk::new(Kind::Failing, 24);
        write(&disk, "before").unwrap();
        disk.fail_new_blocks();
        assert!(write(&disk, "failing").is_err());
        disk.mend();
        write(&disk, "mended").unwrap();
        assert_eq!(fs::read(disk.path().join("before")).unwrap(), [9; 1 << 20]);
    }

    #[test]
    #[ignore = "needs root"]
    fn a_disk_is_repaired_while_another_namespace_has_a_copy_of_its_mount() {
        let disk = Disk::new(Kind::Small, 24);

        // It ends when its input is closed.
        let mut holder = Command::new("unshare");
        holder.args(["--mount", "sh", "-c", "echo; read -r _"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut holder = holder.spawn().unwrap();
        holder.stdout.take().unwrap().read_exact(&mut [0]).expect("the namespace is there");

        disk.turn_read_only();
        disk.mend();
        let written = fs::write(disk.path().join("mended"), b"written");

        holder.wait().unwrap();
        written.unwrap();
    }
}
