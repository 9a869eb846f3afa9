//! Opens the data directory and the journal's files.

mod second_look;

use crate::base::disk_reserve::DiskReserve;
use crate::run::StartFailed;
use crate::run::identity::{self, LoadedIdentity};
use relais_host::clock::Clock;
use relais_host::config::StartConfig;
use relais_host::data_dir::{DataDir, DirOptions, Owner};
use relais_journal::{OpenError, Opened, PlantedBug, Store, StoreOptions, SyncMode};
use relais_protocol::ids::{NodeId, RaftId};
use relais_worker::executor::clear_work_folder;
use std::sync::Arc;
use std::time::Duration;

/// Set to `1`, this makes a copied data directory count as the original. It is meant for restores, when the original is gone for good.
const ACCEPT_MOVED_ENV: &str = "RELAIS_ACCEPT_MOVED";

pub(super) struct Storage {
    pub(super) dir: DataDir,
    pub(super) identity: LoadedIdentity,
    pub(super) reserve: Arc<DiskReserve>,
}

/// Opens everything that the node stores. On its first start, a node creates or joins a cluster here to get its identity.
pub(super) async fn open(config: &StartConfig, clock: &Clock) -> Result<(Storage, Store), StartFailed> {
    let accept_moved = std::env::var_os(ACCEPT_MOVED_ENV).is_some_and(|value| value == "1");
    let mut dir = open_dir(config, &DirOptions { accept_moved, ..DirOptions::default() })?;
    if let Some(owner) = Owner::of(&config.data_dir) {
        let path = config.data_dir.display();
        tracing::warn!(
            "this node is running as root, but its data directory belongs to user {owner}; before you start the node \
             as that user again, run `chown -R {owner}: {path}`"
        );
    }

    let identity = match identity::load_or_create(config, &mut dir, clock).await {
        Ok(loaded) => loaded,
        Err(failed) => {
            dir.discard_if_unused();
            return Err(failed);
        }
    };

    // Leftovers from the last run may have filled the disk, and opening the journal needs space.
    if let Err(error) = clear_work_folder(&dir.folders().work()) {
        tracing::warn!(%error, "could not remove the working directories left over from before the restart");
    }
    let reserve = Arc::new(DiskReserve::new(dir.folders().path().to_owned(), config.min_free));
    second_look::put_back_if_readable(&mut dir, identity.identity.node).await?;
    let store = open_store(&mut dir, identity.identity.node, &reserve).await?;
    reserve.maintain();
    Ok((Storage { dir, identity, reserve }, store))
}

/// Opens the data directory. If a newer version has written it, it is refused and not changed.
fn open_dir(config: &StartConfig, options: &DirOptions) -> Result<DataDir, StartFailed> {
    let journal = config.data_dir.join("journal/current");
    DataDir::check_version(&config.data_dir).map_err(StartFailed::of)?;
    relais_journal::check_format(&journal).map_err(StartFailed::of)?;
    match DataDir::open_with(&config.data_dir, options) {
        Err(error) if error.is_full_disk() && relais_journal::release_ballast(&journal) => {
            tracing::warn!("the disk is full; deleted the ballast file so that the data directory can be opened");
            DataDir::open_with(&config.data_dir, options)
        }
        opened => opened,
    }
    .map_err(StartFailed::of)
}

/// Opens the journal. A damaged one is moved aside, and the node continues with an empty one under its next raft id.
async fn open_store(dir: &mut DataDir, node: NodeId, reserve: &Arc<DiskReserve>) -> Result<Store, StartFailed> {
    loop {
        let raft = RaftId::new(node, dir.node().journal);
        let (on_failure, on_full_disk) = (reserve.clone(), reserve.clone());
        let mut options = StoreOptions::new(
            dir.folders().journal().join("current"),
            raft,
            Arc::new(move |reason| on_failure.write_failed(&reason)),
        );
        options.sync = sync_mode();
        options.await_space = Some(Arc::new(move |bytes| on_full_disk.await_space(bytes)));
        let disk = reserve.clone();
        options.has_space = Arc::new(move |bytes| disk.has_space(bytes));
        match relais_journal::open(options).await.map_err(|error| open_failed(&error))? {
            Opened::Clean(store) => {
                tracing::info!(raft = %store.id(), last = store.last_index(), "the journal is open");
                // The journal was forked or reset, and the process ended before it recorded the new number.
                let journal = store.id().journal();
                if journal != dir.node().journal {
                    dir.update(|node| node.journal = journal).map_err(StartFailed::of)?;
                }
                return Ok(store);
            }
            Opened::Damaged { reason, found } => {
                // Record the next number before the old journal is moved, so that no number is ever used twice.
                let last = found.map_or(0, RaftId::journal).max(dir.node().journal);
                dir.update(|node| node.journal = last + 1).map_err(StartFailed::of)?;
                let aside = relais_journal::put_aside(&dir.folders().journal().join("current"))
                    .map_err(|e| StartFailed(format!("cannot move the damaged journal aside: {e}")))?;
                tracing::error!(
                    reason,
                    aside = %aside.display(),
                    "the journal is damaged; it was moved aside, and this node will get a copy from the other nodes \
                     under a new raft id"
                );
            }
        }
    }
}

/// Explains why the journal can't be opened, and what to do. The journal itself may be intact.
fn open_failed(error: &OpenError) -> StartFailed {
    let next = match error {
        OpenError::Io { .. } => "; check the disk, and the directory's owner and permissions",
        OpenError::Locked { .. } => "; stop that process",
        OpenError::Foreign { .. } => {
            "; each node needs its own --data-dir, so restore this node's own journal, or move the other node's journal aside"
        }
        // This error says what to do.
        OpenError::TooNew { .. } => "",
    };
    StartFailed(format!("{error}{next}"))
}

fn sync_mode() -> SyncMode {
    let delay = std::env::var("RELAIS_TEST_SYNC_DELAY_MS")
        .ok()
        .and_then(|ms| ms.parse().ok())
        .map_or(Duration::ZERO, Duration::from_millis);
    let planted =
        if relais_core::planted::is_planted("sync-skipped") { PlantedBug::SkipFsync } else { PlantedBug::None };
    SyncMode { delay, planted }
}
