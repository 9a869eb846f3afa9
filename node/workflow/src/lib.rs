//! Reads workflows, and decides the steps of their runs. It knows no HTTP and does no IO.
//!
//! ```text
//!   new JSON text ─► check ─► a schedule, with the definition as a file
//!   stored text ───► Workflow, without those checks
//!
//!   events of the ledger ─► Driver ─► state: how each step stands
//!                                     rules: which steps may start, and how the run ends
//!                                     work:  the job or group of a step ─► records
//! ```
//!
//! [`relais_protocol::workflow`] says how the ledger stores all that.

pub mod awaited;
pub mod children;
pub mod cursors;
pub mod data_steps;
pub mod description;
pub mod earlier_secrets;
pub mod links;
pub mod marks;
pub mod params;
pub mod periods;
pub mod receipts;
pub mod rounds;
pub mod same_work;
pub mod state;
pub mod trials;
pub mod turns;
pub mod vars;

mod allowed_names;
mod at_most_once;
mod basis;
mod check;
mod dates;
mod definition;
mod driver;
mod expression;
mod failure;
mod followers;
mod interruption;
mod kept_files;
mod long_numbers;
mod masked;
mod merges;
mod names;
mod own_files;
mod period_alerts;
mod read_files;
mod rules;
mod run_clock;
mod run_result;
mod run_times;
mod stale_approvals;
mod template;
mod value_type;
mod versions;
mod wait_job;
mod waits;
mod work;

pub use at_most_once::remaining_at_most_once_steps;
pub use check::{ValidWorkflow, WatchedFolder, check, check_scan, possible_jobs, sample_job};
pub use definition::links::Wait;
pub use definition::{Expectation, FileHistory, Hook, Need, Step, StepKind, Workflow};
pub use driver::Driver;
pub use failure::failure_in_place_of;
pub use own_files::own_files;
pub use period_alerts::PeriodAlerts;
pub use read_files::read_files;
pub use versions::Versions;
pub use waits::describe as describe_wait;

#[cfg(test)]
mod tests;
