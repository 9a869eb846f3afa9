//! Cursors: how far each incremental copy has come.
//!
//! ```text
//!   dispatcher   open: finds or creates the cursor, and gives its position to the attempt
//!   worker       after_attempt: stores the new position; with `commit: run`, only as pending
//!   driver       at_success: makes the pending positions of a run count
//! ```
//!
//! A load with `commit: step` also commits its position in the target database, together with its rows. That record counts
//! first, because a node can die between the two commits.

mod adoption;
mod arrival;
mod changes;
mod discovery;
mod edit;
mod identity;
mod moves;
mod open;
mod schedules;
mod store;
mod user;

pub use changes::warnings_of_change;
pub use discovery::discover;
pub use edit::{Status, delete, set};
pub(crate) use moves::at_success;
pub use moves::{after_attempt, why_not_moved};
pub use open::{name_of, open};
pub use store::Cursor;
