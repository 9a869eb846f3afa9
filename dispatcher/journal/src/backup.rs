//! The content of a backup: what a new cluster needs to continue an old one.
//!
//! ```text
//!   length · manifest (JSON)    the cluster's authority, and what follows
//!   length · rows               the ledger at one index, in compressed pages, sorted by key
//!   …
//! ```
//!
//! The caller encrypts it and notices if it is incomplete. The rows are those of a checkpoint, so a backup is as
//! consistent as a snapshot for another node, and later versions read its rows as they read a checkpoint of that time.

mod restore;

pub use relais_core::ledger::{RestoredNode, WorkInDoubt};
pub use restore::restore;

use crate::FORMAT;
use crate::checkpoints::CheckpointStore;
use crate::checkpoints::database::snapshot_reader::SnapshotReader;
use crate::checkpoints::row_file::{invalid, read_page, read_part, write_page, write_part};
use relais_protocol::feature::Feature;
use relais_protocol::ids::Index;
use relais_protocol::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::sync::Arc;

/// The format of a backup in which jobs can have state rows. Version 0.5.0 must refuse it: it would pass over those rows, and
/// run ended jobs again.
const FORMAT_WITH_STATE_ROWS: u32 = 4;

/// How much memory old rows may take while a backup is written.
const PRESERVED_MAX: usize = 128 << 20;

/// Describes a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// When it was written.
    pub written_at: UnixMs,
    /// The version of the software that wrote it.
    pub version: String,
    /// The name of the cluster.
    pub cluster: String,
    /// The name of the node that wrote it.
    pub node: String,
    /// The files of the cluster's certificate authority, by name.
    pub authority: BTreeMap<String, String>,
    /// The ledger.
    pub ledger: LedgerSummary,
}

/// Describes the rows of a ledger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerSummary {
    /// The format of the journal that they come from, or a higher one if they need a newer reader.
    pub format: u32,
    /// The last journal entry that they include.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// The number of rows.
    pub rows: u64,
    /// The hash of all rows, in hex.
    pub hash: String,
}

/// The rows of a checkpoint. They stay the same while the journal continues.
pub struct LedgerSnapshot(Arc<SnapshotReader>);

impl LedgerSnapshot {
    pub(crate) fn of(checkpoints: &CheckpointStore) -> Option<Self> {
        checkpoints.snapshot_reader(Some(PRESERVED_MAX)).map(Self)
    }

    /// Returns the last journal entry that the rows include.
    #[must_use]
    pub fn index(&self) -> Index {
        Index(self.0.meta().next_index().saturating_sub(1))
    }

    /// Describes the rows. `rules` are the newest ones that the cluster may have used.
    #[must_use]
    pub fn summary(&self, rules: u16) -> LedgerSummary {
        let format = if Feature::StateRows.is_in(rules) { FORMAT_WITH_STATE_ROWS } else { FORMAT };
        let meta = self.0.meta();
        let term = meta.applied.map_or(0, |applied| applied.leader_id.term);
        LedgerSummary { format, index: self.index().0, term, rows: meta.rows, hash: hex(meta.hash) }
    }
}

fn hex(hash: u128) -> String {
    format!("{hash:032x}")
}

/// Writes a backup. Blocks. Checkpoints of the journal may have to wait for this, so `out` must be as fast as a local
/// disk.
///
/// # Errors
/// The rows can't be read, or `out` returns an error.
pub fn write(out: &mut impl Write, manifest: &Manifest, snapshot: &LedgerSnapshot) -> io::Result<()> {
    write_part(out, &serde_json::to_vec(manifest)?)?;
    while let Some(page) = snapshot.0.next_page().map_err(io::Error::other)? {
        write_page(out, &page)?;
    }
    Ok(())
}

/// Reads a backup.
pub struct BackupReader<R> {
    from: R,
    manifest: Manifest,
}

impl<R: Read> BackupReader<R> {
    /// Reads the manifest.
    ///
    /// # Errors
    /// `from` returns an error, or this version can't read the backup.
    pub fn open(mut from: R) -> io::Result<Self> {
        let manifest = read_part(&mut from)?.ok_or_else(|| invalid("the backup is empty"))?;
        let manifest: Manifest = serde_json::from_slice(&manifest)
            .map_err(|error| invalid(format!("its manifest is not valid: {error}")))?;
        if manifest.ledger.format > FORMAT_WITH_STATE_ROWS {
            return Err(invalid(format!(
                "it was written by relais {}, and this version can't read it; restore it with that version or a later one",
                manifest.version
            )));
        }
        Ok(Self { from, manifest })
    }

    /// Returns the description of the backup.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Reads the backup to its end, without looking at the rows. Returns the size of the rest.
    ///
    /// # Errors
    /// It can't be read.
    pub fn skip_rows(&mut self) -> io::Result<u64> {
        io::copy(&mut self.from, &mut io::sink())
    }

    /// Returns the next encoded rows, or `None` at the end.
    fn next_page(&mut self) -> io::Result<Option<Vec<u8>>> {
        read_page(&mut self.from)
    }
}
