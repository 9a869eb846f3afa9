//! The owner of a document, with which the document is deleted.

use serde::{Deserialize, Serialize};

/// An object that can own documents.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Owner {
    /// The schedule with this name.
    Schedule(String),
}
