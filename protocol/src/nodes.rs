//! Nodes: what they offer, and how the cluster judges them.

pub mod failure_streak;
pub mod fitness;
pub mod network;
pub mod node;
pub mod probation;
pub mod units;
pub mod worker_limits;
