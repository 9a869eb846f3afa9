//! Calls between nodes: requests and answers over QUIC streams.
//!
//! [`mux`] sends many calls over one stream, [`frame`] splits streams into frames, and [`Purpose`] decides how a stream
//! is used. `link` makes calls, `serve` handles them.

pub(crate) mod frame;
mod journal;
pub(crate) mod mux;
mod purpose;

pub use frame::{FrameError, FrameReceiver, FrameSender};
pub use journal::JournalRequest;
pub use purpose::Purpose;
pub(crate) use purpose::StreamKind;

use bytes::{Buf, Bytes};
use relais_protocol::ids::NodeId;

/// The first byte of an answer.
const STATUS_OK: u8 = 0;
const STATUS_ERROR: u8 = 1;

/// The reasons why a call failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// There is no connection to the node. Nothing was sent.
    #[error("not connected to node {0}")]
    NotConnected(NodeId),
    /// No answer arrived in time. The peer may or may not have handled the request.
    #[error("no response within {0} ms")]
    TimedOut(u64),
    /// The connection broke. The peer may or may not have handled the request.
    #[error("the connection was lost: {0}")]
    Lost(String),
    /// The request or the answer is longer than its purpose allows. Such a request is not sent.
    #[error("{0}")]
    TooBig(FrameError),
    /// The peer answered with an error.
    #[error("the node rejected the request: {0}")]
    Refused(String),
}

impl From<FrameError> for CallError {
    fn from(error: FrameError) -> Self {
        match error {
            FrameError::TooBig { .. } => Self::TooBig(error),
            FrameError::Truncated | FrameError::Lost(_) => Self::Lost(error.to_string()),
        }
    }
}

impl CallError {
    pub(crate) fn lost(error: impl ToString) -> Self {
        Self::Lost(error.to_string())
    }
}

/// Splits an answer into its status and its content.
pub(crate) fn decode_answer(mut answer: Bytes) -> Result<Bytes, CallError> {
    match answer.first().copied() {
        Some(STATUS_OK) => {
            answer.advance(1);
            Ok(answer)
        }
        Some(STATUS_ERROR) => Err(CallError::Refused(String::from_utf8_lossy(&answer[1..]).into_owned())),
        _ => Err(CallError::lost("the response has no status byte")),
    }
}

/// Returns the status byte and the content of an answer. An answer that is too long becomes an error.
pub(crate) fn encode_answer(answer: Result<Bytes, String>, max: usize) -> (u8, Bytes) {
    match answer {
        Ok(bytes) if bytes.len() <= max => (STATUS_OK, bytes),
        Ok(bytes) => {
            (STATUS_ERROR, format!("the response is {} bytes, which exceeds the limit of {max}", bytes.len()).into())
        }
        Err(mut reason) => {
            reason.truncate(reason.floor_char_boundary(max.min(4096)));
            (STATUS_ERROR, reason.into())
        }
    }
}
