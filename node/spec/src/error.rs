//! Why a text is refused.

#![warn(missing_docs)]

use relais_formats::Invalid;
use serde::Serialize;
use utoipa::ToSchema;

/// An error in one field of a request body.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct FieldError {
    /// The JSON pointer of the field.
    pub pointer: String,
    /// The error, or the expected value.
    pub detail: String,
}

/// Why a text is refused. Each message says what to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SpecError {
    /// It is not JSON.
    Malformed(String),
    /// It is too long to be read.
    TooLarge(String),
    /// Some of its fields are refused; at least one.
    Fields(Cause, Vec<FieldError>),
}

/// Why fields are refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// A value is wrong.
    Invalid,
    /// A value is too long.
    TooLarge,
    /// The ledger has no secret or connection of this name. One that is more current may have it.
    Missing,
    /// The job may not use a secret or a connection.
    Forbidden,
}

impl From<Vec<Invalid>> for SpecError {
    fn from(wrong: Vec<Invalid>) -> Self {
        let errors = wrong.into_iter().map(|Invalid { pointer, detail }| FieldError { pointer, detail });
        Self::Fields(Cause::Invalid, errors.collect())
    }
}

impl SpecError {
    /// Refuses one field.
    pub fn field(cause: Cause, pointer: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::Fields(cause, vec![FieldError { pointer: pointer.into(), detail: detail.into() }])
    }

    /// Returns the errors of a value that stands at `parent` in another one. An error of the whole text points to `parent`.
    #[must_use]
    pub fn errors_under(self, parent: &str) -> Vec<FieldError> {
        let mut errors = match self {
            Self::Malformed(detail) | Self::TooLarge(detail) => vec![FieldError { pointer: String::new(), detail }],
            Self::Fields(_, errors) => errors,
        };
        errors.iter_mut().for_each(|error| error.pointer.insert_str(0, parent));
        errors
    }
}
