//! Verifies and exports the journal of a stopped node.
//!
//! The journal is copied first, and the copy is opened with the same code that a node uses. Opening a store repairs
//! what a crash can leave behind, and the original may be evidence, so it is never changed. This needs as much free
//! disk space as the journal takes.

use crate::Rows;
use crate::checkpoints::CheckpointStore;
use crate::checkpoints::meta::Checkpoint;
use crate::disk::syncer::OnFatal;
use crate::log::Log;
use crate::log::state::ForkPoint;
use crate::store::writers::Writers;
use crate::store::{self, OpenError, Opened, StoreOptions};
use crate::type_config::Entry;
use openraft::EntryPayload;
use openraft::storage::RaftLogReader;
use relais_core::ledger::Ledger;
use relais_core::ledger::dump::{self, DumpRow};
use relais_protocol::codec;
use relais_protocol::ids::{ClusterId, Generation, Index, RaftId};
use relais_protocol::record::{BATCH_DECODE_CAP, Batch, Record};
use serde::Serialize;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The number of entries to read at a time.
const PAGE: u64 = 64;

/// Why a journal cannot be inspected.
#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    /// It cannot be copied.
    #[error("{path} cannot be copied: {error}")]
    Copy {
        /// The file or folder.
        path: PathBuf,
        /// The error.
        error: io::Error,
    },
    /// The copy cannot be opened, for a reason other than damage.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The journal is damaged.
    #[error("{0}")]
    Damaged(String),
}

/// A summary of an undamaged journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The raft id of the journal.
    pub id: RaftId,
    /// The history of its entries.
    pub history: Option<Generation>,
    /// The last fork.
    pub fork: Option<ForkPoint>,
    /// The term of the last vote.
    pub term: u64,
    /// The number of entries in the log.
    pub entries: u64,
    /// The size of their frames.
    pub bytes: u64,
    /// The first and the last entry in the log.
    pub span: Option<(Index, Index)>,
    /// The last entry that is known to be committed.
    pub committed: Option<Index>,
    /// The newest checkpoint. Its rows were counted and hashed again.
    pub checkpoint: Option<Checkpoint>,
    /// Why the newest database is unreadable, if `checkpoint` had to be recovered from elsewhere.
    pub checkpoint_damage: Option<String>,
    /// The voters of the last membership in the log.
    pub voters: Vec<RaftId>,
}

/// An exported entry of the log.
#[derive(Debug, Serialize)]
pub struct DumpEntry {
    /// The index of the entry.
    pub index: Index,
    /// The term of the entry.
    pub term: u64,
    /// The leader of that term, as `node.journal`.
    pub leader: String,
    /// Whether the entry is known to be committed.
    pub committed: bool,
    /// The content of the entry.
    #[serde(flatten)]
    pub content: DumpContent,
}

/// The content of an entry.
#[derive(Debug, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum DumpContent {
    /// The first entry of a term.
    Blank,
    /// A change of the members.
    Members {
        /// The new voters, as `node.journal`.
        voters: Vec<String>,
        /// The new learners, as `node.journal`.
        learners: Vec<String>,
    },
    /// Records of the ledger.
    Batch {
        /// The batch of records.
        batch: Box<Batch>,
    },
    /// An entry that this version cannot decode.
    Unknown {
        /// The size of the entry.
        bytes: usize,
    },
}

/// An open copy of a journal. It is deleted when this is dropped.
pub struct Inspection {
    id: RaftId,
    log: Log,
    checkpoints: Arc<CheckpointStore>,
    checkpoint_damage: Option<String>,
    writers: Option<Writers>,
    copy: TemporaryFolder,
}

/// A temporary folder. It is deleted when this is dropped.
struct TemporaryFolder(PathBuf);

impl Drop for TemporaryFolder {
    fn drop(&mut self) {
        // It does not matter if something is left in a temporary folder.
        let _ = fs::remove_dir_all(&self.0);
    }
}

impl Drop for Inspection {
    fn drop(&mut self) {
        if let Some(writers) = self.writers.take() {
            writers.close(&self.checkpoints);
        }
    }
}

