//! The cluster's keys for secrets. They are in a file on each voter, and never in the journal.
//!
//! A job whose key is lost is lost, too. So keys are as durable as the journal:
//!
//! - A key is on the disks of a majority of the voters before it seals anything.
//! - The voters change only when a majority of the new ones has all keys.
//! - A voter that has missed a key fetches it. Keys are never deleted, since old jobs need them.

use crate::base::node::Node;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::{Mutex, RwLock};
use relais_host::data_dir::write_atomically;
use relais_host::keyring::{KEYS_FILE, Keyring, OpenError};
use relais_journal::Journal;
use relais_protocol::access::document::{DocumentKind, SECRET_KEY};
use relais_protocol::access::secret::{CurrentKey, Plaintext, SealedFor};
use relais_protocol::ids::{NodeId, RaftId};
use relais_protocol::message::{Call, Reply};
use relais_protocol::record::{Record, Reseal};
use relais_worker::executor::InputError;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Interval between checks for a missing key.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time for another node to store keys.
const ANSWER_LIMIT: Duration = Duration::from_secs(3);

/// Seals and opens values.
pub(crate) struct SecretKeys {
    node: Arc<Node>,
    /// The keys that are on this node's disk.
    keyring: RwLock<Keyring>,
    /// Held while the file is written.
    writing: Mutex<()>,
    /// Held while a key is created, and while the voters change.
    pub(crate) change: tokio::sync::Mutex<()>,
}

