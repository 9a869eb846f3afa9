//! One run of a workflow: the [`state`] of its steps, the `rules` that start them, and the `work` that each one becomes.

pub mod children;
pub mod holders;
pub mod locks;
pub mod marks;
pub mod receipts;
pub mod rounds;
pub mod state;

pub(crate) mod at_most_once;
pub(crate) mod basis;
pub(crate) mod clock;
pub(crate) mod consumption;
pub(crate) mod failure;
pub(crate) mod interruption;
pub(crate) mod outcome;
pub(crate) mod rules;
pub(crate) mod stale_approvals;
pub(crate) mod versions;
pub(crate) mod wait_job;
pub(crate) mod work;

mod artifacts;
pub(crate) mod filed;
mod long_numbers;
mod masked;
mod merges;
