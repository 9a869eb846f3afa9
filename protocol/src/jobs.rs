//! Jobs: what they are, how they run, and what they leave behind.

pub mod file;
pub mod file_set;
pub mod group;
pub mod idempotency;
pub mod inline_output;
pub mod job;
pub mod job_checkpoint;
pub(crate) mod job_notes;
pub mod kind;
pub mod lease;
pub mod limits;
pub mod mount;
pub mod patience;
pub mod retention;
pub mod role;
pub mod short_id;
pub mod spec;
pub mod state;
pub(crate) mod submit;
pub mod trace;
pub mod usage;
pub mod webhook;
