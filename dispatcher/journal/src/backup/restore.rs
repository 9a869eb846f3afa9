//! Creates the journal of a new cluster from the rows of a backup.

use crate::backup::{BackupReader, hex};
use crate::checkpoints::database::{self, Database};
use crate::checkpoints::meta::CheckpointMeta;
use crate::checkpoints::{CheckpointStore, StoreStatus};
use crate::disk::StoreError;
use crate::disk::syncer::{SyncMode, Syncer};
use crate::log::state::VoteState;
use crate::store::folder;
use crate::types::{Membership, Vote, log_id};
use relais_core::ledger::{Ledger, RestoredNode};
use relais_protocol::ids::{ClusterId, Index, RaftId};
use relais_protocol::time::UnixMs;
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

/// The number of the first journal of a node.
const FIRST_JOURNAL: u32 = 1;

/// Creates the journal of `cluster` in `dir`, which must not exist. Its only voter is the node with this name. With
/// `paused`, the cluster starts no work. Also returns what `inspect` finds in the ledger of the backup. Blocks.
///
/// # Errors
/// The backup can't be read, or the journal can't be written. Incomplete files can remain beside `dir`.
pub fn restore<T>(
    dir: &Path,
    backup: &mut BackupReader<impl Read>,
    cluster: ClusterId,
    name: &str,
    now: UnixMs,
    paused: bool,
    inspect: impl FnOnce(&Ledger) -> T,
) -> io::Result<(RestoredNode, T)> {
    let restored = folder::create_with(dir, |new| create_checkpoint(new, backup, cluster, name, now, paused, inspect));
    restored.map_err(|error| match error {
        StoreError::Io(error) => error,
        error => io::Error::other(error),
    })
}

/// Creates the first checkpoint: the rows of the backup, after the changes that [`Ledger::restore`] makes.
fn create_checkpoint<T>(
    new: &Path,
    backup: &mut BackupReader<impl Read>,
    cluster: ClusterId,
    name: &str,
    now: UnixMs,
    paused: bool,
    inspect: impl FnOnce(&Ledger) -> T,
) -> Result<((RestoredNode, T), VoteState), StoreError> {
    let store = import_rows(new, backup)?;
    let summary = &backup.manifest().ledger;
    let damaged = |reason: &dyn std::fmt::Display| {
        let version = &backup.manifest().version;
        StoreError::damaged(format!(
            "{reason}; the backup was written by relais {version}, so use that version or a later one"
        ))
    };
    let mut ledger = Ledger::load(store.clone(), Index(summary.index)).map_err(|error| damaged(&error))?;
    let index = summary.index + 1;
    let findings = inspect(&ledger);
    let node = ledger.restore(Index(index), cluster, name, now);
    if paused {
        ledger.restore_paused();
    }
    let (changes, generation) = (ledger.drain_changes(), ledger.dispatcher_term().generation);
    drop(ledger);
    if store.syncer.has_failed() {
        return Err(StoreError::damaged("the restored rows can't be read back; check the disk"));
    }
    let raft = RaftId::new(node.id, FIRST_JOURNAL);
    let applied = log_id(summary.term, raft.0, index);
    let alone = openraft::Membership::new_with_defaults(vec![BTreeSet::from([raft.0])], []);
    let (database, meta) = {
        let state = store.lock();
        (state.database.clone(), state.meta.clone())
    };
    let mut meta = CheckpointMeta { applied: Some(applied), membership: Membership::new(Some(applied), alone), ..meta };
    database.write_rows(changes.iter(), &mut meta)?;
    database.write_meta(&meta)?;
    database::publish_first(new, &database, &meta)?;
    let vote = Some(Vote::new(summary.term, raft.0));
    Ok(((node, findings), VoteState { raft_id: raft.0, vote, history: Some(generation), fork: None }))
}

fn import_rows(new: &Path, backup: &mut BackupReader<impl Read>) -> Result<Arc<CheckpointStore>, StoreError> {
    let folder = new.join(database::FOLDER);
    fs::create_dir(&folder)?;
    let database = Database::open(&folder, 1)?;
    let mut meta = CheckpointMeta::default();
    while let Some(page) = backup.next_page()? {
        if !database.add_snapshot_rows(&page, &mut meta)? {
            return Err(StoreError::damaged("the backup contains malformed rows"));
        }
    }
    let summary = &backup.manifest().ledger;
    if (meta.rows, hex(meta.hash)) != (summary.rows, summary.hash.clone()) {
        let (found, expected) = (meta.rows, summary.rows);
        return Err(StoreError::damaged(format!(
            "the backup's row count or hash doesn't match its manifest (found {found} rows, expected {expected})"
        )));
    }
    let status = Arc::<StoreStatus>::default();
    let syncer = Syncer::new(SyncMode::default(), None, new.to_path_buf(), Arc::new(|_| {}), status.counters.clone());
    Ok(Arc::new(CheckpointStore::new(database, Arc::new(syncer), meta, status)))
}
