//! One field of a record: absent, a literal value, or in a workflow an expression.

use super::input::{Input, Parsed};
use super::{Member, syntax::Syntax};
use std::fmt;
use std::ops::Deref;

/// The answer to a question about fields that may contain expressions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// It holds in every run.
    Yes,
    /// It holds in no run.
    No,
    /// It depends on the value of an expression.
    Unknown,
}

impl From<bool> for Answer {
    fn from(holds: bool) -> Self {
        if holds { Self::Yes } else { Self::No }
    }
}

/// A field whose value is a `T` once its expressions are filled in.
#[derive(Clone)]
pub struct Templated<T: 'static> {
    input: Input,
    syntax: &'static Syntax<T>,
}

impl<T> Member for Templated<T> {
    type Value = T;

    fn bind(input: Input, syntax: &'static Syntax<T>) -> Self {
        Self { input, syntax }
    }

    fn check_values(&self) -> Parsed<()> {
        self.input.given(&self.syntax.read).map(drop)
    }
}

impl<T> Deref for Templated<T> {
    type Target = Input;

    fn deref(&self) -> &Input {
        &self.input
    }
}

impl<T> fmt::Debug for Templated<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.input.json().fmt(f)
    }
}

impl<T: Clone> Templated<T> {
    /// Reads the value if it is given. In a job, all expressions have been filled in, so any text is literal.
    ///
    /// # Errors
    /// If the value is invalid.
    pub fn optional(&self) -> Parsed<Option<T>> {
        self.input.given(&self.syntax.read)
    }

    /// Reads the value, or returns the default.
    ///
    /// # Errors
    /// If the value is invalid, or is missing and has no default.
    pub fn get(&self) -> Parsed<T> {
        self.optional()?.or_else(|| self.syntax.default.clone()).ok_or_else(|| self.missing())
    }

    /// Returns the value or the default, unless it is invalid or depends on an expression.
    #[must_use]
    pub fn literal(&self) -> Option<T> {
        if self.has_expression() { None } else { self.get().ok() }
    }

    /// Returns whether the field has this value.
    #[must_use]
    pub fn is(&self, value: &T) -> Answer
    where
        T: PartialEq,
    {
        if self.has_expression() { Answer::Unknown } else { (self.get().ok().as_ref() == Some(value)).into() }
    }

    /// Returns the words that it accepts, if it is a [choice](super::syntax::choice).
    #[must_use]
    pub fn words(&self) -> &'static [&'static str] {
        &self.syntax.words
    }
}
