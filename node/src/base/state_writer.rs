//! Writes the small files with the node's state on a thread of its own, so that a slow disk delays neither reports nor
//! heartbeats. Only the latest state is written, however often it changed meanwhile.
//!
//! ```text
//!   dispatcher term ─┐                         `remember` completes once it is on disk
//!   peers ───────────┼─► queue ─► thread ─► node.json, unsettled
//!   unsettled ends ──┘                         `flush` completes once everything is written
//! ```
//!
//! The process ends if the highest dispatcher term can't be written: a worker that forgot it could obey an older one.
//! On a full disk, writes wait for space instead.

use crate::base::disk_reserve::DiskReserve;
use crate::base::vital;
use parking_lot::{Condvar, Mutex};
use relais_host::data_dir::{DataDir, DataDirError, Folders, NodeFile, write_atomically};
use relais_protocol::ids::DispatcherTerm;
use relais_protocol::nodes::network::NodeAddress;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// The disk space for replacing a small file, with its directory entry.
const SMALL_FILE_BYTES: u64 = 64 << 10;
/// The pause before a write to a full disk is repeated.
const FULL_DISK_PAUSE: Duration = Duration::from_millis(20);

/// State that is not written yet.
#[derive(Default)]
struct Pending {
    /// The number of changes so far.
    version: u64,
    dispatcher_term: Option<DispatcherTerm>,
    peers: Option<Vec<NodeAddress>>,
    unsettled: Option<Vec<u8>>,
    required_rules: Option<u16>,
    closed: bool,
}

/// The state that is on disk already.
#[derive(Clone, Copy, Default)]
struct Written {
    version: u64,
    dispatcher_term: DispatcherTerm,
}

struct Shared {
    pending: Mutex<Pending>,
    changed: Condvar,
    written: watch::Sender<Written>,
    /// The newest rules that were passed on to be written.
    required_rules: AtomicU16,
}

/// Accepts the state to write, and never waits for the disk. Dropping it ends its thread.
pub(crate) struct StateWriter(Arc<Shared>);

impl StateWriter {
    /// Starts the thread. It locks `dir` while it writes. `dispatcher_term` is the one that is stored already.
    ///
    /// # Errors
    /// The system can't create the thread.
    pub(crate) fn open(
        dir: Arc<Mutex<DataDir>>,
        folders: Folders,
        reserve: Arc<DiskReserve>,
        dispatcher_term: DispatcherTerm,
    ) -> io::Result<Self> {
        let (written, _) = watch::channel(Written { version: 0, dispatcher_term });
        let pending = Mutex::default();
        let shared = Arc::new(Shared { pending, changed: Condvar::new(), written, required_rules: AtomicU16::new(0) });
        let writer = Writer { shared: shared.clone(), dir, folders, reserve };
        vital::spawn_thread("relais-state", move || writer.run())?;
        Ok(Self(shared))
    }

