//! Runs clusters without processes, so that thousands of faults take seconds.
//!
//! | module | what is real | what it does |
//! |---|---|---|
//! | [`simulator`] | the pure cores | runs a cluster in one thread; network, disks, clocks and the log are models |
//! | [`journal_simulator`] | the cores, openraft and the store | runs journals under a simulated clock, with faulty links and disks |
//! | [`election_model`] | nothing | visits every state of a small model of election and fencing |
//!
//! Both simulators record a history, which [`relais_checkers`] judges.

pub mod election_model;
pub mod journal_simulator;
pub mod simulator;

mod rng;

/// As in the program: the ledger is much faster with it.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

#[cfg(test)]
mod tests;