impl Inspection {
    /// Copies the journal in `dir` to `scratch`, replacing whatever is there, and opens the copy. This verifies the log, the
    /// high-water mark, the vote state and the rows of the ledger.
    ///
    /// # Errors
    /// Returns [`InspectError::Damaged`] with the first problem found.
    pub async fn of(dir: &Path, scratch: &Path) -> Result<Self, InspectError> {
        // A process that was killed may have left its copy behind.
        drop(TemporaryFolder(scratch.to_path_buf()));
        let copy = TemporaryFolder(scratch.to_path_buf());
        copy_folder(dir, &copy.0)?;
        let id = store::folder::read_raft_id(&copy.0)
            .ok_or_else(|| InspectError::Damaged("the raft id is unreadable: the file `vote` is damaged".to_owned()))?;
        let on_fatal: OnFatal = Arc::new(|_| {});
        match store::open(StoreOptions::new(&copy.0, id, on_fatal)).await? {
            Opened::Clean(store) => {
                let (log, checkpoints) = (store.log, store.checkpoints);
                store.checkpoint_writer.close().await;
                let checkpoint_damage = store.checkpoint_damage;
                Ok(Self { id, log, checkpoints, checkpoint_damage, writers: Some(store.writers), copy })
            }
            Opened::Damaged { reason, .. } => Err(InspectError::Damaged(reason)),
        }
    }

    /// Reads all data again, loads the ledger and checks its indexes.
    ///
    /// # Errors
    /// Returns [`InspectError::Damaged`] with the first problem found.
    pub async fn verify(&self) -> Result<Report, InspectError> {
        let vote_state = self.log.vote_state();
        let meta = self.checkpoints.meta();
        self.verify_rows()?;
        dump::check(self.checkpoints.clone()).map_err(InspectError::Damaged)?;
        let members = meta.membership.membership().voter_ids();
        let mut voters: Vec<RaftId> = members.map(RaftId).collect();
        let (mut entries, mut first, mut last) = (0, None, None);
        self.for_each_entry::<InspectError>(|entry| {
            entries += 1;
            let index = Index(entry.log_id.index);
            first.get_or_insert(index);
            last = Some(index);
            if let EntryPayload::Membership(members) = &entry.payload {
                voters = members.voter_ids().map(RaftId).collect();
            }
            Ok(())
        })
        .await?;
        Ok(Report {
            id: self.id,
            history: vote_state.history,
            fork: vote_state.fork,
            term: vote_state.vote.map_or(0, |vote| vote.leader_id.term),
            entries,
            bytes: self.log.bytes(),
            span: first.zip(last),
            committed: self.committed(),
            checkpoint: meta.checkpoint(),
            checkpoint_damage: self.checkpoint_damage.clone(),
            voters,
        })
    }

    /// Calls `entry` for each entry of the log, in order, then `row` for each row of the newest checkpoint.
    ///
    /// # Errors
    /// Any error of `entry` and `row`, or unreadable data.
    pub async fn export<E: From<InspectError>>(
        &self,
        mut entry: impl FnMut(DumpEntry) -> Result<(), E>,
        mut row: impl FnMut(DumpRow) -> Result<(), E>,
    ) -> Result<(), E> {
        let committed = self.committed();
        self.for_each_entry(|raw| entry(dump_entry(raw, committed))).await?;
        let mut failed = None;
        self.checkpoints.scan(&[], &[], false, &mut |key, bytes| {
            let shown = match dump::dump(&*self.checkpoints, key, bytes) {
                Ok(Some(shown)) => row(shown),
                Ok(None) => Ok(()),
                Err(e) => Err(InspectError::Damaged(e.to_string()).into()),
            };
            failed = shown.err();
            failed.is_none()
        });
        failed.map_or(Ok(()), Err)
    }

    fn committed(&self) -> Option<Index> {
        let applied = self.checkpoints.meta().next_index();
        self.log.committed_next().max(applied).checked_sub(1).map(Index)
    }

