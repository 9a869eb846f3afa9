//! Sends the single submits that wait at this node to the dispatcher in one call, and answers them together. A call
//! wakes four threads on two nodes, which costs more than a small job itself.

use super::{DispatcherClient, guards};
use parking_lot::Mutex;
use relais_host::failure::ProposeFailed;
use relais_protocol::access::guard::Guard;
use relais_protocol::codec;
use relais_protocol::record::{BATCH_BYTES_MAX, Committed, Outcomes, Record};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};

/// With fewer calls than this under way, a submit waits for no other one. A submit that waits here can miss the next journal
/// entry, so a lower number makes more and smaller entries.
const CALLS_AT_ONCE: usize = 8;
/// Otherwise it waits for the end of a call, but no longer than this.
const GATHER_TIME_MAX: Duration = Duration::from_millis(1);
/// The submits of one call.
const SUBMITS_MAX: usize = 200;
/// A longer submit has a call of its own. So all submits of a call fit into one journal entry.
const SUBMIT_BYTES_MAX: usize = BATCH_BYTES_MAX / (SUBMITS_MAX + 1);

type Answer = Result<Committed, ProposeFailed>;
/// The submits of one call. It is empty once they are sent.
type Gathered = Mutex<Vec<((Guard, Record), oneshot::Sender<Answer>)>>;

/// The submits that wait for a call.
pub(super) struct Submits {
    /// Belongs to the task that will send it. If that task is dropped, its submits get an error.
    open: Mutex<Weak<Gathered>>,
    calls: Semaphore,
}

impl Default for Submits {
    fn default() -> Self {
        Self { open: Mutex::default(), calls: Semaphore::new(CALLS_AT_ONCE) }
    }
}

impl Submits {
    /// Adds a submit to the next call. Returns that call if it is new: then the caller must send it.
    fn add(&self, submit: (Guard, Record), reply: oneshot::Sender<Answer>) -> Option<Arc<Gathered>> {
        let mut open = self.open.lock();
        if let Some(gathered) = open.upgrade() {
            let mut submits = gathered.lock();
            if (1..SUBMITS_MAX).contains(&submits.len()) {
                submits.push((submit, reply));
                return None;
            }
        }
        let new = Arc::new(Mutex::new(vec![(submit, reply)]));
        *open = Arc::downgrade(&new);
        Some(new)
    }
}

impl DispatcherClient {
    /// Commits one record. A short submit may share its call with others.
    pub(crate) async fn propose_one(self: Arc<Self>, guard: Guard, record: Record) -> Answer {
        if !matches!(record, Record::Submit(_)) || codec::encoded_len(&record) > SUBMIT_BYTES_MAX {
            // On the heap, because each request carries this future with it.
            return Box::pin(self.propose_guarded(guard, vec![record])).await;
        }
        let (reply, answer) = oneshot::channel();
        if let Some(gathered) = self.submits.add((guard, record), reply) {
            tokio::spawn(self.send_together(gathered));
        }
        answer.await.unwrap_or_else(|_| Err(ProposeFailed::NoDispatcher("the node is stopping".to_owned())))
    }

    async fn send_together(self: Arc<Self>, gathered: Arc<Gathered>) {
        let _turn = tokio::time::timeout(GATHER_TIME_MAX, self.submits.calls.acquire()).await;
        let submits = std::mem::take(&mut *gathered.lock());
        let (records, replies): (Vec<_>, Vec<_>) = submits.into_iter().unzip();
        if self.node.election.view().dispatcher.is_some_and(|dispatcher| dispatcher != self.node.id) {
            // The call itself counts as one.
            self.node.counters.forwarded.fetch_add(records.len() as u64 - 1, Ordering::Relaxed);
        }
        let answers = match self.propose_entry(guards::guard_each(&records)).await {
            Ok(committed) => apart(committed).map(Ok).collect(),
            // The reason may lie in one of them, and nothing was stored.
            Err(ProposeFailed::Refused(_)) if records.len() > 1 => {
                let alone = |(guard, record): (Guard, Record)| self.clone().propose_guarded(guard, vec![record]);
                futures::future::join_all(records.into_iter().map(alone)).await
            }
            Err(failed) => vec![Err(failed); records.len()],
        };
        for (reply, answer) in replies.into_iter().zip(answers) {
            // The client may have disconnected.
            let _ = reply.send(answer);
        }
    }
}

/// Returns the result of each record.
fn apart(committed: Committed) -> impl Iterator<Item = Committed> {
    let Committed { index, outcomes: Outcomes { epoch, each } } = committed;
    each.into_iter().map(move |outcome| Committed { index, outcomes: Outcomes { epoch, each: vec![outcome] } })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(submits: &Submits) -> Option<Arc<Gathered>> {
        submits.add((Guard::default(), Record::Tick), oneshot::channel().0)
    }

    #[test]
    fn a_call_takes_submits_until_it_is_full_or_sent() {
        let submits = Submits::default();
        let first = add(&submits).unwrap();
        assert!((1..SUBMITS_MAX).all(|_| add(&submits).is_none()));
        let second = add(&submits).unwrap();
        assert_eq!((first.lock().len(), second.lock().len()), (SUBMITS_MAX, 1));
        second.lock().clear();
        assert!(add(&submits).is_some());
    }

    #[test]
    fn submits_do_not_wait_for_a_task_that_is_gone() {
        let (submits, (reply, mut answer)) = (Submits::default(), oneshot::channel());
        drop(submits.add((Guard::default(), Record::Tick), reply));
        assert!(matches!(answer.try_recv(), Err(oneshot::error::TryRecvError::Closed)));
        assert!(add(&submits).is_some());
    }
}
