//! Plans a [trial](relais_protocol::trial): which work it borrows from another run, and which steps it runs itself.

pub mod children;
pub mod preview;

mod commits;
mod loans;

pub use commits::{check_appends, repeated_commit};
pub use loans::{Earlier, TrialPlan, check_lenders, plan};
