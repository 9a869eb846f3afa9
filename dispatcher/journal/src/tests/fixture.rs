//! A simple state machine, and nodes that are connected by an in-memory network.

use crate::memory::InMemoryNetwork;
use crate::*;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A timeout for operations that should take less time.
pub(super) const LIMIT: Duration = Duration::from_secs(60);

/// A map as the state machine. An entry consists of a key of 8 bytes and a value. An empty value deletes the key. An
/// entry that begins with `!` also requests a checkpoint.
#[derive(Default)]
pub(super) struct Map {
    /// Whether it asks for a checkpoint after every entry.
    is_durable: bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
    changed: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    bytes: usize,
    applied: Vec<u64>,
    loads: u32,
}

impl Map {
    pub(super) fn durable() -> Self {
        Self { is_durable: true, ..Self::default() }
    }

    pub(super) fn rows(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        self.state.lock().rows.clone()
    }

    pub(super) fn applied(&self) -> Vec<u64> {
        self.state.lock().applied.clone()
    }

    pub(super) fn loads(&self) -> u32 {
        self.state.lock().loads
    }
}

impl StateMachine for Map {
    fn apply(&self, index: Index, payload: &[u8]) -> Applied {
        let mut state = self.state.lock();
        let (key, value) = payload.split_at(8);
        let row = (!value.is_empty()).then(|| value.to_vec());
        match &row {
            Some(value) => drop(state.rows.insert(key.to_vec(), value.clone())),
            None => drop(state.rows.remove(key)),
        }
        state.bytes += payload.len();
        state.changed.insert(key.to_vec(), row);
        state.applied.push(index.0);
        let outcomes = Outcomes { each: Vec::new(), epoch: relais_protocol::ids::Epoch(index.0) };
        Applied { outcomes, checkpoint: payload[0] == b'!', too_new: None }
    }

    fn drain_changes(&self) -> Arc<Changes> {
        let mut state = self.state.lock();
        state.bytes = 0;
        Arc::new(std::mem::take(&mut state.changed).into_iter().collect())
    }

    fn pending_bytes(&self) -> usize {
        if self.is_durable {
            return usize::MAX;
        }
        self.state.lock().bytes
    }

    fn load(&self, rows: Arc<dyn Rows>) -> Result<(), LoadError> {
        let mut state = self.state.lock();
        *state = State { loads: state.loads + 1, ..State::default() };
        rows.scan(b"", b"", false, &mut |key, value| {
            state.rows.insert(key.to_vec(), value.to_vec());
            true
        });
        Ok(())
    }
}

/// Returns an entry that sets `key` to `value`.
pub(super) fn set(key: u64, value: &[u8]) -> Bytes {
    [&key.to_be_bytes()[..], value].concat().into()
}

/// Makes every sled database of a closed journal unreadable.
pub(super) fn destroy_databases(journal: &Path) {
    for database in std::fs::read_dir(journal.join("checkpoints")).unwrap() {
        std::fs::write(database.unwrap().path().join("db"), "garbage").unwrap();
    }
}

/// A running node.
pub(super) struct Node {
    pub(super) id: RaftId,
    pub(super) journal: Arc<dyn Journal>,
    pub(super) state_machine: Arc<Map>,
    pub(super) dir: PathBuf,
    heartbeat: tokio::task::JoinHandle<()>,
}

impl Node {
    pub(super) async fn start(network: &Arc<InMemoryNetwork>, dir: &Path, id: u64, sync: SyncMode) -> Self {
        Self::start_with(network, dir, id, sync, Arc::new(|reason| panic!("fatal: {reason}"))).await
    }

