//! Writes backups of the whole cluster: for a client that asks for one, and on schedule to a folder.
//!
//! ```text
//!   a record that changes nothing ─► committed: every change that was acknowledged before is in the journal
//!     ─► each replica writes a checkpoint at this record ─► its rows, encrypted, to a nameless file
//!     ─► to the client, or to the folder
//! ```
//!
//! The nameless file decouples the node from slow clients and slow folders: the rows are read at the speed of the local
//! disk, so that the journal need not keep old versions of them for long.

mod schedule;
mod spool;

pub(crate) use schedule::{is_overdue, warning};

use crate::base::client::DispatcherClient;
use crate::base::node::Node;
use crate::base::shortages::Shortages;
use crate::cluster::secret_keys::SecretKeys;
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use relais_host::encryption::{Encryptor, PUBLIC_KEY_BYTES, encrypt_transfer};
use relais_host::failure::BackupFailed;
use relais_host::keyring::KEYS_FILE;
use relais_journal::backup::{Manifest, write};
use relais_journal::{Journal, RaftJournal};
use relais_protocol::ids::Index;
use relais_protocol::record::Record;
use relais_transport::identity::authority_files;
use spool::Spool;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::time::timeout;

/// Time for this node to write the checkpoint of a backup. It may have to catch up with the journal first.
const CHECKPOINT_LIMIT: Duration = Duration::from_secs(60);
/// The size of the parts in which a client gets its backup.
const PART_BYTES: usize = 256 << 10;

/// Writes backups.
pub(crate) struct Backups {
    node: Arc<Node>,
    keys: Arc<SecretKeys>,
    client: Arc<DispatcherClient>,
    shortages: Arc<Shortages>,
    /// Held while a backup is written. Each one takes a core and disk space.
    writing: tokio::sync::Mutex<()>,
}

fn local(what: &str, error: impl std::fmt::Display) -> BackupFailed {
    BackupFailed::Local(format!("{what}: {error}"))
}

impl Backups {
    /// Creates the service. It does nothing until its methods are called.
    #[must_use]
    pub(crate) fn new(
        node: Arc<Node>,
        client: Arc<DispatcherClient>,
        shortages: Arc<Shortages>,
        keys: Arc<SecretKeys>,
    ) -> Arc<Self> {
        Arc::new(Self { node, keys, client, shortages, writing: tokio::sync::Mutex::default() })
    }

    /// Returns a backup that only the owner of this public key can read.
    pub(crate) async fn download(
        self: Arc<Self>,
        public_key: [u8; PUBLIC_KEY_BYTES],
    ) -> Result<BoxStream<'static, io::Result<Bytes>>, BackupFailed> {
        let file = self.write(move |spool| encrypt_transfer(spool, public_key)).await?;
        let parts = stream::try_unfold(tokio::fs::File::from_std(file), |mut file| async {
            let mut part = BytesMut::with_capacity(PART_BYTES);
            let length = file.read_buf(&mut part).await?;
            Ok((length > 0).then(|| (part.freeze(), file)))
        });
        Ok(parts.boxed())
    }

    /// Writes a backup to a nameless file, and returns it from its beginning.
    async fn write(
        self: Arc<Self>,
        encrypt: impl FnOnce(Spool) -> io::Result<Encryptor<Spool>> + Send + 'static,
    ) -> Result<File, BackupFailed> {
        let _alone = self.writing.try_lock().map_err(|_| BackupFailed::Busy)?;
        let journal = self.node.journal().filter(|_| self.node.identity.read().ca.can_sign());
        let journal = journal.ok_or(BackupFailed::NoAuthority)?;
        let committed = self.client.clone().propose(vec![Record::HashRows]).await?;
        wait_for_checkpoint(&journal, committed.index).await?;
        self.keys.catch_up().await;
        let backups = self.clone();
        let written = tokio::task::spawn_blocking(move || backups.write_checkpoint(&journal, encrypt)).await;
        written.unwrap_or_else(|error| Err(local("the backup thread exited", error)))
    }

    fn write_checkpoint(
        &self,
        journal: &RaftJournal,
        encrypt: impl FnOnce(Spool) -> io::Result<Encryptor<Spool>>,
    ) -> Result<File, BackupFailed> {
        let snapshot = journal.ledger_snapshot().ok_or_else(|| local("the journal", "it has no checkpoint"))?;
        let mut authority =
            authority_files(&self.node.folders.identity()).map_err(|error| local("the CA files", error))?;
        let keys = self.keys.for_backup().ok_or_else(|| {
            local("the encryption keys for secrets", "some are missing on this node; use another voter")
        })?;
        authority.insert(KEYS_FILE.to_owned(), keys);
        let rules = {
            let ledger = self.node.ledger.read();
            ledger.rules().max(ledger.required_rules())
        };
        let manifest = Manifest {
            written_at: self.node.clock.unix(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            cluster: self.node.ledger.read().settings().name.clone(),
            node: self.node.name.clone(),
            authority,
            ledger: snapshot.summary(rules),
        };
        let began = self.node.clock.mono();
        let spool = Spool::create(self.node.folders.path(), self.shortages.min_free);
        let written = spool.and_then(encrypt).and_then(|mut out| {
            write(&mut out, &manifest, &snapshot)?;
            out.finish()?.into_file()
        });
        let (file, bytes) = written.map_err(|error| local("in the data directory", error))?;
        let took_ms = self.node.clock.mono().since(began);
        tracing::info!(index = %snapshot.index(), rows = manifest.ledger.rows, bytes, took_ms, "wrote a backup");
        Ok(file)
    }
}

async fn wait_for_checkpoint(journal: &RaftJournal, index: Index) -> Result<(), BackupFailed> {
    let mut checkpoints = journal.checkpoint();
    let is_there = checkpoints.wait_for(|checkpoint| checkpoint.is_some_and(|checkpoint| checkpoint.index >= index));
    match timeout(CHECKPOINT_LIMIT, is_there).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(_)) => Err(local("the journal", "it was stopped")),
        Err(_) => Err(local("the journal", "it is too far behind the other nodes; use another voter")),
    }
}
