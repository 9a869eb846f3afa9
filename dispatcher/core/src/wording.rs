//! Chooses the wording of text that is stored in rows, such as the reason why a job was cancelled.
//!
//! Replicas must store identical rows, so an entry under older rules has to keep the text that 0.8.0 writes. Rows are never
//! rewritten, so code that compares stored text must accept both wordings.

/// The wording that a message uses. See [`Ledger::wording`](crate::ledger::Ledger::wording).
#[derive(Clone, Copy)]
pub(crate) enum Wording {
    /// The text of 0.8.0 and earlier releases. It must never change.
    Released,
    Current,
}

impl Wording {
    pub(crate) const ALL: [Self; 2] = [Self::Released, Self::Current];

    pub(crate) fn pick<T>(self, released: T, current: T) -> T {
        match self {
            Self::Released => released,
            Self::Current => current,
        }
    }
}
