//! A host: its folder, the number of its journal, and its process while that runs.

use super::JournalSimulation;
use super::disk::{End, HostDisk, list};
use super::process::Process;
use crate::rng::Rng;
use parking_lot::Mutex;
use relais_core::planted;
use relais_journal::{OpenError, Opened, PlantedBug, Store, StoreOptions, open, put_aside};
use relais_protocol::ids::{Incarnation, NodeId, RaftId};
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The share of runs that track synced writes from the start, in percent. The others start when a cut is announced,
/// since tracking takes time.
const TRACKED_PERCENT: u64 = 25;

/// A host.
pub(crate) struct Host {
    pub(crate) node: NodeId,
    home: PathBuf,
    state: Mutex<State>,
    /// Held while its process is ended and restarted.
    pub(crate) lifecycle: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    journal: u32,
    run: u64,
    process: Option<Arc<Process>>,
    /// True if the test damaged its files.
    expect_damage: bool,
}

impl Host {
    pub(crate) fn new(node: NodeId, home: PathBuf) -> io::Result<Self> {
        fs::create_dir_all(&home)?;
        let state = Mutex::new(State { journal: 1, ..State::default() });
        Ok(Self { node, home, state, lifecycle: tokio::sync::Mutex::default() })
    }

    /// Returns the raft id of its current journal.
    pub(crate) fn raft_id(&self) -> RaftId {
        RaftId::new(self.node, self.state.lock().journal)
    }

    /// Returns its process, if that is alive.
    pub(crate) fn process(&self) -> Option<Arc<Process>> {
        self.state.lock().process.clone().filter(|process| process.is_alive())
    }

    /// Starts the process, unless it runs.
    pub(crate) async fn start(&self, simulation: &Arc<JournalSimulation>) {
        if self.process().is_some() {
            return;
        }
        let run = {
            let mut state = self.state.lock();
            state.run += 1;
            Incarnation(state.run)
        };
        simulation.observer.say(self.node, || format!("starts as {}, run {run}", self.raft_id()));
        simulation.observer.count(|counts| counts.restarts += u64::from(run.0 > 1));
        let alive = Arc::new(AtomicBool::new(true));
        let mut rng = Rng::new(simulation.seed_of(self.raft_id(), run));
        let is_watched = rng.chance(TRACKED_PERCENT);
        let disk = Arc::new(HostDisk::new(&self.home, alive.clone(), rng));
        let Some(store) = self.open(simulation, &disk, &alive).await else { return };
        if is_watched && let Err(error) = disk.announce_cut() {
            simulation.observer.report_violation("the-trial-itself", format!("{}: {error}", self.raft_id()));
        }
        match Process::begin(simulation, store, self.raft_id(), run, disk, alive).await {
            Ok(process) => self.state.lock().process = Some(process),
            Err(error) => simulation.observer.report_violation("a-store-opens", format!("{}: {error}", self.raft_id())),
        }
    }

    async fn open(
        &self,
        simulation: &Arc<JournalSimulation>,
        disk: &Arc<HostDisk>,
        alive: &Arc<AtomicBool>,
    ) -> Option<Store> {
        for _ in 0..2 {
            match open(self.options(simulation, disk, alive)).await {
                Ok(Opened::Clean(store)) => {
                    self.state.lock().expect_damage = false;
                    return Some(store);
                }
                Ok(Opened::Damaged { reason, .. }) => {
                    if let Err(error) = self.put_aside(simulation, &reason) {
                        simulation.observer.report_violation("a-store-opens", format!("{}: {error}", self.raft_id()));
                    }
                }
                Err(error) => {
                    self.refused(simulation, &error);
                    return None;
                }
            }
        }
        simulation.observer.report_violation("a-store-opens", format!("{}: a new one is damaged", self.raft_id()));
        None
    }

    fn refused(&self, simulation: &JournalSimulation, error: &OpenError) {
        simulation.observer.report_violation("a-store-opens", format!("{}: {error}", self.raft_id()));
    }

