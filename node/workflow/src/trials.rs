//! Plans a [trial](relais_protocol::workflows::trial): which work it reuses from another run, and which steps it runs itself.

pub mod children;
pub mod preview;

mod commits;
mod reuse;

pub use commits::{RepeatedCommit, check_merges, repeated_commit};
pub use reuse::{Earlier, TrialPlan, check_reused_runs, plan};
