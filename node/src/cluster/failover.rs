//! Handles a dispatcher that dies, moves, or is cut off from a part of the cluster.

pub(crate) mod handover;
pub(crate) mod recovery;
pub(crate) mod rejoin;
pub(crate) mod slow_disk;
pub(crate) mod takeover;
