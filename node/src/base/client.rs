//! Sends requests to the dispatcher, wherever it is, and to the next one when it dies: proposals, linearizable reads,
//! and the leases of external workers.

mod bulk;
mod guards;
mod leases;
mod submits;
mod workers;

use crate::base::lost_journals::LostJournals;
use crate::base::node::Node;
use crate::base::replica::Replica;
use crate::base::shortages::Shortages;
use parking_lot::Mutex;
use relais_core::dispatcher::Rejection;
use relais_host::failure::{DispatcherUnavailable, ProposeFailed};
use relais_journal::Journal;
use relais_protocol::access::guard::Guard;
use relais_protocol::codec;
use relais_protocol::ids::{Index, NodeId};
use relais_protocol::message::{Call, ProposeCall, Reply};
use relais_protocol::record::{Committed, Outcomes, RECORD_BYTES_MAX, Record, split};
use relais_transport::Purpose;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, sleep, timeout_at};

/// Sends requests to the dispatcher.
pub(crate) struct DispatcherClient {
    node: Arc<Node>,
    shortages: Arc<Shortages>,
    replica: Arc<Replica>,
    lost_journals: Arc<LostJournals>,
    reads: ReadBarrier,
    submits: submits::Submits,
    lease_permits: Semaphore,
    workers: Mutex<workers::SeenWorkers>,
}

impl DispatcherClient {
    /// Creates the service. It does nothing until its methods are called.
    #[must_use]
    pub(crate) fn new(
        node: Arc<Node>,
        shortages: Arc<Shortages>,
        replica: Arc<Replica>,
        lost_journals: Arc<LostJournals>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node,
            shortages,
            replica,
            lost_journals,
            reads: ReadBarrier::default(),
            submits: submits::Submits::default(),
            lease_permits: Semaphore::new(leases::REQUESTS_MAX),
            workers: Mutex::default(),
        })
    }
}

/// How long a request is held while there is no dispatcher, on a local network.
const HOLD_LIMIT: Duration = Duration::from_secs(3);
/// The line of an office can be slow although its round trip is short. This is about half a megabit a second.
const SLOW_UPLOAD_BYTES_PER_MS: u64 = 64;
/// The pause before it is tried again.
pub(crate) const PAUSE: Duration = Duration::from_millis(10);
/// Time for a read to learn the commit index, and to apply the entries up to it.
const READ_LIMIT: Duration = Duration::from_secs(2);
/// The reason for [`Rejection::TooNew`].
const TOO_NEW: &str = "some nodes can't read this yet; upgrade all nodes, then run `relais cluster upgrade --finish`";

type Waiting = oneshot::Sender<Result<(), DispatcherUnavailable>>;

/// Reads that wait for the commit index of the dispatcher. Reads that come during a request wait for the next one,
/// which serves all of them.
#[derive(Default)]
struct ReadBarrier {
    waiting: Mutex<(Vec<Waiting>, bool)>,
}

/// Appends the result of the next entry.
fn append(all: &mut Committed, next: Committed) {
    all.index = next.index;
    all.outcomes.epoch = next.outcomes.epoch;
    all.outcomes.each.extend(next.outcomes.each);
}

/// A node without a vote can't tell whether the cluster is down or its own line is. So it must not suggest a recovery.
fn why_non_voter_hears_none(silent_voters: &[String]) -> String {
    let cause = match silent_voters {
        [] => "this node can't reach a dispatcher".to_owned(),
        names => format!("this node can't reach a dispatcher, and has no connection to {}", names.join(" and ")),
    };
    format!(
        "{cause}; check this node's network connection, and run `relais cluster status` on a voter to see whether the cluster \
         is healthy"
    )
}

impl DispatcherClient {
    /// Returns until when a request is held that comes now, while there is no dispatcher.
    pub(crate) fn hold_until(&self) -> Instant {
        Instant::now() + self.node.network.limit(HOLD_LIMIT)
    }

    /// Returns the time that records need to get to the dispatcher, and from there to the voters.
    fn transfer_time(&self, records: &[Record]) -> Duration {
        let round_trip = self.node.network.round_trip();
        if round_trip.ms() == 0 && !self.node.is_worker_only {
            return Duration::ZERO;
        }

        let bytes = codec::encoded_len(records);
        let upload_ms = if self.node.is_worker_only { bytes as u64 / SLOW_UPLOAD_BYTES_PER_MS } else { 0 };
        Duration::from_millis(upload_ms + 2 * round_trip.transfer_ms(bytes))
    }

