//! Returns a node to the cluster whose journal follows an older history: the dispatcher merges the changes that only
//! this node has, then the node starts again with an empty journal.
//!
//! ```text
//!   a higher history is known ─► no dispatching and no reads here; the worker continues until its lease ends
//!     ─► ask the dispatcher for its lineage ─► export the changes since the common point to a file
//!     ─► the dispatcher merges them chunk by chunk ─► an empty journal with the next raft id
//!     ─► the worker reports to the new dispatcher
//! ```
//!
//! Every step can be repeated: merging twice changes nothing.

use crate::base::election::ElectionView;
use crate::base::node::Node;
use crate::base::replica::Replica;
use crate::cluster::secret_keys::SecretKeys;
use relais_journal::{Fork, Journal, Role};
use relais_protocol::cluster::history::{Stamp, common_point};
use relais_protocol::cluster::merge::{Merge, Merged};
use relais_protocol::codec;
use relais_protocol::ids::{DispatcherTerm, Generation, NodeId};
use relais_protocol::message::{CALL_BYTES_MAX, Call, Reply};
use relais_protocol::record::{Outcome, Record};
use std::fs::{File, OpenOptions};
use std::io::{BufReader, BufWriter, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Returns this node to a higher history.
pub(crate) struct Rejoin {
    node: Arc<Node>,
    keys: Arc<SecretKeys>,
    replica: Arc<Replica>,
}

impl Rejoin {
    /// Creates the service. It does nothing until its methods are called.
    #[must_use]
    pub(crate) fn new(node: Arc<Node>, replica: Arc<Replica>, keys: Arc<SecretKeys>) -> Arc<Self> {
        Arc::new(Self { node, keys, replica })
    }
}

/// Interval between checks for a higher history.
const INTERVAL: Duration = Duration::from_millis(100);
/// The pause after a failed attempt.
const PAUSE: Duration = Duration::from_millis(500);
/// Time for the dispatcher to send its lineage. It is short, because a request that an outage swallowed must be repeated before
/// the dispatcher gives up on this node's jobs.
const LINEAGE_LIMIT: Duration = Duration::from_secs(2);
/// Time for the dispatcher to merge one chunk.
const MERGE_LIMIT: Duration = Duration::from_secs(10);
/// Time to apply the last entries of this node's own history.
const SETTLE_LIMIT: Duration = Duration::from_secs(5);
/// Interval between checks whether they are applied.
const SETTLE_PAUSE: Duration = Duration::from_millis(10);

/// Reads the next chunk of an export file.
fn next_chunk(file: &mut impl Read) -> std::io::Result<Merge> {
    let mut length = [0; 8];
    file.read_exact(&mut length)?;
    let length = usize::try_from(u64::from_be_bytes(length)).unwrap_or(usize::MAX);
    if length > CALL_BYTES_MAX {
        return Err(std::io::Error::other("a chunk is too long"));
    }
    let mut bytes = vec![0; length];
    file.read_exact(&mut bytes)?;
    codec::decode(codec::FORMAT, &bytes, CALL_BYTES_MAX).map_err(std::io::Error::other)
}

/// Waits until a sole voter has applied its whole log: entries in flight may have been acknowledged.
async fn wait_until_all_is_applied(journal: &dyn Journal) {
    loop {
        {
            let status = journal.status();
            let status = status.borrow();
            let last = status.last_log.map(|at| at.index);
            if status.role == Role::Leader && last == status.applied.map(|index| index.0) {
                return;
            }
        }
        sleep(SETTLE_PAUSE).await;
    }
}

impl Rejoin {
    /// Rejoins whenever a higher history is known, as long as the node runs.
    pub(crate) async fn run(self: Arc<Self>) {
        let is_behind = |view: &ElectionView| {
            self.replica.history.follows().is_some_and(|follows| view.dispatcher_term.generation > follows)
        };
        loop {
            self.node.next_check_if(INTERVAL, is_behind).await;
            let view = self.node.election.view();
            let other = view.dispatcher.filter(|node| *node != self.node.id);
            let Some(dispatcher) = other.filter(|_| is_behind(&view)) else { continue };
            self.replica.history.set_rejoining(Some(
                "this node is rejoining the cluster; the dispatcher is merging the changes that exist only on this node",
            ));
            let result = self.clone().rejoin(dispatcher, view.dispatcher_term).await;
            self.replica.history.set_rejoining(None);
            if let Err(why) = result {
                tracing::warn!(why, "could not rejoin the cluster; trying again");
                sleep(PAUSE).await;
            }
        }
    }

    async fn rejoin(self: Arc<Self>, dispatcher: NodeId, dispatcher_term: DispatcherTerm) -> Result<(), String> {
        let _guard = self.replica.change.lock().await;
        let journal = self.node.journal().ok_or("the journal has not started")?;
        let follows = self.replica.history.follows();
        if follows.is_none_or(|own| own >= dispatcher_term.generation) {
            // A takeover has held the lock. Now the other node has to rejoin.
            return Ok(());
        }

        tracing::warn!(%dispatcher, %dispatcher_term, ?follows, "the dispatcher has a newer journal history; rejoining \
            the cluster");
        self.settle(&*journal, dispatcher_term).await?;
        let (from, since) = self.common_point_with(dispatcher).await?;
        let exported_up_to = self.node.ledger.own().applied();
        let file = self.node.folders.path().join(format!("heal-{}-{}", from.generation, from.epoch));
        let (rejoin, path) = (self.clone(), file.clone());
        let written = tokio::task::spawn_blocking(move || rejoin.export(&path, from, since)).await;
        let chunks = written.map_err(|e| e.to_string())?.map_err(|e| format!("the export can't be written: {e}"))?;
        // The rows may be sealed with a key that only this side has.
        self.keys.spread([dispatcher].into()).await?;
        let merged = self.send_export(dispatcher, &file).await?;
        // A batch that was on its way to the journal when this node resigned is still acknowledged.
        if self.node.ledger.own().applied() != exported_up_to {
            return Err("this node applied more journal entries after exporting its changes".to_owned());
        }
        std::fs::rename(&file, file.with_extension("done")).map_err(|e| format!("the export can't be renamed: {e}"))?;
        tracing::warn!(chunks, jobs = merged.jobs, duplicates = merged.duplicates, aliases = merged.aliases,
            conflicts = merged.conflicts, file = %file.with_extension("done").display(),
            "the dispatcher merged the changes that existed only on this node");
        let number = Replica::next_journal_number(&*journal);
        let held = self.replica.history.hold();
        let id = journal.reset(number).await.map_err(|error| error.to_string())?;
        self.replica.record_journal().await?;
        drop(held);
        tracing::warn!(journal = %id, "rejoined with an empty journal");
        Ok(())
    }

    /// Applies all entries that may have been acknowledged here, so that they are exported.
    ///
    /// A sole voter commits the end of its log when it leads again. If this node was one of several voters, and an
    /// operator has recovered the cluster without it, the end of its log may be acknowledged and in no other journal.
    /// It becomes a history of its own, far below the current one. In a pair, the end of the log is either in the other
    /// journal, too, or was never acknowledged. No term begins here meanwhile, because a higher history is known.
    async fn settle(&self, journal: &dyn Journal, dispatcher_term: DispatcherTerm) -> Result<(), String> {
        let status = journal.status().borrow().clone();
        let own = Generation(self.replica.history.follows().unwrap_or_default().0 + 1);
        let is_sole = status.voters.len() == 1 && status.voters.contains(&status.id);
        let has_tail = status.last_log.map(|at| at.index) != status.applied.map(|index| index.0);
        let is_one_of_many = status.voters.contains(&status.id) && status.voters.len() > 2;
        if has_tail && is_one_of_many && own < dispatcher_term.generation {
            let number = Replica::next_journal_number(journal);
            let _held = self.replica.history.hold();
            journal.fork(Fork { generation: own, journal: number }).await.map_err(|error| error.to_string())?;
            self.replica.record_journal().await?;
        } else if !is_sole {
            return Ok(());
        }
        if journal.status().borrow().role != Role::Leader {
            journal.campaign().await.map_err(|error| error.to_string())?;
        }
        let settled = timeout(SETTLE_LIMIT, wait_until_all_is_applied(journal)).await;
        settled.map_err(|_| "timed out while applying the remaining entries in this node's journal".to_owned())
    }

    /// Returns the dispatcher term of this ledger, and the last point that it has in common with the dispatcher's
    /// ledger.
    async fn common_point_with(&self, dispatcher: NodeId) -> Result<(DispatcherTerm, Stamp), String> {
        let answer = self.node.call(dispatcher, &Call::Lineage, self.node.network.limit(LINEAGE_LIMIT)).await;
        let Some(Reply::Lineage { lineage: theirs, applied: reached }) = answer else {
            return Err("the dispatcher did not send its list of histories".to_owned());
        };
        let ledger = self.node.ledger.own();
        Ok((ledger.dispatcher_term(), common_point((ledger.lineage(), ledger.applied()), (&theirs, reached))))
    }

    /// Writes the rows that changed here after `since` to a file, as records that merge them, each with its length in
    /// front. Returns the number of records. The file is on stable storage then.
    fn export(&self, path: &Path, from: DispatcherTerm, since: Stamp) -> std::io::Result<u64> {
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
        let mut out = BufWriter::new(file);
        let (mut cursor, mut chunks) = (None, 0);
        loop {
            let ledger = self.node.ledger.own();
            let (chunk, now) = (ledger.export_since(since, cursor.as_ref()), ledger.now());
            drop(ledger);
            let last = chunk.next.is_none();
            cursor = chunk.next;
            let bytes = codec::encode(codec::FORMAT, &Merge { from, since, rows: chunk.rows, last, now });
            out.write_all(&(bytes.len() as u64).to_be_bytes())?;
            out.write_all(&bytes)?;
            chunks += 1;
            if last {
                break;
            }
        }
        out.into_inner().map_err(std::io::IntoInnerError::into_error)?.sync_all()?;
        File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()?;
        Ok(chunks)
    }

    async fn send_export(self: &Arc<Self>, dispatcher: NodeId, path: &PathBuf) -> Result<Merged, String> {
        let read = |error: std::io::Error| format!("the export can't be read: {error}");
        let mut file = BufReader::new(File::open(path).map_err(read)?);
        let mut total = Merged::default();
        loop {
            let merge = next_chunk(&mut file).map_err(read)?;
            let last = merge.last;
            let call = Call::Propose(vec![Record::Merge(Box::new(merge))]);
            match self.node.call(dispatcher, &call, MERGE_LIMIT).await {
                Some(Reply::Committed { outcomes, .. }) => match outcomes.each.first() {
                    Some(Outcome::Merged(merged)) => {
                        total.jobs += merged.jobs;
                        total.duplicates += merged.duplicates;
                        total.aliases += merged.aliases;
                        total.conflicts += merged.conflicts;
                    }
                    other => return Err(format!("the dispatcher did not merge the export: {other:?}")),
                },
                other => return Err(format!("the dispatcher did not accept the export: {other:?}")),
            }
            if last {
                return Ok(total);
            }
        }
    }
}
