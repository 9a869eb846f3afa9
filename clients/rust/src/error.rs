//! Why a request fails.

use crate::types::Problem;

/// Why a request has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A node has refused it.
    #[error("{0} ({status})", status = .0.status)]
    Refused(Box<Problem>),
    /// No node has responded within the retry time. Holds each address with its error.
    #[error("no node reachable: {}", .0.join(", "))]
    Unreachable(Vec<String>),
    /// A node may have carried it out, and it is not safe to repeat.
    #[error(
        "lost the connection to {address} before the response was complete ({cause}); the request may or may not have \
         been carried out, so check whether it took effect before retrying"
    )]
    OutcomeUnknown {
        /// The node's address.
        address: String,
        /// How the connection ended.
        cause: String,
    },
    /// The request needs current data, but the node at this address has only old data.
    #[error("the outcome is unknown: {0} can't reach a dispatcher, so its data is stale; see `relais cluster status`")]
    Outdated(String),
    /// The response does not match the API's description.
    #[error(
        "can't parse the response ({0}); check that the address points to a Relais node of the same version as this client"
    )]
    InvalidResponse(#[from] serde_json::Error),
    /// The server at this URL has answered with something else than events.
    #[error(
        "{0} didn't return an event stream; check that it is a Relais node, and that no proxy is altering the response"
    )]
    NoEventStream(String),
    /// The client could not be created, for this reason.
    #[error("can't create an HTTP client: {0}")]
    Setup(String),
}
