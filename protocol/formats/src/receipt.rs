//! How an attempt tells whether a receipt in a database is for its own work.
//!
//! A receipt is a row that commits together with the changes of a job. All jobs that may commit only once share its key.

use serde::{Deserialize, Serialize};

/// The receipts of jobs with SQL are deleted after so many days. Those of loads stay.
pub const SQL_RECEIPT_DAYS: u64 = 30;

/// The facts by which an attempt checks its receipt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptCheck {
    /// A hash of the job's work, which the receipt stores. It fits into a signed `bigint`.
    pub work: Option<u64>,
    /// The other keys under which 0.7.0 may have written the receipt.
    pub former_keys: Vec<String>,
    /// Whether the work differs from that of the step's first job. This decides about a receipt of 0.7.0, which has no hash.
    pub has_changed: bool,
}

impl ReceiptCheck {
    /// Returns whether a receipt with this hash shows that the job's own work is done.
    #[must_use]
    pub fn accepts(&self, stored_work: Option<u64>) -> bool {
        match self.work.zip(stored_work) {
            Some((own, stored)) => own == stored,
            None => !self.has_changed,
        }
    }
}
