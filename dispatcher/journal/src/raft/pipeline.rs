//! Sends entries to a far voter before it has acknowledged the earlier ones.
//!
//! Openraft has one request at a time under way to each peer. So a new entry would wait half a round trip on average before it
//! leaves. While openraft waits for an answer, the pipeline takes new entries from the log and sends them ahead, as ordinary
//! requests. When openraft later asks to send them, it gets the answers to those requests.
//!
//! Openraft is only ever told what the peer has answered. After any other answer than a success, the pipeline is dropped.

use crate::log::memory_index::payload_bytes;
use crate::raft::peer_link::{CALL_TIMEOUT, CallError, PeerLink};
use crate::raft::rpc::{Request, Response};
use crate::type_config::TypeConfig;
use crate::types::LogId;
use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use futures::{FutureExt, StreamExt};
use openraft::Entry;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use parking_lot::Mutex;

/// No entries are sent ahead while this many requests or bytes are under way.
const REQUESTS_MAX: usize = 32;
const BYTES_MAX: usize = 512 << 10;

/// A request that has ended.
struct Answered {
    /// The last entry that the peer has if the request has succeeded.
    last: LogId,
    bytes: usize,
    response: Result<Response, CallError>,
}

/// The requests under way to one peer.
pub(super) struct Pipeline {
    /// The mutex is never locked. Openraft needs a type that is `Sync`.
    under_way: Mutex<FuturesOrdered<BoxFuture<'static, Answered>>>,
    bytes_under_way: usize,
    /// The last entry that was sent.
    sent: LogId,
    /// The last entry that the peer has synced.
    acknowledged: LogId,
    /// The last entry of the peer that it was told is committed.
    sent_commit: Option<LogId>,
}

impl Pipeline {
    /// Begins behind an entry that the peer has acknowledged, and that this leader has created in its present term.
    pub(super) fn behind(acknowledged: LogId) -> Self {
        Self { under_way: Mutex::default(), bytes_under_way: 0, sent: acknowledged, acknowledged, sent_commit: None }
    }

    /// Carries out a request of openraft. Returns the last of its entries that the peer has synced, as soon as there is one.
    /// Returns `None` if the peer has refused a request: then openraft's own request must find out why.
    pub(super) async fn append(
        &mut self,
        peer: &PeerLink,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<Option<LogId>, CallError> {
        if Some(self.acknowledged) <= request.prev_log_id {
            if self.under_way.get_mut().is_empty() {
                self.send(peer, request, request.entries.clone());
            }
            self.tell_commit(peer, request);

            let answered = self.next_answer(peer, request).await?;
            if !matches!(answered.response?, Response::Append(AppendEntriesResponse::Success)) {
                return Ok(None);
            }
            self.bytes_under_way -= answered.bytes;
            self.acknowledged = answered.last;
        }

        self.tell_commit(peer, request);
        let last_asked = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        Ok(last_asked.min(Some(self.acknowledged)))
    }

    /// Tells the peer if more of its entries are committed than it knows. They were sent before that.
    fn tell_commit(&mut self, peer: &PeerLink, request: &AppendEntriesRequest<TypeConfig>) {
        let prev_log_id = Some(self.acknowledged);
        let committed = request.leader_commit.min(prev_log_id);
        if committed > self.sent_commit {
            self.sent_commit = committed;
            peer.tell(Request::Append(AppendEntriesRequest { prev_log_id, entries: Vec::new(), ..*request }));
        }
    }

    /// Waits for the end of the oldest request, and sends new entries of the log meanwhile.
    async fn next_answer(
        &mut self,
        peer: &PeerLink,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<Answered, CallError> {
        loop {
            let appended = peer.log.appended();

            if self.under_way.get_mut().len() < REQUESTS_MAX && self.bytes_under_way < BYTES_MAX {
                let entries = peer.log.successors_of(self.sent).map_err(|_| CallError::Log)?;
                if !entries.is_empty() {
                    self.send(peer, request, entries);
                }
            }

            tokio::select! {
                biased;
                answered = self.under_way.get_mut().next() => return answered.ok_or(CallError::Answer),
                () = appended => {}
            }
        }
    }

    /// Sends the entries that follow the last sent one, with the vote and the commit index of `request`.
    fn send(&mut self, peer: &PeerLink, request: &AppendEntriesRequest<TypeConfig>, entries: Vec<Entry<TypeConfig>>) {
        let last = entries.last().map_or(self.sent, |entry| entry.log_id);
        let bytes: usize = entries.iter().map(payload_bytes).sum();
        let append = AppendEntriesRequest { prev_log_id: Some(self.sent), entries, ..*request };

        let queued_for =
            peer.link.allowance(peer.to, self.bytes_under_way).saturating_sub(peer.link.allowance(peer.to, 0));
        let call = peer.call_within(CALL_TIMEOUT + queued_for, Request::Append(append));
        self.under_way.get_mut().push_back(call.map(move |response| Answered { last, bytes, response }).boxed());

        self.bytes_under_way += bytes;
        self.sent = last;
        self.sent_commit = request.leader_commit.min(Some(last));
    }
}