    async fn for_each_entry<E: From<InspectError>>(
        &self,
        mut visit: impl FnMut(Entry) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut log = self.log.clone();
        let (mut at, end) = (log.purged_next(), log.next_index());
        while at < end {
            let page = log.try_get_log_entries(at..end.min(at + PAGE)).await;
            let page = page.map_err(|e| InspectError::Damaged(e.to_string()))?;
            let Some(last) = page.last().map(|entry| entry.log_id.index) else {
                return Err(InspectError::Damaged(format!("entry {at} is missing")).into());
            };
            page.into_iter().try_for_each(&mut visit)?;
            at = last + 1;
        }
        Ok(())
    }

    /// Reads the rows as for a snapshot, which checks their count and their hash.
    fn verify_rows(&self) -> Result<(), InspectError> {
        let Some(reader) = self.checkpoints.snapshot_reader(None) else { return Ok(()) };
        while reader.next_page().map_err(|error| InspectError::Damaged(error.to_string()))?.is_some() {}
        Ok(())
    }

    /// Returns the cluster that the journal belongs to, or `None` if it is empty.
    ///
    /// # Errors
    /// The ledger or the log cannot be read.
    pub async fn cluster(&self) -> Result<Option<ClusterId>, InspectError> {
        let ledger = Ledger::load(self.checkpoints.clone(), Index(0));
        let mut cluster = ledger.map_err(|error| InspectError::Damaged(error.to_string()))?.cluster();
        // Without a checkpoint, the record that founded the cluster is still in the log.
        let find_founding = |entry| {
            if cluster.is_none()
                && let DumpContent::Batch { batch } = dump_entry(entry, None).content
            {
                cluster = batch.records.iter().find_map(|record| match record {
                    Record::Bootstrap { cluster, .. } => Some(*cluster),
                    _ => None,
                });
            }
            Ok(())
        };
        self.for_each_entry::<InspectError>(find_founding).await?;
        Ok(cluster)
    }

    /// Returns the rows of the newest checkpoint as they are stored.
    #[must_use]
    pub fn rows(&self) -> &dyn Rows {
        &*self.checkpoints
    }

    /// Returns the path of the copy.
    #[must_use]
    pub fn copy(&self) -> &Path {
        &self.copy.0
    }
}

fn dump_entry(entry: Entry, committed: Option<Index>) -> DumpEntry {
    let index = Index(entry.log_id.index);
    let content = match entry.payload {
        EntryPayload::Blank => DumpContent::Blank,
        EntryPayload::Membership(members) => DumpContent::Members {
            voters: members.voter_ids().map(|id| RaftId(id).to_string()).collect(),
            learners: members.non_write_voter_ids().map(|id| RaftId(id).to_string()).collect(),
        },
        EntryPayload::Normal(payload) => {
            match codec::decode_packed::<Batch>(codec::FORMAT, &payload.bytes, BATCH_DECODE_CAP) {
                Ok(batch) => DumpContent::Batch { batch: Box::new(batch) },
                Err(_) => DumpContent::Unknown { bytes: payload.bytes.len() },
            }
        }
    };
    let leader = entry.log_id.leader_id;
    DumpEntry {
        index,
        term: leader.term,
        leader: RaftId(leader.node_id).to_string(),
        committed: Some(index) <= committed,
        content,
    }
}

fn copy_folder(from: &Path, to: &Path) -> Result<(), InspectError> {
    let failed = |path: &Path| {
        let path = path.to_path_buf();
        move |error| InspectError::Copy { path, error }
    };
    fs::create_dir_all(to).map_err(failed(to))?;
    for entry in fs::read_dir(from).map_err(failed(from))? {
        let entry = entry.map_err(failed(from))?;
        let (path, target) = (entry.path(), to.join(entry.file_name()));
        if entry.file_type().map_err(failed(&path))?.is_dir() {
            copy_folder(&path, &target)?;
        } else {
            fs::copy(&path, &target).map_err(failed(&path))?;
        }
    }
    Ok(())
}
