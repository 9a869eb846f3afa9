//! Stores [reasons](relais_protocol::reason) in the form that the rules in force allow.

use crate::ledger::Ledger;
use relais_protocol::alerts::alert::Cause;
use relais_protocol::jobs::job::{Cancel, ErrorKind, JobError};
use relais_protocol::reason::{Code, Reason, StoredReason, why};

impl Ledger {
    /// Returns the rules of the entry that is being applied, or else the rules for the next entry.
    pub(in crate::ledger) fn rules_in_force(&self) -> u16 {
        if self.cluster.is_applying { self.cluster.entry_rules } else { self.rules() }
    }

    /// Prepares a reason for a row or a record.
    #[must_use]
    pub fn stored_reason(&self, reason: Reason) -> StoredReason {
        reason.stored(self.rules_in_force())
    }

    /// Returns an error for a row or a record.
    #[must_use]
    pub fn job_error(&self, kind: ErrorKind, reason: Reason) -> JobError {
        JobError { kind, message: self.stored_reason(reason) }
    }

    pub(in crate::ledger) fn cancel_request(&self, reason: Reason) -> Cancel {
        Cancel { at: self.now(), reason: self.stored_reason(reason) }
    }

    pub(in crate::ledger) fn alert_cause(&self, reason: Reason) -> Cause {
        Cause { text: self.stored_reason(reason), ..Cause::default() }
    }
}

/// Marks a client's reason for a cancellation as such, so that it can't be mistaken for a sentence of an earlier release.
pub(in crate::ledger) fn client_reason(given: StoredReason) -> Reason {
    // The Python library reports this reason when a Celery task continues in another job.
    if let Some(coded) = given.decoded().filter(|coded| coded.code == Code::HandedOver) {
        return Reason::Coded(Box::new(coded.into_owned()));
    }
    match given.into() {
        Reason::Text(note) if !note.is_empty() => why::requested(note),
        other => other,
    }
}