fn read(file: &Path) -> io::Result<Keyring> {
    let mut keyring = Keyring::default();
    match std::fs::read(file) {
        Ok(bytes) => drop(keyring.add(&String::from_utf8_lossy(&bytes))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    Ok(keyring)
}

impl SecretKeys {
    /// Reads the keys of this node.
    #[must_use]
    pub(crate) fn new(node: Arc<Node>) -> Arc<Self> {
        let file = node.folders.identity().join(KEYS_FILE);
        let keyring = read(&file).unwrap_or_else(|error| {
            tracing::error!(%error, file = %file.display(), "can't read the encryption keys for secrets; check the \
                file's permissions");
            Keyring::default()
        });
        Arc::new(Self {
            node,
            keyring: RwLock::new(keyring),
            writing: Mutex::default(),
            change: tokio::sync::Mutex::default(),
        })
    }

    /// Fetches the keys that this voter has missed, as long as the node runs.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            self.node.next_check(INTERVAL).await;
            if self.node.election.view().is_voter {
                self.catch_up().await;
            }
        }
    }

    fn lacks_current_key(&self) -> bool {
        let current = self.node.ledger.read().current_key();
        current.is_some_and(|key| !self.keyring.read().has(key.id))
    }

    /// Fetches the keys of the other voters if the current one is missing here.
    pub(crate) async fn catch_up(self: &Arc<Self>) {
        if self.lacks_current_key() {
            self.fetch().await;
        }
    }

    /// Returns all keys for a backup; `None` if this node lacks some.
    pub(crate) fn for_backup(&self) -> Option<String> {
        (!self.lacks_current_key()).then(|| self.keyring.read().text().0)
    }

    fn voters(&self) -> BTreeSet<RaftId> {
        self.node.journal().map(|journal| journal.status().borrow().voters.clone()).unwrap_or_default()
    }

    /// Adds keys to the file. Only then does this node use them.
    async fn store(self: &Arc<Self>, text: Plaintext) -> Result<(), String> {
        let keys = self.clone();
        let write = move || {
            let (_guard, file) = (keys.writing.lock(), keys.node.folders.identity().join(KEYS_FILE));
            let mut keyring = read(&file)?;
            if keyring.add(&(keys.keyring.read().text().0 + &text.0)) {
                write_atomically(&file, keyring.text().0.as_bytes(), 0o600)?;
            }
            *keys.keyring.write() = keyring;
            Ok(())
        };
        let written = tokio::task::spawn_blocking(write).await.unwrap_or_else(|error| Err(io::Error::other(error)));
        written
            .map_err(|error| format!("node `{}` can't store the encryption keys for secrets: {error}", self.node.name))
    }

    /// Stores the keys of another node. A voter gets those of this node.
    pub(crate) async fn exchange_reply(self: &Arc<Self>, from: NodeId, theirs: Plaintext) -> Reply {
        match self.store(theirs).await {
            Ok(()) if self.voters().iter().any(|raft| raft.node() == from) => Reply::Keys(self.keyring.read().text()),
            Ok(()) => Reply::Keys(Plaintext::default()),
            Err(why) => Reply::Failed(why),
        }
    }

    /// Returns whether `other` has stored `keys`, and this node those of the answer.
    async fn exchange(self: Arc<Self>, other: NodeId, keys: Plaintext) -> bool {
        if other == self.node.id {
            return true;
        }
        match self.node.call(other, &Call::ExchangeKeys(keys), ANSWER_LIMIT).await {
            Some(Reply::Keys(theirs)) => self.store(theirs).await.is_ok(),
            _ => false,
        }
    }

    /// Asks all voters for their keys. Returns whether all have answered.
    async fn fetch(self: &Arc<Self>) -> bool {
        let asked = self.voters().into_iter().map(|raft| self.clone().exchange(raft.node(), Plaintext::default()));
        !futures::future::join_all(asked).await.contains(&false)
    }

    /// Sends all keys to these nodes, and waits until a majority of them has stored them.
    pub(crate) async fn spread(self: &Arc<Self>, nodes: BTreeSet<NodeId>) -> Result<(), String> {
        self.catch_up().await;
        let keys = self.keyring.read().text();
        let mut missing = if keys.0.is_empty() { return Ok(()) } else { nodes.len() / 2 + 1 };
        let send = |node| self.node.runtime.spawn(self.clone().exchange(node, keys.clone()));
        let mut sent: FuturesUnordered<_> = nodes.into_iter().map(send).collect();
        while missing > 0 {
            let stored = sent.next().await.ok_or("too few voters have stored the encryption keys for secrets")?;
            missing -= usize::from(stored.unwrap_or(false));
        }
        Ok(())
    }

    /// Seals values if this node has the current key, and no removed node can have it.
    pub(crate) fn try_seal(&self, place: &SealedFor, values: &[Plaintext]) -> Option<Vec<String>> {
        let key = {
            let ledger = self.node.ledger.read();
            ledger.current_key().filter(|key| key.removed_nodes == ledger.removed_nodes().len())?
        };
        let keyring = self.keyring.read();
        values.iter().map(|value| keyring.seal(key.id, place, value)).collect()
    }

    /// Seals values, with a new key if one is needed. Only the dispatcher does it.
    pub(crate) async fn seal(self: &Arc<Self>, place: &SealedFor, values: &[Plaintext]) -> Result<Vec<String>, String> {
        if let Some(sealed) = self.try_seal(place, values) {
            return Ok(sealed);
        }
        let _guard = self.change.lock().await;
        self.catch_up().await;
        if self.try_seal(place, values).is_none() {
            self.create_key().await?;
        }
        self.try_seal(place, values).ok_or_else(|| "the encryption key for secrets is being replaced".to_owned())
    }

    /// The caller must hold [`SecretKeys::change`].
    async fn create_key(self: &Arc<Self>) -> Result<(), String> {
        if self.node.journal().is_none_or(|journal| journal.status().borrow().is_joint) {
            return Err("the set of voters is changing".to_owned());
        }
        let (mut new, removed_nodes) = (Keyring::default(), self.node.ledger.read().removed_nodes().len());
        let id = new.generate(self.node.identity.read().cluster).map_err(|error| error.to_string())?;
        self.store(new.text()).await?;
        self.spread(self.voters().into_iter().map(RaftId::node).collect()).await?;
        let value = CurrentKey { id, removed_nodes }.to_string();
        self.node.commit_here(vec![Record::put_state(SECRET_KEY, value)]).await?;
        tracing::info!("secrets are now encrypted with a new key");
        Ok(())
    }

    /// Creates a key, and seals all named secrets with it. Returns their number. Only the dispatcher does it.
    pub(crate) async fn rotate(self: &Arc<Self>) -> Result<u32, String> {
        {
            let _guard = self.change.lock().await;
            self.create_key().await?;
        }
        let secrets: Vec<_> = {
            let ledger = self.node.ledger.read();
            ledger
                .documents(DocumentKind::Secret)
                .map(|(row, secret)| (row.id.clone(), row.version, secret.text.clone()))
                .collect()
        };
        let mut records = Vec::new();
        for (id, version, old) in secrets {
            let place = SealedFor::Secret(id.name.clone(), version);
            match self.open(&place, &old).await {
                Ok(value) => {
                    let new = self.seal(&place, &[value]).await?.concat();
                    records.push(Record::SecretResealed(Box::new(Reseal { id, old, new })));
                }
                Err(InputError::Refused(why)) => {
                    tracing::warn!(why, "a secret could not be re-encrypted with the new key")
                }
                Err(InputError::Unavailable(why)) => return Err(why),
            }
        }
        let count = records.len() as u32;
        self.node.commit_here(records).await.map(|()| count)
    }

    /// Opens a sealed text.
    pub(crate) async fn open(self: &Arc<Self>, place: &SealedFor, sealed: &str) -> Result<Plaintext, InputError> {
        let open = || self.keyring.read().open(place, sealed);
        if let Ok(value) = open() {
            return Ok(value);
        }
        let all_answered = self.fetch().await;
        let (what, next) = match place {
            SealedFor::Job => ("the job's encrypted values".to_owned(), "submit the job again"),
            SealedFor::Secret(name, _) => (format!("the secret `{name}`"), "set the secret again"),
        };
        open().map_err(|error| match error {
            OpenError::NoKey if !all_answered => {
                InputError::Unavailable(format!("no reachable voter has the key for {what}"))
            }
            OpenError::NoKey => InputError::Refused(format!("no voter has the key for {what}; {next}")),
            OpenError::Damaged => {
                InputError::Refused(format!("can't decrypt {what}: the stored data is damaged; {next}"))
            }
        })
    }
}