    pub(super) async fn start_with(
        network: &Arc<InMemoryNetwork>,
        dir: &Path,
        id: u64,
        sync: SyncMode,
        on_fatal: OnFatal,
    ) -> Self {
        let dir = dir.join(format!("journal-{id}"));
        let mut options = StoreOptions::new(&dir, RaftId(id), on_fatal);
        options.sync = sync;
        let store = match open(options).await.unwrap() {
            Opened::Clean(store) => store,
            Opened::Damaged { reason, .. } => panic!("damaged: {reason}"),
        };
        let id = store.id();
        let state_machine = Arc::new(Map::default());
        let journal = RaftJournal::start(store, state_machine.clone(), network.link(id)).await.unwrap();
        let journal: Arc<dyn Journal> = Arc::new(journal);
        network.connect(id, &journal);
        let beating = journal.clone();
        let heartbeat = tokio::spawn(async move {
            loop {
                beating.heartbeat().await.ok();
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        Self { id, journal, state_machine, dir, heartbeat }
    }

    /// Stops the node. For its peers this looks like a crash, but its folder can be opened again.
    pub(super) async fn stop(self, network: &InMemoryNetwork) {
        network.disconnect(self.id);
        self.heartbeat.abort();
        self.journal.shutdown().await;
    }

    pub(super) async fn wait_for_status(
        &self,
        what: &str,
        condition: impl FnMut(&JournalStatus) -> bool,
    ) -> JournalStatus {
        let mut status = self.journal.status();
        let waited = tokio::time::timeout(LIMIT, status.wait_for(condition)).await;
        match waited {
            Ok(Ok(status)) => status.clone(),
            _ => panic!("{what} did not come about: {:?}", *self.journal.status().borrow()),
        }
    }

    pub(super) async fn wait_for_leadership(&self) {
        self.wait_for_status("leadership", |status| status.role == Role::Leader).await;
        // The answer shows that the first entry of the term is committed.
        tokio::time::timeout(LIMIT, self.journal.read_index()).await.unwrap().unwrap();
    }

    /// Starts elections until this node is the leader.
    pub(super) async fn elect(&self) {
        for _ in 0..200 {
            self.journal.campaign().await.unwrap();
            let mut status = self.journal.status();
            let wait_for_leadership = status.wait_for(|status| status.role == Role::Leader);
            if tokio::time::timeout(Duration::from_millis(300), wait_for_leadership).await.is_ok() {
                return self.wait_for_leadership().await;
            }
        }
        panic!("never elected: {:?}", *self.journal.status().borrow());
    }

    pub(super) async fn propose(&self, payload: Bytes) -> (Index, Outcomes) {
        tokio::time::timeout(LIMIT, self.journal.propose(payload)).await.unwrap().unwrap()
    }

    pub(super) async fn wait_applied(&self, index: Index) {
        tokio::time::timeout(LIMIT, self.journal.wait_applied(index)).await.unwrap().unwrap();
    }

    pub(super) fn term(&self) -> u64 {
        self.journal.status().borrow().term
    }
}

/// Starts the nodes 1 to `count`. All of them are voters, and node 1 is the leader.
pub(super) async fn cluster(network: &Arc<InMemoryNetwork>, dir: &Path, count: u64) -> Vec<Node> {
    let mut nodes = Vec::new();
    for id in 1..=count {
        nodes.push(Node::start(network, dir, id, SyncMode::default()).await);
    }
    nodes[0].journal.bootstrap().await.unwrap();
    nodes[0].wait_for_leadership().await;
    if count > 1 {
        let voters = (1..=count).map(RaftId).collect();
        tokio::time::timeout(LIMIT, nodes[0].journal.change_voters(voters)).await.unwrap().unwrap();
    }
    nodes
}

/// A small random number generator. The same seed always gives the same numbers.
pub(super) struct Rng(pub(super) u64);

impl Rng {
    pub(super) fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % end.max(1)
    }
}

/// Returns entries in the form in which openraft applies them.
pub(super) fn to_apply(
    entries: impl IntoIterator<Item = crate::type_config::Entry>,
) -> impl futures::Stream<Item = std::io::Result<openraft::storage::EntryResponder<crate::type_config::TypeConfig>>> + Unpin
{
    futures::stream::iter(entries.into_iter().map(|entry| Ok((entry, None))).collect::<Vec<_>>())
}
