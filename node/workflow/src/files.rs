//! What a node needs to know about the files of a run before it starts one of the run's steps.

pub mod earlier_secrets;
pub mod lost_artifacts;
pub mod store;

pub(crate) mod inbox;
pub(crate) mod own_files;
pub(crate) mod read_files;

mod place;
