//! Sorts and joins the requests that a leader has [sent ahead](super::append_stream).
//!
//! The log syncs the entries of each request by themselves. If requests come faster than the disk syncs, those that wait are
//! passed on as one. A short request can also overtake a long one, which another thread decodes.

use crate::log::Log;
use crate::raft::Raft;
use crate::raft::rpc::{Appended, Response};
use crate::type_config::TypeConfig;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout_at};

/// How long a request waits for one that it has overtaken. Then openraft refuses it, and the leader sends both again.
const GAP_TIME_MAX: Duration = Duration::from_millis(20);

type Append = AppendEntriesRequest<TypeConfig>;

/// The requests with entries that wait for openraft.
#[derive(Default)]
pub(crate) struct AppendQueue {
    /// In the order of the log.
    waiting: Mutex<VecDeque<(Append, oneshot::Sender<Response>)>>,
    arrived: Notify,
    /// Its holder passes requests to openraft, also those of other callers.
    turn: tokio::sync::Mutex<()>,
}

impl AppendQueue {
    /// Returns openraft's response to a request. A success means that its entries are synced.
    pub(crate) async fn append(&self, raft: &Raft, log: &Log, request: Append) -> Response {
        let mut answer = self.add(request);
        let _turn = tokio::select! {
            biased;
            Ok(response) = &mut answer => return response,
            turn = self.turn.lock() => turn,
        };

        loop {
            match answer.try_recv() {
                Ok(response) => return response,
                Err(TryRecvError::Closed) => return Response::Failed("the request was cancelled".to_owned()),
                Err(TryRecvError::Empty) => self.pass_on(raft, log).await,
            }
        }
    }

    fn add(&self, request: Append) -> oneshot::Receiver<Response> {
        let (reply, answer) = oneshot::channel();
        let mut waiting = self.waiting.lock();
        let place = waiting.partition_point(|(other, _)| other.prev_log_id <= request.prev_log_id);
        waiting.insert(place, (request, reply));
        self.arrived.notify_waiters();
        answer
    }

    async fn pass_on(&self, raft: &Raft, log: &Log) {
        self.wait_for_overtaken(log).await;
        let Some((joined, replies)) = self.take_joined() else { return };
        let result = raft.append_entries(joined).await.map(Appended::from);

        for reply in replies {
            // A refusal holds for all parts: a log that lacks an entry of the leader also lacks its later ones.
            let response = match &result {
                Ok(appended) => Response::Append(*appended),
                Err(error) => Response::Failed(error.to_string()),
            };
            // The connection may have ended.
            let _ = reply.send(response);
        }
    }

    async fn wait_for_overtaken(&self, log: &Log) {
        let deadline = Instant::now() + GAP_TIME_MAX;
        loop {
            let arrived = self.arrived.notified();
            if !self.first_is_early(log) || timeout_at(deadline, arrived).await.is_err() {
                return;
            }
        }
    }

    /// A new leader also leaves gaps, while it searches for the end of this log. Its requests must not wait.
    fn first_is_early(&self, log: &Log) -> bool {
        let Some(last) = log.last() else { return false };
        let waiting = self.waiting.lock();
        waiting
            .front()
            .is_some_and(|(first, _)| first.vote.leader_id == last.leader_id && first.prev_log_id > Some(last))
    }

    /// Takes the first request and all that continue it.
    fn take_joined(&self) -> Option<(Append, Vec<oneshot::Sender<Response>>)> {
        let mut waiting = self.waiting.lock();
        let (mut joined, reply) = waiting.pop_front()?;
        let mut replies = vec![reply];

        while let Some((next, reply)) = waiting.pop_front_if(|(next, _)| continues(next, &joined)) {
            joined.entries.extend(next.entries);
            joined.leader_commit = joined.leader_commit.max(next.leader_commit);
            replies.push(reply);
        }
        Some((joined, replies))
    }
}

fn continues(next: &Append, earlier: &Append) -> bool {
    next.vote == earlier.vote && next.prev_log_id == earlier.entries.last().map(|entry| entry.log_id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::type_config::Entry;
    use crate::types::{Vote, log_id};
    use openraft::EntryPayload;

    /// A request of the leader of `term` with one entry.
    fn request(term: u64, index: u64) -> Append {
        let at = |index| log_id(1, 1, index);
        let entries = vec![Entry { log_id: at(index), payload: EntryPayload::Blank }];
        Append { vote: Vote::new(term, 1), prev_log_id: Some(at(index - 1)), entries, leader_commit: None }
    }

    #[test]
    fn only_consecutive_requests_of_one_leader_are_joined() {
        let queue = AppendQueue::default();
        for (term, index) in [(1, 3), (1, 6), (1, 2), (2, 7), (1, 4)] {
            drop(queue.add(request(term, index)));
        }

        let indexes = |(joined, _): (Append, _)| joined.entries.iter().map(|entry| entry.log_id.index).collect();
        let taken: Vec<Vec<u64>> = std::iter::from_fn(|| queue.take_joined()).map(indexes).collect();
        assert_eq!(taken, [vec![2, 3, 4], vec![6], vec![7]]);
    }
}
