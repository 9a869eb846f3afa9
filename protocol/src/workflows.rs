//! Workflows, as far as the ledger knows them.

pub mod artifacts;
pub mod link;
pub mod reading;
pub(crate) mod step;
pub mod trial;
pub mod watch;
pub mod workflow;
