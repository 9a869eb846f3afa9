//! Warnings: hints that an accepted text may not mean what its author thinks.

#![warn(missing_docs)]

use serde::Serialize;
use utoipa::ToSchema;

/// A warning that a value was accepted but may be a mistake.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Warning {
    /// The JSON pointer to the field. `/name` can also refer to the name in the request path.
    pub pointer: String,
    /// What the value means, and what you may have intended instead.
    pub detail: String,
}

impl Warning {
    /// A warning about the field at `pointer`.
    pub fn new(pointer: &str, detail: impl Into<String>) -> Self {
        Self { pointer: pointer.to_owned(), detail: detail.into() }
    }

    /// Prefixes the pointer with that of the value that contains the field.
    pub fn under(self, parent: &str) -> Self {
        Self { pointer: format!("{parent}{}", self.pointer), ..self }
    }
}
