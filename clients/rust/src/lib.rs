//! A client of the HTTP API of Relais. It knows several nodes, and goes on at another one when a node or the dispatcher dies.
//! The `relais` command line uses it.
//!
//! ```no_run
//! use relais_client::{Client, trust::Trust};
//! use std::time::Duration;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let nodes = vec!["127.0.0.1:7700".parse()?, "127.0.0.1:7701".parse()?];
//! let client = Client::new(nodes, None, &Trust::Machine, Duration::from_secs(10))?;
//! let spec = serde_json::json!({"kind": "exec", "payload": {"command": ["hostname"]}});
//! let id = client.submit(&spec, "report-2026-12-26").await?;
//! println!("{}", client.wait(&id).await?.state);
//! # Ok(())
//! # }
//! ```
//!
//! For any other route, give a [`Request`] to [`Client::send`], and parse the response into one of the [`types`].

#![warn(missing_docs)]

mod client;
mod error;
mod jobs;
mod request;
pub mod trust;
pub mod types;
pub mod url;

pub use client::{BearerToken, Client};
pub use error::Error;
pub use request::{LONG_POLL, Request, Response};
