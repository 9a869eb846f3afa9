//! Helpers that the tests and benchmarks of all packages share.

pub mod built;
pub mod http;
pub mod ports;
pub mod wait;
