//! Tests of the transport over real QUIC on loopback. Each runs several nodes in one process.

mod addresses;
mod calls;
mod joining;
mod peers;
mod refusals;
mod renewal;
pub(crate) mod test_cluster;
