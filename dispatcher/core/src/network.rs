//! What a node knows of the network between the nodes, and what follows from it: where to dial, how long to wait, who can
//! vote, and which losses the cluster would survive.
//!
//! ```text
//!   transport ─ measures ─► own links ─┐            ┌─► round trip ─► times of elections, requests and leases
//!                                      ├─► Links ───┼─► who may become a voter
//!   other nodes ─ report ─► their links┘            └─► survival, and the problems in the status
//! ```

mod address_book;
mod lease_extension;
pub(crate) mod links;
mod meter;
mod problems;
mod round_trip;
mod survival;

pub use address_book::AddressBook;
pub use lease_extension::LeaseExtension;
pub use links::{LOSS_PERCENT_MAX, Links, Reach};
pub use meter::{Meter, Sample};
pub use problems::{LastingProblems, Problem, is_reported, problems};
pub use round_trip::RoundTrip;
pub use survival::{Survival, SurvivalNode, survival};
