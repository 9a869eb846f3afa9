//! The disk of one host, and its state after a power cut.
//!
//! The files are in memory, so a real sync proves nothing. [`WriteCache`] works out what a power cut leaves. It tracks
//! which writes are synced from the moment at which a cut is announced.

use crate::rng::Rng;
use parking_lot::Mutex;
use relais_journal::power::WriteCache;
use relais_journal::{Disk, Synced};
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// The disk during one run of a host's process.
pub(crate) struct HostDisk {
    home: PathBuf,
    /// True if the process is alive. All parts of the process share this flag.
    alive: Arc<AtomicBool>,
    died: Notify,
    state: Mutex<State>,
}

struct State {
    rng: Rng,
    /// The shortest and the longest duration of a write job, in µs.
    pace_us: (u64, u64),
    /// The write cache, since a cut was announced or the process ended.
    cache: Option<WriteCache>,
    /// The number of moments before and after syncs until the power cut.
    countdown: Option<u64>,
}

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// It was killed: all of its writes survive.
    Killed,
    /// Its power was cut: some of the unsynced writes survive.
    PowerCut,
}

impl HostDisk {
    /// Creates the disk of the folder `home`, which has the journal's folder.
    pub(crate) fn new(home: &Path, alive: Arc<AtomicBool>, rng: Rng) -> Self {
        let state = State { rng, pace_us: (50, 1_500), cache: None, countdown: None };
        Self { home: home.to_owned(), alive, died: Notify::new(), state: Mutex::new(state) }
    }

    /// Sets the duration of write jobs, in µs.
    pub(crate) fn set_pace(&self, pace_us: (u64, u64)) {
        self.state.lock().pace_us = pace_us;
    }

    /// Announces a power cut, and tracks which writes are synced from now on. Earlier writes count as synced.
    pub(crate) fn announce_cut(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        if self.alive.load(Ordering::Acquire) && state.cache.is_none() {
            state.cache = Some(WriteCache::new(&self.home)?);
        }
        Ok(())
    }

    /// Cuts the power after this number of moments before and after syncs.
    pub(crate) fn cut_after(&self, moments: u64) {
        self.state.lock().countdown = Some(moments);
    }

    /// Waits for the power cut.
    pub(crate) async fn died(&self) {
        if self.alive.load(Ordering::Acquire) {
            self.died.notified().await;
        }
    }

    /// Ends the process at once.
    pub(crate) fn die(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        if !self.alive.swap(false, Ordering::AcqRel) {
            return Ok(());
        }
        match &mut state.cache {
            Some(cache) => cache.cut()?,
            None => state.cache = Some(WriteCache::new(&self.home)?),
        }
        self.died.notify_one();
        Ok(())
    }

    fn power_cut_point(&self) -> io::Result<()> {
        let is_over = {
            let mut state = self.state.lock();
            match &mut state.countdown {
                Some(0) => true,
                Some(left) => {
                    *left -= 1;
                    false
                }
                None => false,
            }
        };
        if is_over {
            self.die()?;
        }
        if self.alive.load(Ordering::Acquire) { Ok(()) } else { Err(io::Error::other("the power is gone")) }
    }

    /// Updates the write cache while the process is alive.
    fn send_to_actor(&self, send_to_actor: impl FnOnce(&mut WriteCache) -> io::Result<()>) -> io::Result<()> {
        let mut state = self.state.lock();
        let cache = state.cache.as_mut().filter(|_| self.alive.load(Ordering::Acquire));
        cache.map_or(Ok(()), send_to_actor)
    }

    /// Changes the folder to what survives the end, and describes the lost data. The store must be closed.
    pub(crate) fn after(&self, end: End) -> io::Result<String> {
        let mut state = self.state.lock();
        let cache = state.cache.take().ok_or_else(|| io::Error::other("the process lives"))?;
        match end {
            End::Killed => cache.restore_all().map(|()| String::new()),
            End::PowerCut => cache.restore_partially(&mut |end| state.rng.range(0, end - 1)),
        }
    }
}

impl Disk for HostDisk {
    fn pace(&self) -> Duration {
        let mut state = self.state.lock();
        let (short, long) = state.pace_us;
        Duration::from_micros(state.rng.range(short, long))
    }

    fn before_sync(&self, _what: Synced, path: &Path) -> io::Result<()> {
        self.power_cut_point()?;
        self.send_to_actor(|cache| cache.before_sync(path))
    }

    fn after_sync(&self, _what: Synced, path: &Path) -> io::Result<()> {
        self.send_to_actor(|cache| cache.after_sync(path))?;
        self.power_cut_point()
    }
}

/// Lists all files below `folder`, relative to `root`.
pub(crate) fn list(root: &Path, folder: &Path, found: &mut BTreeSet<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(root.join(folder))? {
        let entry = entry?;
        let path = folder.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            list(root, &path, found)?;
        } else {
            found.insert(path);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_during_a_power_cut_may_survive_and_later_ones_do_not() {
        let home = tempfile::tempdir().unwrap();
        let vote = home.path().join("vote");
        fs::write(&vote, b"old").unwrap();
        let mut left = BTreeSet::new();
        for seed in 0..60 {
            let alive = Arc::new(AtomicBool::new(true));
            let disk = HostDisk::new(home.path(), alive.clone(), Rng::new(seed));
            disk.announce_cut().unwrap();
            fs::write(&vote, b"one").unwrap();
            disk.before_sync(Synced::Vote, &vote).unwrap();
            disk.after_sync(Synced::Vote, &vote).unwrap();
            fs::write(&vote, b"two").unwrap();
            disk.cut_after(0);
            assert!(disk.before_sync(Synced::Vote, &vote).is_err() && !alive.load(Ordering::Acquire));
            fs::write(&vote, b"after the end").unwrap();
            disk.after(End::PowerCut).unwrap();
            left.insert(fs::read(&vote).unwrap());
        }
        assert_eq!(left, [b"one".to_vec(), b"two".to_vec()].into());
    }
}
