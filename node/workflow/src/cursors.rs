//! Cursors: how far each incremental copy has come.
//!
//! ```text
//!   dispatcher   open: finds or creates the cursor, and gives its position to the attempt
//!   worker       after_attempt: stores the new position, only as pending if the cursor waits for later steps
//!   driver       settle: makes a pending position count once those steps have succeeded
//! ```
//!
//! Any other load also commits its position in the target database, together with its rows. That record counts first, because
//! a node can die between the two commits.

mod adoption;
mod changes;
mod discovery;
mod edit;
mod identity;
mod moves;
mod nothing_new;
mod open;
mod ownership;
mod schedules;
mod store;
mod unconsumed;
mod user;

pub use changes::review_change;
pub use discovery::discover;
pub use edit::{Status, delete, set};
pub(crate) use moves::settle;
pub use moves::{after_attempt, warnings, why_not_moved};
pub use nothing_new::{check_repeat, expects_no_rows};
pub use open::{name_of, open};
pub use store::Cursor;
pub use unconsumed::stays_with_its_run;
