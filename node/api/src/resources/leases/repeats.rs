//! Requests for leases that have an `Idempotency-Key`, so that a worker can repeat them when an answer is lost.
//!
//! The id of such a request follows from its key. The dispatcher answers a known id with the leases that still run.

use crate::http::request::Request;
use relais_protocol::codec;
use relais_protocol::ids::LeaseRequestId;
use relais_protocol::jobs::lease::LeaseRequest;

/// Returns the id that all repetitions of a request have. `ask` must already be limited to the queues of the caller.
pub(super) fn id(request: &Request, ask: &LeaseRequest) -> Option<LeaseRequestId> {
    let key = request.key.as_ref()?;

    // Two workers may choose the same key, and must not get each other's jobs. But `max` and `wait` may change between tries.
    let sender = (request.caller.details.token, &request.caller.name, &ask.worker);
    let wanted = (&ask.queues, &ask.kinds, &ask.labels, ask.lease_ms);
    let hash =
        aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &codec::encode(codec::FORMAT, &(key, sender, wanted)));
    Some(LeaseRequestId::of_key(u128::from_be_bytes(*hash.as_ref().first_chunk()?)))
}
