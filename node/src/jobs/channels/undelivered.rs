//! Why a receiver has not taken a message, and what can help.

use lettre::Address;
use std::fmt::Display;

/// The most characters in an error.
const REASON_CHARS_MAX: usize = 500;

pub(crate) struct Undelivered {
    pub(crate) reason: String,
    pub(crate) remedy: Remedy,
}

#[derive(PartialEq, Eq)]
pub(crate) enum Remedy {
    /// The channel takes nothing now, so later messages wait, too. The receiver has asked for this pause.
    Retry { after_ms: u64 },
    /// The receiver will never take this text.
    Shorten,
    /// Some addresses have got the mail. Of those that have `missed` it, the server may take the `deferred` ones later.
    RetryOnly { deferred: Vec<Address>, missed: Vec<Address> },
}

/// Returns trouble of the channel as a whole.
pub(crate) fn because(reason: impl Display) -> Undelivered {
    let reason = reason.to_string().chars().take(REASON_CHARS_MAX).collect();
    Undelivered { reason, remedy: Remedy::Retry { after_ms: 0 } }
}
