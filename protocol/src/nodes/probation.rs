//! Limits how long a [failure streak](crate::nodes::failure_streak) can delay jobs.
//!
//! Failures alone don't show whether the node or the work is broken. Until the same work does well on another node, a job loses
//! at most [`SUSPICION_MS`] before its first attempt, and at most [`RETRY_ALLOWANCE_MS`] over all its retries.
//!
//! The ledger applies these numbers, so changing one needs a new [`Feature`](crate::feature::Feature).

use crate::queues::queue_name::QueueName;
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How long probation keeps new jobs away from a node without evidence, in ms.
pub const SUSPICION_MS: u64 = 15_000;
/// How long all retries of a job together wait for another node without evidence, in ms.
pub const RETRY_ALLOWANCE_MS: u64 = 15_000;

/// The latest probation of one node for each queue.
pub type Probations = BTreeMap<QueueName, Probation>;

/// A period in which a node's failures may keep the jobs of a queue away from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Probation {
    /// What justifies the delay.
    pub grounds: Grounds,
    /// When it ends, unless new evidence extends it.
    pub until: UnixMs,
}

/// What justifies a probation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Grounds {
    /// Only the node's own failures.
    Suspicion,
    /// The work that fails on the node does well on another one.
    Evidence,
    /// Nothing any more. The probation is kept so that the jobs that waited through it are not delayed by a second one.
    Expired,
}
