//! What the checks of a document report.

/// The pointer of a value, and what is wrong with it.
pub(super) type Mistake = (String, String);
