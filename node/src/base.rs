//! What every other part of a node builds on: its identity, its view of the cluster, its way to the dispatcher, and its
//! process.

pub(crate) mod client;
pub(crate) mod clocks;
pub(crate) mod disk_reserve;
pub(crate) mod election;
pub(crate) mod exit;
pub(crate) mod fitness;
pub(crate) mod gossip;
pub(crate) mod journal_link;
pub(crate) mod logging;
pub(crate) mod lost_journals;
pub mod membership;
pub(crate) mod network;
pub(crate) mod node;
pub(crate) mod replica;
pub(crate) mod restart;
pub(crate) mod shortages;
pub(crate) mod sign_of_life;
pub(crate) mod state_writer;
pub(crate) mod supervisor;
pub(crate) mod vital;
