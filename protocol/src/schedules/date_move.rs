//! The field `move_skipped` of a schedule.

use serde::{Deserialize, Serialize};

/// Where the times of a skipped date go. A working day is a day from Monday to Friday that is not skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum DateMove {
    /// They are dropped on purpose, so there is no warning.
    Never,
    /// To the working day before.
    Before,
    /// To the working day after.
    After,
}

impl DateMove {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Before, Self::After, Self::Never];

    /// Returns its name in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Never => "never",
            Self::Before => "before",
            Self::After => "after",
        }
    }
}
