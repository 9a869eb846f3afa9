//! The worker: runs the attempts that the dispatcher orders, while its lease lasts, and reports their results until the
//! dispatcher has stored them.
//!
//! The path of an attempt: [`actor`] receives the order and asks [`core`], which makes all decisions and does no IO.
//! [`executor`] runs the attempt, [`spawner`] is the process that starts and ends its processes, and [`output`] stores
//! what it writes. [`control_groups`] limit what its processes use. [`http_client`] is for all requests to the outside,
//! also those of webhooks.

pub mod actor;
pub mod control_groups;
pub mod core;
pub mod entra;
pub mod executor;
pub mod http_client;
pub mod lease;
pub mod mask;
pub mod output;
#[doc(hidden)]
pub mod spawner;
