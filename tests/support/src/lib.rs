//! Helpers that the tests and benchmarks of all packages share.

pub mod http;
pub mod ports;
pub mod wait;