    /// Commits records, in as many entries as they need. Each entry has the time limit of a single request.
    pub(crate) async fn propose(self: Arc<Self>, records: Vec<Record>) -> Result<Committed, ProposeFailed> {
        self.propose_guarded(Guard::default(), records).await
    }

    /// Like [`DispatcherClient::propose`], with a guard in each entry.
    async fn propose_guarded(self: Arc<Self>, guard: Guard, records: Vec<Record>) -> Result<Committed, ProposeFailed> {
        let parts: Vec<Vec<Record>> = split(records).into_iter().map(|part| guards::guard_all(&guard, part)).collect();
        // Only a part with a single record, and perhaps its guard and its entry in the audit trail, can be too long.
        let short = parts.iter().filter(|part| part.len() <= 3);
        let mut bytes = short.map(|part| part.iter().map(codec::encoded_len).sum::<usize>());
        if let Some(bytes) = bytes.find(|bytes| *bytes > RECORD_BYTES_MAX) {
            return Err(ProposeFailed::TooLong(bytes));
        }
        let mut all = Committed { index: Index(0), outcomes: Outcomes::default() };
        for part in parts {
            append(&mut all, self.propose_entry(part).await?);
        }
        Ok(all)
    }

    async fn propose_entry(self: &Arc<Self>, records: Vec<Record>) -> Result<Committed, ProposeFailed> {
        let deadline = self.hold_until() + self.transfer_time(&records);
        loop {
            if !self.shortages.space().takes(&records) {
                return Err(ProposeFailed::DiskFull);
            }
            let mut changed = self.node.election.changed();
            let result = tokio::select! {
                result = timeout_at(deadline, self.try_propose(&records)) => result,
                // The node that was asked is no longer the dispatcher. An answer may never come.
                () = changed.dispatcher_changes() => Ok(None),
                () = self.shortages.until_refused(&records) => return Err(ProposeFailed::DiskFull),
            };
            match result {
                Ok(Some(Reply::Committed { index, mut outcomes })) => {
                    guards::remove_outcomes(&records, &mut outcomes.each);
                    return Ok(Committed { index, outcomes });
                }
                Ok(Some(Reply::Refused(why))) => return Err(ProposeFailed::Refused(why)),
                Ok(_) if Instant::now() < deadline => sleep(PAUSE).await,
                Ok(_) => return Err(ProposeFailed::NoDispatcher(self.why_no_dispatcher())),
                Err(_) => return Err(self.why_no_answer()),
            }
        }
    }

    /// Explains why a request that was sent got no answer in time.
    fn why_no_answer(&self) -> ProposeFailed {
        let view = self.node.election.view();
        let is_heard =
            |node: &NodeId| *node == self.node.id || self.node.transport().is_some_and(|net| net.is_connected(*node));
        match view.dispatcher.filter(is_heard) {
            Some(dispatcher) => ProposeFailed::TimedOut(self.node.name_of(dispatcher)),
            None => ProposeFailed::NoDispatcher(self.why_no_dispatcher()),
        }
    }

    /// Sends the records to the current dispatcher once. To repeat it is harmless, because the records have ids.
    async fn try_propose(self: &Arc<Self>, records: &[Record]) -> Option<Reply> {
        let dispatcher = self.node.election.view().dispatcher?;
        if dispatcher == self.node.id {
            return Some(self.propose_here(records.to_vec()).await);
        }
        self.node.counters.forwarded.fetch_add(1, Ordering::Relaxed);
        let call = codec::encode_packed(codec::FORMAT, &ProposeCall::Propose(records));
        self.node.request(dispatcher, Purpose::Records, call.into(), HOLD_LIMIT + self.transfer_time(records)).await
    }

    /// Commits the records of one entry, if this node is the dispatcher.
    pub(crate) async fn propose_here(&self, records: Vec<Record>) -> Reply {
        match self.node.dispatcher.propose(records).await {
            Ok(Committed { index, outcomes }) => Reply::Committed { index, outcomes },
            Err(rejection) => self.reply_of(rejection),
        }
    }

