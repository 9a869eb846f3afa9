//! Why something happened, such as a cancellation or an alert.
//!
//! The ledger stores a reason as a [code with details](why), and it is put into words when it is read. Messages from users,
//! workers and other programs stay text.

mod released;
mod stored;
#[cfg(test)]
mod tests;
pub mod why;

pub use stored::StoredReason;
pub use why::Code;

use crate::ids::{JobId, NodeId};
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

/// A reason. Use [`Reason::stored`] to put it into a row or a record.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Reason {
    /// A message from elsewhere, or a sentence that an earlier release stored.
    Text(String),
    /// One of Relais's own reasons.
    Coded(Box<Coded>),
}

/// A code and its details, some of which can be reasons themselves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coded {
    /// Identifies the reason.
    pub code: Code,
    /// The values that the sentence mentions, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub details: BTreeMap<Cow<'static, str>, Reason>,
}

impl Reason {
    fn coded(code: Code, details: Vec<(&'static str, Option<Self>)>) -> Self {
        let details = details.into_iter().filter_map(|(name, value)| Some((name.into(), value?))).collect();
        Self::Coded(Box::new(Coded { code, details }))
    }

    /// Returns the reason in today's words.
    #[must_use]
    pub fn text(&self) -> Cow<'_, str> {
        match self {
            Self::Text(text) => text.into(),
            Self::Coded(_) => self.worded(&Code::sentence).into(),
        }
    }

    /// Returns `None` for an empty text, which stands for no reason.
    #[must_use]
    pub fn non_empty(&self) -> Option<&Self> {
        (!matches!(self, Self::Text(text) if text.is_empty())).then_some(self)
    }

    /// Returns the code and details. An earlier release's sentence is translated if something depends on it.
    #[must_use]
    pub fn decoded(&self) -> Option<Cow<'_, Coded>> {
        match self {
            Self::Coded(coded) => Some(Cow::Borrowed(coded)),
            Self::Text(text) => released::translate(text)?.into_coded().map(Cow::Owned),
        }
    }

    /// Returns the code, as [`Reason::decoded`] does.
    #[must_use]
    pub fn code(&self) -> Option<Code> {
        self.decoded().map(|coded| coded.code)
    }

    /// Like [`Reason::decoded`], for a failure that a worker or a handler reported. Its text is never one of Relais's sentences.
    #[must_use]
    pub fn decoded_report(&self) -> Option<Cow<'_, Coded>> {
        match self {
            Self::Coded(coded) => Some(Cow::Borrowed(coded)),
            Self::Text(text) => released::translate_report(text).into_coded().map(Cow::Owned),
        }
    }

    /// Returns the error type that a worker reported, such as an exception class.
    #[must_use]
    pub fn error_class(&self) -> Option<Cow<'_, str>> {
        match self {
            Self::Coded(coded) => coded.details.get("class").map(Self::text),
            Self::Text(text) => released::error_class(text).map(Cow::Borrowed),
        }
    }

    /// Applies `shorten` to the text, or to each detail. Cutting the sentence instead would make rows depend on its wording.
    #[must_use]
    pub fn shortened(&self, shorten: &impl Fn(&str) -> String) -> Self {
        match self {
            Self::Text(text) => Self::Text(shorten(text)),
            Self::Coded(coded) => {
                let details = coded.details.iter().map(|(name, value)| (name.clone(), value.shortened(shorten)));
                Self::Coded(Box::new(Coded { code: coded.code, details: details.collect() }))
            }
        }
    }

    fn into_coded(self) -> Option<Coded> {
        match self {
            Self::Coded(coded) => Some(*coded),
            Self::Text(_) => None,
        }
    }

    fn worded(&self, sentence_of: &dyn Fn(Code) -> &'static str) -> String {
        let coded = match self {
            Self::Text(text) => return text.clone(),
            Self::Coded(coded) => coded,
        };
        let detail = |name: &str| Some(coded.details.get(name)?.worded(sentence_of));
        let parts = sentence_of(coded.code).split(['[', ']']);
        parts.filter_map(|part| filled(part, &detail)).collect()
    }
}

/// Inserts the details into a part of a sentence. Returns `None` if one of them is missing.
fn filled(part: &str, detail: &impl Fn(&str) -> Option<String>) -> Option<String> {
    // Literal text and the names of details alternate.
    let pieces = part.split(['{', '}']).enumerate();
    pieces.map(|(position, piece)| if position % 2 == 0 { Some(piece.to_owned()) } else { detail(piece) }).collect()
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.text())
    }
}

impl fmt::Debug for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => text.fmt(f),
            Self::Coded(coded) => coded.fmt(f),
        }
    }
}

impl Default for Reason {
    fn default() -> Self {
        Self::Text(String::new())
    }
}

impl From<String> for Reason {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

/// A value that a reason can mention. `None` leaves the detail out.
pub trait Detail {
    /// Returns the value as it is stored.
    fn into_detail(self) -> Option<Reason>;
}

impl Detail for Reason {
    fn into_detail(self) -> Option<Reason> {
        Some(self)
    }
}

impl Detail for StoredReason {
    fn into_detail(self) -> Option<Reason> {
        Some(self.into())
    }
}

impl Detail for &str {
    fn into_detail(self) -> Option<Reason> {
        Some(Reason::Text(self.to_owned()))
    }
}

impl<T: Detail + Clone> Detail for &T {
    fn into_detail(self) -> Option<Reason> {
        self.clone().into_detail()
    }
}

impl<T: Detail> Detail for Option<T> {
    fn into_detail(self) -> Option<Reason> {
        self?.into_detail()
    }
}

macro_rules! displayed_details {
    ($($value:ty),*) => {$(
        impl Detail for $value {
            fn into_detail(self) -> Option<Reason> {
                Some(Reason::Text(self.to_string()))
            }
        }
    )*};
}

displayed_details!(String, u16, u32, u64, usize, JobId, NodeId, UnixMs);
