//! Where the ledger stores the file versions that a step read.

use crate::access::document::{DocumentId, DocumentKind};
use crate::ids::JobId;

/// Returns the document that lists the file versions which a copy step read. It is deleted with the step's job.
#[must_use]
pub fn reading_of(job: JobId) -> DocumentId {
    DocumentKind::CopyMark.named(&format!("read_{job}"))
}
