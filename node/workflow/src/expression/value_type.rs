//! The types of parameters and of the values of expressions.

use relais_spec::json::Json;

/// The type of a JSON value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    Null,
    Boolean,
    Number,
    String,
    List,
    Map,
}

impl Type {
    pub(crate) fn of(value: &Json) -> Self {
        match value.text().as_bytes()[0] {
            b'n' => Self::Null,
            b't' | b'f' => Self::Boolean,
            b'"' => Self::String,
            b'[' => Self::List,
            b'{' => Self::Map,
            _ => Self::Number,
        }
    }

    /// Returns the words for a value of this type.
    pub(crate) fn words(self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "a boolean",
            Self::Number => "a number",
            Self::String => "a string",
            Self::List => "a list",
            Self::Map => "a map",
        }
    }

    /// Refuses a value of this type where another one is needed.
    pub(crate) fn require(self, needed: Self) -> Result<(), String> {
        if self == needed { Ok(()) } else { Err(format!("got {}, but expected {}", self.words(), needed.words())) }
    }
}
