//! A simulated disk that loses unsynced writes, and the random end of the process that uses it.

use super::super::fixture::Rng;
use crate::power::WriteCache;
use crate::{Disk, Synced};
use parking_lot::Mutex;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The maximum number of sync events in one run. The beginning and the end of a sync are one event each.
const MOMENTS: u64 = 90;

/// The disk under the store. It also decides when the process ends.
pub(super) struct CutDisk {
    dir: PathBuf,
    state: Mutex<DiskState>,
}

struct DiskState {
    /// Created at the first sync. Before that, a new store is still being created, and nobody relies on it.
    cache: Option<WriteCache>,
    rng: Rng,
    /// The number of sync events until the end.
    countdown: u64,
    /// Whether the process is killed and the power stays on. Then all writes survive.
    is_kill: bool,
    is_over: bool,
    /// The database that was synced last, and the one with the newest checkpoint.
    synced: Option<PathBuf>,
    newest: Option<PathBuf>,
}

impl DiskState {
    /// Fails if the newest checkpoint was written to. Runs are too short to lose data by that.
    fn guard_newest(&mut self, what: Synced, path: &Path) -> io::Result<()> {
        if what == Synced::NewestCheckpoint {
            self.newest = self.synced.take();
        } else if what == Synced::Checkpoint && path.ends_with("db") {
            if self.newest.as_deref() == Some(path) {
                return Err(io::Error::other("the newest checkpoint was overwritten in place"));
            }
            self.synced = Some(path.to_owned());
        }
        Ok(())
    }
}

impl CutDisk {
    pub(super) fn new(dir: &Path, cache: Option<WriteCache>, mut rng: Rng) -> Self {
        // In a third of the runs, the end comes during the open or soon after it.
        let countdown = if rng.below(3) == 0 { rng.below(20) } else { rng.below(MOMENTS) };
        let is_kill = rng.below(5) == 0;
        let state =
            Mutex::new(DiskState { cache, rng, countdown, is_kill, is_over: false, synced: None, newest: None });
        Self { dir: dir.to_owned(), state }
    }

    pub(super) fn is_over(&self) -> bool {
        self.state.lock().is_over
    }

    /// Ends the process now.
    pub(super) fn end(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        let (was_over, is_kill) = (std::mem::replace(&mut state.is_over, true), state.is_kill);
        match &mut state.cache {
            Some(cache) if !was_over && !is_kill => cache.cut(),
            _ => Ok(()),
        }
    }

    fn moment(&self) -> io::Result<()> {
        let is_last = {
            let mut state = self.state.lock();
            state.countdown = state.countdown.saturating_sub(1);
            state.countdown == 0
        };
        if is_last {
            self.end()?;
        }
        if self.is_over() { Err(io::Error::other("the power is gone")) } else { Ok(()) }
    }

    /// Restores what is left on the disk. Returns the write cache for the next run, and a description of what was lost.
    pub(super) fn after(&self) -> io::Result<(Option<WriteCache>, String)> {
        let mut state = self.state.lock();
        match state.cache.take() {
            // Nothing is lost, but unsynced data is still unsynced.
            cache if state.is_kill => Ok((cache, "it was killed".to_owned())),
            None => Ok((None, "nothing was lost".to_owned())),
            Some(cache) => {
                let lost = cache.restore_partially(&mut |end| state.rng.below(end))?;
                Ok((Some(WriteCache::new(&self.dir)?), lost))
            }
        }
    }
}

impl Disk for CutDisk {
    fn pace(&self) -> Duration {
        Duration::from_micros(self.state.lock().rng.below(3_000))
    }

    fn before_sync(&self, what: Synced, path: &Path) -> io::Result<()> {
        self.state.lock().guard_newest(what, path)?;
        if self.state.lock().cache.is_none() {
            self.state.lock().cache = Some(WriteCache::new(&self.dir)?);
        }
        self.moment()?;
        self.state.lock().cache.as_mut().map_or(Ok(()), |cache| cache.before_sync(path))
    }

    fn after_sync(&self, _what: Synced, path: &Path) -> io::Result<()> {
        if !self.is_over() {
            self.state.lock().cache.as_mut().map_or(Ok(()), |cache| cache.after_sync(path))?;
        }
        self.moment()
    }
}
