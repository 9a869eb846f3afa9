//! What version 0.5.0 has in place of some documents, fields and calls:
//!
//! ```text
//! state of the cluster, marks of copies   settings with the name of the document
//! the queues of a token                   a second type of token, with a record and a table of its own
//! a retry from the start                  a second record
//! the tries of a webhook                  the progress of attempt 0, as JSON text
//! ```

use crate::document::{BACKUP_STATE, CA_ROTATION, DocumentId, DocumentKind, SECRET_KEY, VOTER_IDS};
use crate::fields::Field;
use crate::ids::Fence;
use crate::record::Record;
use crate::schedule::ScheduleRow;
use crate::token::{LimitedToken, LimitedTokenRow, Token, TokenRow};
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_128;

/// Stands for the webhook of a job in `Call::Progress`. No attempt has this fencing token.
pub const DELIVERY_FENCE: Fence = Fence(0);

const MARK_PREFIX: &str = "copy_success_";

/// Returns the name of the mark that a copy with this payload has in a schedule. Version 0.5.0 has chosen it.
#[must_use]
pub fn copy_mark_name(row: &ScheduleRow, payload: &str) -> String {
    let payload: Value = serde_json::from_str(payload).unwrap_or_default();
    let identity = format!("{} {} {payload}", row.schedule.name, row.created_at.0);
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

impl Token {
    fn in_old_form(&self) -> Option<LimitedToken> {
        let (mut token, queues) = (self.clone(), self.fields.queues()?.clone());
        token.fields.retain(|field| !matches!(field, Field::Queues(_)));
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
        token.fields.set(Field::Queues(queues));
        token
    }
}

impl From<LimitedTokenRow> for TokenRow {
    fn from(row: LimitedTokenRow) -> Self {
        Self { token: row.limited.into(), changed: row.changed }
    }
}

impl Record {
    /// Turns it into the record with which version 0.5.0 makes the same change, if there is one.
    pub fn use_old_form(&mut self) {
        let old = match self {
            Self::TokenCreated(token) => token.in_old_form().map(|token| Self::LimitedTokenCreated(Box::new(token))),
            Self::Retry { job, fields } if fields.iter().eq([&Field::FromStart(())]) => {
                Some(Self::RetryFromStart { job: *job })
            }
            Self::DocumentChanged(change) if document_in_setting(&change.id.name).as_ref() == Some(&change.id) => {
                let setting = |text: &String| Self::Setting { key: change.id.name.clone(), value: text.clone() };
                change.content.as_ref().map(|content| setting(&content.text))
            }
            // Version 0.5.0 has neither workflows nor services. In the old form, their job would count as changed.
            Self::ScheduleSet(set) if set.schedule.kind() != "schedule" => None,
            _ => return self.new_job_mut().into_iter().for_each(|spec| spec.use_old_form()),
        };
        if let Some(old) = old {
            *self = old;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{FORMAT, encode};
    use crate::document::DocumentChange;
    use crate::feature::Feature;
    use crate::fields::Owner;
    use crate::ids::JobId;
    use crate::queue::QueuePattern;
    use crate::time::UnixMs;
    use crate::token::TokenRole;

    #[test]
    fn new_records_have_an_old_form_that_the_last_release_reads() {
        let (name, role, fields) = ("a".to_owned(), TokenRole::Read, Default::default());
        let token = Token { id: 1, name, role, hash: [1; 32], created_at: UnixMs(1), expires_at: None, fields };
        let limited = LimitedToken { token, queues: vec![QueuePattern::parse("etl-*").unwrap()] };
        let (job, owner) = (JobId(1), Some(Owner::Schedule("nightly".into())));
        let mark = DocumentChange::put(DocumentKind::CopyMark.named("copy_success_1"), "b".into(), owner);
        let setting = |key: &str| Record::Setting { key: key.into(), value: "b".into() };
        for (mut new, old) in [
            (Record::TokenCreated(Box::new(limited.clone().into())), Record::LimitedTokenCreated(Box::new(limited))),
            (
                Record::Retry { job, fields: [Field::FromStart(())].into_iter().collect() },
                Record::RetryFromStart { job },
            ),
            (Record::put_state(SECRET_KEY, "b".into()), setting("secret_key")),
            (Record::DocumentChanged(Box::new(mark)), setting("copy_success_1")),
        ] {
            assert_eq!(new.feature().map(Feature::rules), Some(6), "{new:?}");
            new.use_old_form();
            assert!(new.feature().is_none_or(|feature| feature.is_in(5)), "{new:?}");
            assert_eq!((encode(FORMAT, &new)[0], new), (FORMAT, old));
        }
    }

    #[test]
    fn a_secret_with_the_name_of_a_state_stays_a_secret() {
        let secret = DocumentChange::put(DocumentKind::Secret.named(SECRET_KEY), "b".into(), None);
        let mut record = Record::DocumentChanged(Box::new(secret.clone()));
        record.use_old_form();
        assert_eq!(record, Record::DocumentChanged(Box::new(secret)));
    }
}
