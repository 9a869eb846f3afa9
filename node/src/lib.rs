//! The node: one `relais` process, put together from its parts. Each of these modules uses only those before it: `base`,
//! `cluster`, `jobs`, `operations`, `run`, `program`.

pub mod program;

mod base;
mod cluster;
mod jobs;
mod operations;
mod run;

// The fuzz targets read the input of these two.
pub use base::membership;
pub use cluster::certificate_request;
