//! Records the history of a run, and checks the properties of the replicated log as it runs: one entry per index, votes
//! that are kept, entries applied in order.

use super::leaders::Leaders;
use parking_lot::Mutex;
use relais_checkers::Violation;
use relais_checkers::history::{At, Digest, History};
use relais_journal::SharedLedger;
use relais_journal::{Applied, Changes, Checkpoint, JournalStatus, LoadError, Role, Rows, StateMachine};
use relais_protocol::ids::{Index, JobId, NodeId, RaftId};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::time::Instant;

/// The counts of a run.
#[derive(Clone, Debug, Default)]
pub struct Counts {
    /// The number of proposed records.
    pub proposals: u64,
    /// The number of acknowledged records.
    pub acknowledged: u64,
    /// The number of records with an unknown result.
    pub unknown: u64,
    /// The number of terms with a leader.
    pub leaders: u64,
    /// The number of restarts.
    pub restarts: u64,
    /// The number of installed snapshots.
    pub snapshots: u64,
    /// The number of damaged journals that were put aside.
    pub put_aside: u64,
    /// The number of committed voter changes.
    pub voters_changed: u64,
    /// The number of checked reads.
    pub reads: u64,
    /// The number of entries applied by all replicas.
    pub applied: u64,
    /// The number of entries purged from the log of the last leader.
    pub purged: u64,
    /// The number of faults of each kind.
    pub faults: BTreeMap<&'static str, u32>,
}

/// Observes all processes of a run.
pub(crate) struct Observer {
    began: Instant,
    /// The text of the trace, if requested.
    trace: Option<Mutex<String>>,
    seen: Mutex<Observations>,
}

#[derive(Default)]
struct Observations {
    entries: BTreeMap<Index, (u64, RaftId)>,
    leaders: Leaders,
    history: History,
    counts: Counts,
    broken: Vec<Violation>,
}

impl Observer {
    pub(crate) fn new(with_trace: bool) -> Self {
        Self { began: Instant::now(), trace: with_trace.then(Mutex::default), seen: Mutex::default() }
    }

    /// Adds a line to the trace, if there is one.
    pub(crate) fn say(&self, node: NodeId, what: impl FnOnce() -> String) {
        if let Some(trace) = &self.trace {
            let line = format!("{:>6} n{node} {}\n", self.now().0, what());
            trace.lock().push_str(&line);
        }
    }

    /// Returns the text of the trace.
    pub(crate) fn trace(&self) -> Option<String> {
        self.trace.as_ref().map(|trace| std::mem::take(&mut *trace.lock()))
    }

    /// Returns the time since the start of the run, in ms.
    pub(crate) fn now(&self) -> At {
        At(u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    /// Records a violation.
    pub(crate) fn report_violation(&self, property: &'static str, seen: String) {
        let seen = format!("at {} ms: {seen}", self.now().0);
        self.seen.lock().broken.push(Violation { property, seen });
    }

    /// Changes the counts.
    pub(crate) fn count(&self, add: impl FnOnce(&mut Counts)) {
        add(&mut self.seen.lock().counts);
    }

    /// Reads or changes the history.
    pub(crate) fn history<T>(&self, with: impl FnOnce(&mut History) -> T) -> T {
        with(&mut self.seen.lock().history)
    }

    /// Returns the jobs acknowledged so far.
    pub(crate) fn acknowledged(&self) -> Vec<JobId> {
        let seen = self.seen.lock();
        seen.history.submits.iter().filter_map(|submit| submit.acked.first().map(|(_, job)| *job)).collect()
    }

    /// Takes the observations.
    pub(crate) fn take(&self) -> (History, Counts, Vec<Violation>) {
        let mut seen = self.seen.lock();
        let leaders = seen.leaders.terms() as u64;
        seen.counts.leaders = leaders;
        (std::mem::take(&mut seen.history), seen.counts.clone(), std::mem::take(&mut seen.broken))
    }

    /// Records an entry that a replica applied.
    fn applied(&self, by: RaftId, index: Index, payload: &[u8]) {
        let mut hasher = DefaultHasher::new();
        payload.hash(&mut hasher);
        let hash = hasher.finish();
        let (known, first) = {
            let mut seen = self.seen.lock();
            seen.counts.applied += 1;
            *seen.entries.entry(index).or_insert((hash, by))
        };
        if known != hash {
            self.report_violation("committed-is-final", format!("{by} applied another entry {index} than {first} had"));
        }
    }

    /// Records the status of a journal.
    pub(crate) fn status(&self, status: &JournalStatus) {
        self.say(status.id.node(), || {
            let (voters, learners) = (&status.voters, &status.learners);
            format!(
                "{} {:?} term {} leader {:?} last {:?} committed {:?} voters {voters:?} {learners:?}",
                status.id, status.role, status.term, status.leader, status.last_log, status.committed
            )
        });
        if status.role == Role::Candidate {
            self.seen.lock().leaders.stands(status.term, status.id);
        }
        let leader = if status.role == Role::Leader { Some(status.id) } else { status.leader };
        let Some(leader) = leader else { return };
        let checked = self.seen.lock().leaders.leads(status.term, leader);
        if let Err(before) = checked {
            self.report_violation("votes-are-kept", format!("{leader} won term {} after {before}", status.term));
        }
    }

    /// Records a checkpoint of a replica.
    pub(crate) fn checkpoint(&self, node: NodeId, made: Checkpoint) {
        let digest = Digest { node, index: made.index, digest: made.hash.wrapping_add(made.rows.into()) };
        self.seen.lock().history.digests.push(digest);
    }
}

/// The ledger of a process, with an observer.
pub(crate) struct ObservedLedger {
    pub(crate) ledger: SharedLedger,
    observer: Arc<Observer>,
    id: RaftId,
    alive: Arc<AtomicBool>,
    /// The last applied index (0 after a load), and the number of loads.
    last: Mutex<(Index, u32)>,
}

impl ObservedLedger {
    pub(crate) fn new(ledger: SharedLedger, observer: Arc<Observer>, id: RaftId, alive: Arc<AtomicBool>) -> Self {
        Self { ledger, observer, id, alive, last: Mutex::default() }
    }
}

impl StateMachine for ObservedLedger {
    fn apply(&self, index: Index, payload: &[u8]) -> Applied {
        if self.alive.load(Ordering::Acquire) {
            self.observer.applied(self.id, index, payload);
            let before = std::mem::replace(&mut self.last.lock().0, index);
            if before >= index {
                self.observer
                    .report_violation("applied-in-order", format!("{} applied {index} after {before}", self.id));
            }
        }
        self.ledger.apply(index, payload)
    }

    fn drain_changes(&self) -> Arc<Changes> {
        self.ledger.drain_changes()
    }

    fn drained(&self) {
        self.ledger.drained();
    }

    fn pending_bytes(&self) -> usize {
        self.ledger.pending_bytes()
    }

    fn load(&self, rows: Arc<dyn Rows>) -> Result<(), LoadError> {
        let loads = {
            let mut last = self.last.lock();
            *last = (Index(0), last.1 + 1);
            last.1
        };
        // The first load is the start.
        self.observer.count(|counts| counts.snapshots += u64::from(loads > 1));
        self.ledger.load(rows)
    }
}
