//! Reads workflows, and decides the steps of their runs. It knows no HTTP and does no IO.
//!
//! Each module uses only those above it in this list:
//!
//! | module | subject |
//! |---|---|
//! | `expression` | the expressions between `${{` and `}}` |
//! | [`definition`] | parses a stored workflow into typed steps |
//! | [`run`] | one run: the state of its steps, their jobs, its table locks and its retries |
//! | [`cursors`] | how far each incremental copy has read |
//! | [`trials`] | runs of a file that hasn't been applied |
//! | [`links`] | workflows that call, follow or wait for each other |
//! | `check` | validates a new definition |
//! | [`files`] | the files that a run reads, writes and stores |
//! | `driver` | follows the ledger's events, and returns the records that advance each run |
//!
//! [`relais_protocol::workflows::workflow`] describes how the ledger stores runs.

pub mod cursors;
pub mod definition;
pub mod files;
pub mod links;
pub mod run;
pub mod trials;

mod check;
mod driver;
mod expression;
mod names;

pub use check::{ValidWorkflow, WatchedFolder, check, check_scan, possible_jobs, sample_job};
pub use definition::links::Wait;
pub use definition::{Expectation, FileHistory, Hook, Need, Step, StepKind, Workflow};
pub use driver::Driver;
pub use files::inbox::inbox_task;
pub use files::own_files::own_files;
pub use files::read_files::{is_removed_later, read_files};
pub use links::period_alerts::PeriodAlerts;
pub use links::waits::describe as describe_wait;
pub use run::at_most_once::remaining_at_most_once_steps;
pub use run::failure::failure_in_place_of;
pub use run::versions::Versions;

#[cfg(test)]
mod tests;
pub use run::filed::has_filed;
