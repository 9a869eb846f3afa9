//! What version 0.5.0 has in place of some documents and fields:
//!
//! ```text
//! state of the cluster, marks of copies   settings with the name of the document
//! the queues of a token                   a second type of token, with a record and a table of its own
//! a retry from the start                  a second record
//! ```
//!
//! Version 0.6.0 keeps the fence of services and the list of scans in marks of copies.

use crate::access::document::{BACKUP_STATE, CA_ROTATION, DocumentId, DocumentKind, SECRET_KEY, VOTER_IDS};
use crate::access::token::{LimitedToken, LimitedTokenRow, Token, TokenRow};
use crate::fields::field;
use crate::schedules::schedule::{ScheduleName, ScheduleRow};
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_128;

const MARK_PREFIX: &str = "copy_success_";

/// Returns the name of the mark that a copy with this payload has in a schedule. Version 0.5.0 has chosen it.
#[must_use]
pub fn copy_mark_name(row: &ScheduleRow, payload: &str) -> String {
    let payload: Value = serde_json::from_str(payload).unwrap_or_default();
    let identity = format!("{} {} {payload}", row.first_name(), row.created_at.0);
    format!("{MARK_PREFIX}{:x}", xxh3_128(identity.as_bytes()))
}

/// Returns the document that a setting with this name stands for, if any.
#[must_use]
pub fn document_in_setting(key: &str) -> Option<DocumentId> {
    match key {
        SECRET_KEY | CA_ROTATION | BACKUP_STATE | VOTER_IDS => Some(DocumentKind::State.named(key)),
        _ => key.starts_with(MARK_PREFIX).then(|| DocumentKind::CopyMark.named(key)),
    }
}

/// Returns the mark that version 0.6.0 has in place of [`SERVICE_FENCE`](crate::access::document::SERVICE_FENCE).
#[must_use]
pub fn service_fence_mark() -> DocumentId {
    DocumentKind::CopyMark.named("service_fence")
}

/// Returns the mark in which version 0.6.0 has listed the scans of a workflow.
#[must_use]
pub fn scan_list(workflow: &ScheduleName) -> DocumentId {
    DocumentKind::CopyMark.named(&format!("scans_{workflow}"))
}

impl Token {
    fn in_old_form(&self) -> Option<LimitedToken> {
        let (mut token, queues) = (self.clone(), self.fields.queues()?.clone());
        token.fields.remove::<field::Queues>();
        Some(LimitedToken { token, queues })
    }
}

impl TokenRow {
    /// Returns the row that version 0.5.0 has for it, if that is another one.
    #[must_use]
    pub fn in_old_form(&self) -> Option<LimitedTokenRow> {
        Some(LimitedTokenRow { limited: self.token.in_old_form()?, changed: self.changed })
    }
}

impl From<LimitedToken> for Token {
    fn from(LimitedToken { mut token, queues }: LimitedToken) -> Self {
        token.fields.set(field::Queues(queues));
        token
    }
}

impl From<LimitedTokenRow> for TokenRow {
    fn from(row: LimitedTokenRow) -> Self {
        Self { token: row.limited.into(), changed: row.changed }
    }
}
