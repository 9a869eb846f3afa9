//! Describes the fields that users write: their types, where they are allowed, what a change does with them, and their purpose.
//!
//! The readers of YAML and of variables, PATCH, clone, the web UI and the JSON schemas all follow these descriptions.
//!
//! ```text
//!   Type ─► a record has Fields ─► each has a Type
//! ```

pub mod types;

mod json_schema;
mod model;

pub use model::{Change, Context, Field, Form, Spelling, Type};