    fn put_aside(&self, simulation: &JournalSimulation, reason: &str) -> io::Result<()> {
        if !self.state.lock().expect_damage {
            let seen = format!("{} is damaged without damage: {reason}", self.raft_id());
            simulation.observer.report_violation("an-end-is-no-damage", seen);
        }
        simulation.observer.count(|counts| counts.put_aside += 1);
        put_aside(&self.home.join("journal"))?;
        if !planted::is_planted("old-raft-id-reused") {
            self.state.lock().journal += 1;
        }
        Ok(())
    }

    fn options(
        &self,
        simulation: &Arc<JournalSimulation>,
        disk: &Arc<HostDisk>,
        alive: &Arc<AtomicBool>,
    ) -> StoreOptions {
        let (observer, id, alive) = (simulation.observer.clone(), self.raft_id(), alive.clone());
        let on_fatal = Arc::new(move |reason: String| {
            if alive.load(Ordering::Acquire) {
                observer.report_violation("nothing-fails-by-itself", format!("{id}: {reason}"));
            }
        });
        let mut options = StoreOptions::new(self.home.join("journal"), id, on_fatal);
        options.disk = Some(disk.clone());
        options.kept_entries = simulation.plan.kept_entries;
        if planted::is_planted("sync-skipped") {
            options.sync.planted = PlantedBug::SkipFsync;
        }
        options
    }

    /// Ends the process, if it runs, and changes its folder to what survives.
    pub(crate) async fn end(&self, simulation: &JournalSimulation, end: End) {
        let Some(process) = self.state.lock().process.take() else { return };
        let left = process.disk.die();
        simulation.observer.say(self.node, || format!("has ended: {end:?}"));
        process.end().await;
        let disk = process.disk.clone();
        drop(process);
        match left.and_then(|()| disk.after(end)) {
            Ok(lost) => simulation.observer.say(self.node, || format!("its disk:\n{lost}")),
            Err(error) => {
                simulation
                    .observer
                    .report_violation("the-trial-itself", format!("{} cannot be ended: {error}", self.raft_id()));
            }
        }
    }

    /// Cuts the power while the disk is working.
    pub(crate) async fn cut_power(&self, simulation: &JournalSimulation, after: Duration, moments: u64) {
        /// The time limit, since an idle disk has no syncs to count.
        const POWER_CUT_LIMIT: Duration = Duration::from_millis(150);
        let Some(process) = self.process() else { return };
        if let Err(error) = process.disk.announce_cut() {
            simulation.observer.report_violation("the-trial-itself", format!("{}: {error}", self.raft_id()));
        }
        tokio::time::sleep(after).await;
        process.disk.cut_after(moments);
        // The process ends now in any case.
        let _ = tokio::time::timeout(POWER_CUT_LIMIT, process.disk.died()).await;
        drop(process);
        self.end(simulation, End::PowerCut).await;
    }

    /// Damages a file of a host whose process has ended. With `heavily`, the damage can't be missed.
    pub(crate) fn damage(&self, rng: &mut Rng, heavily: bool) -> io::Result<()> {
        self.state.lock().expect_damage = true;
        let journal = self.home.join("journal");
        let mut files = BTreeSet::new();
        list(&journal, Path::new(""), &mut files)?;
        files.retain(|path| !path.ends_with("ballast"));
        let files: Vec<PathBuf> = files.into_iter().collect();
        let picked = rng.range(0, files.len() as u64 - 1) as usize;
        let path = journal.join(if heavily { Path::new("log.mark") } else { &files[picked] });
        let mut bytes = fs::read(&path)?;
        match rng.range(0, 3) {
            _ if heavily => bytes.clear(),
            0 => bytes.truncate(rng.range(0, bytes.len() as u64) as usize),
            1 => bytes.truncate(bytes.len().saturating_sub(rng.range(1, 4_096) as usize)),
            _ => {
                // Prefers bytes in use, since the store's files end in long runs of zeros.
                let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) as u64;
                if let Some(byte) = bytes.get_mut(rng.range(0, used) as usize) {
                    *byte ^= 1 << rng.range(0, 7);
                }
            }
        }
        fs::write(path, bytes)
    }
}