    /// Stores the highest dispatcher term. The returned future completes once this or a higher one is on stable
    /// storage. It is written even if the future is dropped.
    pub(crate) fn remember(&self, dispatcher_term: DispatcherTerm) -> impl Future<Output = ()> + Send + 'static {
        let mut written = self.0.written.subscribe();
        if written.borrow().dispatcher_term < dispatcher_term {
            self.put(|pending| pending.dispatcher_term = pending.dispatcher_term.max(Some(dispatcher_term)));
        }
        async move {
            if written.wait_for(|written| written.dispatcher_term >= dispatcher_term).await.is_err() {
                // The process is ending, and the term may not be on disk.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Stores the addresses of the other nodes.
    pub(crate) fn peers(&self, peers: Vec<NodeAddress>) {
        self.put(|pending| pending.peers = Some(peers));
    }

    /// Makes the versions that lack these rules refuse the data directory. They would take rows that they can't read for damage.
    pub(crate) fn require_rules(&self, rules: u16) {
        if self.0.required_rules.fetch_max(rules, Ordering::Relaxed) < rules {
            self.put(|pending| pending.required_rules = pending.required_rules.max(Some(rules)));
        }
    }

    /// Stores the encoded results that no dispatcher has committed yet.
    pub(crate) fn unsettled(&self, bytes: Vec<u8>) {
        self.put(|pending| pending.unsettled = Some(bytes));
    }

    /// The number of changes that are not written yet.
    #[must_use]
    pub(crate) fn depth(&self) -> u64 {
        let version = self.0.pending.lock().version;
        version.saturating_sub(self.0.written.borrow().version)
    }

    /// Completes once all earlier changes are written, or have failed.
    pub(crate) async fn flush(&self) {
        let version = self.0.pending.lock().version;
        let mut written = self.0.written.subscribe();
        // The thread ends only with the writer, which is borrowed here.
        let _ = written.wait_for(|written| written.version >= version).await;
    }

    fn put(&self, change: impl FnOnce(&mut Pending)) {
        let mut pending = self.0.pending.lock();
        change(&mut pending);
        pending.version += 1;
        self.0.changed.notify_one();
    }
}

impl Drop for StateWriter {
    fn drop(&mut self) {
        self.put(|pending| pending.closed = true);
    }
}

struct Writer {
    shared: Arc<Shared>,
    dir: Arc<Mutex<DataDir>>,
    folders: Folders,
    reserve: Arc<DiskReserve>,
}

impl Writer {
    fn run(self) {
        let mut done = 0;
        loop {
            let pending = {
                let mut pending = self.shared.pending.lock();
                self.shared.changed.wait_while(&mut pending, |pending| pending.version == done);
                let next = Pending { version: pending.version, closed: pending.closed, ..Pending::default() };
                std::mem::replace(&mut *pending, next)
            };
            let (version, closed) = (pending.version, pending.closed);
            self.write(pending);
            done = version;
            self.shared.written.send_modify(|written| written.version = version);
            if closed {
                return;
            }
        }
    }

    fn write(&self, pending: Pending) {
        let Pending { dispatcher_term, peers, unsettled, required_rules, .. } = pending;
        if let Some(rules) = required_rules
            && let Err(error) = self.update(|file| file.require_rules(rules))
        {
            tracing::debug!(error, "could not record the minimum required version in the data directory; trying again");
            self.shared.required_rules.store(0, Ordering::Relaxed);
        }
        if let Some(dispatcher_term) = dispatcher_term {
            // The peers are in the same file, so write both at once.
            let saved = self.update(|node| {
                node.dispatcher_term = node.dispatcher_term.max(dispatcher_term);
                if let Some(peers) = &peers {
                    node.peers.clone_from(peers);
                }
            });
            if let Err(error) = saved {
                self.reserve.write_failed(&format!("cannot save the highest dispatcher term: {error}"));
            }
            self.shared
                .written
                .send_modify(|written| written.dispatcher_term = written.dispatcher_term.max(dispatcher_term));
        } else if let Some(peers) = peers
            && let Err(error) = self.update(|node| node.peers.clone_from(&peers))
        {
            tracing::warn!(error, "could not save the addresses of the other nodes");
        }
        if let Some(bytes) = unsettled
            && let Err(error) = self.save_unsettled(&bytes)
        {
            tracing::warn!(%error, "could not save uncommitted job results");
        }
    }

    fn update(&self, change: impl Fn(&mut NodeFile)) -> Result<(), String> {
        let update = || self.dir.lock().update(&change);
        self.when_there_is_space(0, update, DataDirError::is_full_disk).map_err(|error| error.to_string())
    }

    fn save_unsettled(&self, bytes: &[u8]) -> io::Result<()> {
        let write = || write_atomically(&self.folders.unsettled(), bytes, 0o600);
        self.when_there_is_space(bytes.len() as u64, write, relais_journal::is_disk_full)
    }

    /// Repeats a write while the disk is full. That is safe even after a failed sync, because each try writes a new file.
    fn when_there_is_space<E>(
        &self,
        bytes: u64,
        write: impl Fn() -> Result<(), E>,
        is_disk_full: impl Fn(&E) -> bool,
    ) -> Result<(), E> {
        loop {
            match write() {
                Err(error) if is_disk_full(&error) && self.reserve.await_space(bytes + SMALL_FILE_BYTES) => {
                    std::thread::sleep(FULL_DISK_PAUSE);
                }
                written => return written,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use relais_protocol::ids::{Epoch, Generation, Incarnation, NodeId};

    fn dispatcher_term(epoch: u64) -> DispatcherTerm {
        DispatcherTerm { generation: Generation(0), epoch: Epoch(epoch) }
    }

    fn open(path: &std::path::Path) -> (Arc<Mutex<DataDir>>, StateWriter) {
        let dir = DataDir::open(path).unwrap();
        let (folders, dispatcher_term) = (dir.folders().clone(), dir.node().dispatcher_term);
        let dir = Arc::new(Mutex::new(dir));
        let reserve = Arc::new(DiskReserve::new(path.to_owned(), 0));
        (dir.clone(), StateWriter::open(dir, folders, reserve, dispatcher_term).unwrap())
    }

    #[tokio::test]
    async fn a_stalled_disk_delays_only_callers_that_wait() {
        let temp = tempfile::tempdir().unwrap();
        let (dir, writer) = open(temp.path());
        let peer =
            |n| NodeAddress::without_host(NodeId(n), n.to_string(), ([127, 0, 0, 1], 7800).into(), Incarnation(1));
        let (mut first, mut second) = {
            // The thread waits for this lock as it would for a disk.
            let _stalled = dir.lock();
            let mut waits = [1, 5, 3, 4].map(|epoch| writer.remember(dispatcher_term(epoch)).boxed());
            writer.peers(vec![peer(1)]);
            writer.peers(vec![peer(2)]);
            writer.unsettled(b"old".to_vec());
            writer.unsettled(b"new".to_vec());
            assert!(waits.iter_mut().all(|wait| wait.now_or_never().is_none()), "nothing is on disk yet");
            let [first, second, ..] = waits;
            (first, second)
        };
        (&mut first).await;
        (&mut second).await;
        writer.flush().await;
        assert_eq!(std::fs::read(temp.path().join("unsettled")).unwrap(), b"new");
        assert!(writer.remember(dispatcher_term(4)).now_or_never().is_some(), "a lower one needs no disk");
        drop((writer, dir));
        let stored = loop {
            // The thread releases the directory a moment later.
            if let Ok(dir) = DataDir::open(temp.path()) {
                break dir.node().clone();
            }
            tokio::task::yield_now().await;
        };
        assert_eq!((stored.dispatcher_term, stored.peers), (dispatcher_term(5), vec![peer(2)]));
    }

    #[tokio::test]
    async fn state_is_written_even_if_nobody_waits() {
        let temp = tempfile::tempdir().unwrap();
        let (dir, writer) = open(temp.path());
        drop(writer.remember(dispatcher_term(7)));
        writer.unsettled(Vec::new());
        writer.flush().await;
        assert_eq!(dir.lock().node().dispatcher_term, dispatcher_term(7));
        assert_eq!(std::fs::read(temp.path().join("unsettled")).unwrap(), b"");
    }
}
