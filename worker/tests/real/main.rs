//! Tests of the executors with real processes, real files, and a real HTTP server on loopback.

mod exec;
mod hanging;
mod http;
mod inline_output;
mod leases;
mod limits;
mod node;
mod noop;
mod output;
mod quota;
mod search;
mod spawner;
mod stops;
