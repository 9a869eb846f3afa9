//! Services and their deploys.

pub mod deploy;
pub(crate) mod revision;
pub mod service;
