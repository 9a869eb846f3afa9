//! Sends a leader's entries to one peer.
//!
//! A distant voter gets new entries before it has acknowledged the earlier ones, which saves half a round trip on average. Other
//! peers get one request at a time, so entries that arrive meanwhile share the next request.

use crate::log::memory_index::payload_bytes;
use crate::raft::learner_throttle::LearnerThrottle;
use crate::raft::peer_link::{CALL_TIMEOUT, CallError, PeerLink};
use crate::raft::rpc::{Appended, Request, Response};
use crate::type_config::TypeConfig;
use crate::types::{LogId, Vote};
use futures::future::BoxFuture;
use futures::stream::{Fuse, FuturesOrdered};
use futures::{FutureExt, Stream, StreamExt};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// No entries are sent ahead while this many requests or bytes are in flight.
const REQUESTS_MAX: usize = 32;
const BYTES_MAX: usize = 512 << 10;

type Append = AppendEntriesRequest<TypeConfig>;

/// A request and its outcome.
struct Answered {
    previous: Option<LogId>,
    /// The last entry that the peer has if the request succeeded.
    last: Option<LogId>,
    bytes: usize,
    /// Whether an earlier request was still in flight when this one was sent.
    was_ahead: bool,
    took: Duration,
    response: Result<Response, CallError>,
}

impl Answered {
    /// A request that overtook its predecessor is rejected. Openraft would conclude that the peer lost an acknowledged entry.
    fn came_too_early(&self) -> bool {
        self.was_ahead && matches!(self.response, Ok(Response::Append(Appended::Conflict)))
    }
}

/// Sends the requests from one of openraft's streams. Openraft drops it after any result other than a success.
pub(super) struct AppendStream<'a, S> {
    peer: &'a PeerLink,
    throttle: &'a mut LearnerThrottle,
    /// Set to whether the peer's disk was full at its last answer.
    is_full: &'a mut bool,
    requests: Fuse<S>,
    in_flight: FuturesOrdered<BoxFuture<'static, Answered>>,
    bytes_in_flight: usize,
    /// The last entry that the peer has acknowledged in this stream.
    acknowledged: Option<LogId>,
    /// The vote and the commit index in openraft's latest request.
    latest: Option<(Vote, Option<LogId>)>,
    /// The last of its entries that the peer was told is committed.
    sent_commit: Option<LogId>,
    /// How long to wait before the next request to a learner.
    pause: Duration,
}

impl<'a, S: Stream<Item = Append> + Unpin> AppendStream<'a, S> {
    pub(super) fn new(
        peer: &'a PeerLink,
        throttle: &'a mut LearnerThrottle,
        is_full: &'a mut bool,
        requests: S,
    ) -> Self {
        Self {
            peer,
            throttle,
            is_full,
            requests: requests.fuse(),
            in_flight: FuturesOrdered::new(),
            bytes_in_flight: 0,
            acknowledged: None,
            latest: None,
            sent_commit: None,
            pause: Duration::ZERO,
        }
    }

    /// Sends requests until the oldest one is answered. Returns `None` at the end of the stream, after which openraft sends
    /// any unacknowledged entries again.
    pub(super) async fn next_answer(&mut self) -> Option<Result<AppendResult<TypeConfig>, CallError>> {
        if !self.pause.is_zero() {
            sleep(std::mem::take(&mut self.pause)).await;
        }
        loop {
            let has_room = self.has_room();
            tokio::select! {
                biased;
                Some(answered) = self.in_flight.next() => {
                    return (!answered.came_too_early()).then(|| self.result_of(answered));
                }
                Some(request) = self.requests.next(), if has_room => self.send(request).await,
                else => return None,
            }
        }
    }

    fn has_room(&self) -> bool {
        let sends_ahead = self.acknowledged.is_some() && self.peer.link.is_far() && self.throttle.is_voter();
        let limit = if sends_ahead { REQUESTS_MAX } else { 1 };
        self.in_flight.len() < limit && self.bytes_in_flight < BYTES_MAX
    }

    async fn send(&mut self, request: Append) {
        self.latest = Some((request.vote, request.leader_commit));
        // A heartbeat is always the first request of its stream, so this request only carries a new commit index. The next
        // entries shouldn't have to wait for its answer.
        if request.entries.is_empty() && self.acknowledged.is_some() {
            return self.tell_commit();
        }
        self.throttle.before(&request).await;

        let (previous, last) = (request.prev_log_id, request.last_log_id());
        let bytes: usize = request.entries.iter().map(payload_bytes).sum();
        self.sent_commit = request.leader_commit.min(last);

        let peer = self.peer;
        let queued_for =
            peer.link.allowance(peer.to, self.bytes_in_flight).saturating_sub(peer.link.allowance(peer.to, 0));
        let (began, was_ahead) = (Instant::now(), !self.in_flight.is_empty());
        let call = peer.call_within(CALL_TIMEOUT + queued_for, Request::Append(request));
        let answered =
            call.map(move |response| Answered { previous, last, bytes, was_ahead, took: began.elapsed(), response });
        self.in_flight.push_back(answered.boxed());
        self.bytes_in_flight += bytes;
    }

    /// Tells the peer if more of its acknowledged entries are committed than it knows.
    fn tell_commit(&mut self) {
        let Some((vote, leader_commit)) = self.latest else { return };
        let committed = leader_commit.min(self.acknowledged);
        if committed > self.sent_commit {
            self.sent_commit = committed;
            let request = Append { vote, prev_log_id: self.acknowledged, entries: Vec::new(), leader_commit };
            self.peer.tell(Request::Append(request));
        }
    }

    fn result_of(&mut self, answered: Answered) -> Result<AppendResult<TypeConfig>, CallError> {
        let Answered { previous, last, bytes, took, response, .. } = answered;
        self.bytes_in_flight -= bytes;
        *self.is_full = matches!(response, Err(CallError::Full));

        match (response.inspect_err(|_| self.throttle.failed())?, previous) {
            (Response::Append(Appended::All), _) => {
                self.acknowledged = last;
                self.tell_commit();
                if let Some(last) = last.filter(|_| last != previous) {
                    self.pause = self.throttle.pause(last.index, took);
                }
                Ok(Ok(last))
            }
            (Response::Append(Appended::Conflict), Some(log_id)) => {
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            (Response::Append(Appended::HigherVote(vote)), _) => Ok(Err(AppendError::HigherVote(vote))),
            _ => Err(CallError::Answer),
        }
    }
}