    fn reply_of(&self, rejection: Rejection) -> Reply {
        match rejection {
            Rejection::NotDispatcher => Reply::NotDispatcher(self.node.election.view().dispatcher),
            Rejection::Unknown => Reply::Unknown,
            Rejection::Full => Reply::Failed("a majority of the voters are low on disk space".to_owned()),
            Rejection::TooLong => Reply::Refused("a record is too large for the journal".to_owned()),
            Rejection::TooNew => Reply::Refused(TOO_NEW.to_owned()),
        }
    }

    /// Waits until the local ledger has everything that was committed before the call.
    pub(crate) async fn wait_until_fresh(self: Arc<Self>) -> Result<(), DispatcherUnavailable> {
        let (tx, rx) = oneshot::channel();
        let first = {
            let mut waiting = self.reads.waiting.lock();
            waiting.0.push(tx);
            !std::mem::replace(&mut waiting.1, true)
        };
        if first {
            let client = self.clone();
            self.node.runtime.spawn(async move { client.answer_waiting_reads().await });
        }
        rx.await.unwrap_or_else(|_| Err(DispatcherUnavailable("the node is stopping".to_owned())))
    }

    async fn answer_waiting_reads(self: Arc<Self>) {
        loop {
            let readers = {
                let mut waiting = self.reads.waiting.lock();
                if waiting.0.is_empty() {
                    waiting.1 = false;
                    return;
                }
                std::mem::take(&mut waiting.0)
            };
            let result = self.catch_up().await;
            if result.is_ok() {
                self.node.election.note_fresh();
            }
            for waiter in readers {
                // The caller may have gone.
                let _ = waiter.send(result.clone());
            }
        }
    }

    async fn catch_up(&self) -> Result<(), DispatcherUnavailable> {
        let deadline = Instant::now() + self.node.network.limit(READ_LIMIT);
        let failed = || DispatcherUnavailable(self.why_no_dispatcher());
        loop {
            let dispatcher = self.node.election.view().dispatcher.ok_or_else(failed)?;
            if self.replica.is_overtaken() {
                // The index of another history says nothing about this ledger.
                return Err(failed());
            }
            let index = if dispatcher == self.node.id {
                self.read_index_here().await
            } else {
                match timeout_at(deadline, self.node.call(dispatcher, &Call::ReadIndex, READ_LIMIT)).await {
                    Ok(Some(Reply::ReadIndex(index))) => Some(index),
                    _ => None,
                }
            };
            if let (Some(index), Some(journal)) = (index, self.node.journal()) {
                let applied = timeout_at(deadline, journal.wait_applied(index)).await;
                return applied.map_err(|_| failed())?.map_err(|_| failed());
            }
            if Instant::now() >= deadline {
                return Err(failed());
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns the commit index, if this node is the dispatcher.
    pub(crate) async fn read_index_here(&self) -> Option<Index> {
        if !self.node.election.view().is_dispatcher {
            return None;
        }
        self.node.journal()?.read_index().await.ok()
    }

    /// Explains why there is no dispatcher.
    pub(crate) fn why_no_dispatcher(&self) -> String {
        if let Some(reason) = self.replica.history.reason() {
            return reason;
        }
        let view = self.node.election.view();
        let voters = view.voters.len();
        if voters == 0 {
            return self.lost_journals.why_no_journal();
        }
        if let Some(lost) = self.lost_journals.why_no_majority() {
            return lost;
        }

        let is_silent = |voter: &&NodeId| {
            **voter != self.node.id && self.node.transport().is_some_and(|net| !net.is_connected(**voter))
        };
        let silent: Vec<String> = view.voters.iter().filter(is_silent).map(|voter| self.node.name_of(*voter)).collect();
        if view.is_non_voter() {
            return why_non_voter_hears_none(&silent);
        }

        let heard = view.heard_voters + usize::from(view.is_voter);
        if heard * 2 > voters {
            let or_cut_off = if silent.is_empty() {
                String::new()
            } else {
                format!(", unless this node is the only one that has lost contact with {}", silent.join(" and "))
            };
            return format!("{heard} of {voters} voters can reach each other; an election is under way{or_cut_off}");
        }
        let next = match silent.is_empty() {
            true => "start the other voters, or repair the network between them".to_owned(),
            false => format!(
                "start {}, or repair the network; if a majority is permanently lost, run `relais cluster recover --lost {}`",
                silent.join(" and "),
                silent.join(",")
            ),
        };
        format!("only {heard} of {voters} voters can reach each other, but a majority is needed; {next}")
    }
}
