//! Describes each field that users write: its type, where it is allowed, what a change does with it, and what it is for.
//!
//! The readers of YAML and of variables, PATCH, clone, the steps of workflows, the web page and the JSON schemas all follow these
//! descriptions. The values are checked elsewhere, by the code that uses them.
//!
//! ```text
//!   Type ─► a record has Fields ─► each has a Type
//! ```

pub mod copy;
pub mod documents;
pub mod job;
pub mod payload;
pub mod types;

mod json_schema;
mod model;
#[cfg(test)]
mod tests;

pub use model::{Change, Context, Field, Form, Spelling, Type};
