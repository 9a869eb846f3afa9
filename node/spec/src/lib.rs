//! Reads and checks what users submit. It knows no HTTP and does no IO.
//!
//! ```text
//!   JSON text ─► job::check ─► access::authorize ─► a JobSpec that later code does not check again
//!                its fields    the secrets, connections and channels that it names
//! ```

pub mod access;
pub mod alert;
pub mod default_queue;
pub mod description;
pub mod fields;
pub mod job;
pub mod json;
pub mod number;
pub mod project;
pub mod schedule;
pub mod service;
pub mod spelling;
pub mod webhook_signature;

mod error;
mod warning;

pub use error::{Cause, FieldError, SpecError};
pub use relais_formats::{described, schema, schemas};
pub use warning::Warning;
