//! The calls of this journal to one peer: envelopes, timeouts and errors.

use crate::Link;
use crate::log::Log;
use crate::raft::rpc::{self, Envelope, Request, Response};
use bytes::Bytes;
use relais_protocol::ids::RaftId;
use std::sync::Arc;
use std::time::Duration;

/// The timeout for entries and votes. Each timeout grows with the distance to the peer.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a request to a peer has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    #[error(transparent)]
    Link(#[from] crate::LinkError),
    #[error(transparent)]
    Codec(#[from] relais_protocol::codec::CodecError),
    #[error("the peer reported an error: {0}")]
    Peer(String),
    #[error("the peer sent an unexpected response")]
    Answer,
    #[error("no response within {0:?}")]
    Late(Duration),
    #[error("the peer's disk is full")]
    Full,
    #[error("the checkpoint cannot be read: {0}")]
    Rows(String),
}

/// The way from this journal to one peer.
pub(super) struct PeerLink {
    pub(super) link: Arc<dyn Link>,
    pub(super) log: Log,
    pub(super) from: RaftId,
    pub(super) to: RaftId,
}

impl PeerLink {
    fn envelope(&self, request: Request) -> Bytes {
        let history = self.log.vote_state().history;
        rpc::encode(&Envelope { from: self.from.0, to: self.to.0, history, request })
    }

    /// Sends a request that needs no answer.
    pub(super) fn tell(&self, request: Request) {
        self.link.tell(self.to, self.envelope(request));
    }

    /// Returns a call that may take `limit` on a local network. Its first poll sends the request.
    pub(super) fn call_within(
        &self,
        limit: Duration,
        request: Request,
    ) -> impl Future<Output = Result<Response, CallError>> + Send + use<> {
        let request = self.envelope(request);
        let limit = limit + self.link.allowance(self.to, request.len());
        let call = self.link.call(self.to, request);

        async move {
            let answer = tokio::time::timeout(limit, call).await;
            match rpc::decode(&answer.map_err(|_| CallError::Late(limit))??)? {
                Response::Failed(reason) => Err(CallError::Peer(reason)),
                Response::Full => Err(CallError::Full),
                response => Ok(response),
            }
        }
    }
}
