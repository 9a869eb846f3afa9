//! The tokens of clients and of joining nodes.

use super::isolation::queues_to_isolate;
use crate::ledger::Ledger;
use crate::ledger::merge::join::join_tokens;
use crate::ledger::merge::{ChunkBuilder, parse_key};
use crate::rows::tables;
use relais_protocol::access::document::{DocumentChange, DocumentKind};
use relais_protocol::access::token::{SIGN_ON, Token, TokenRole, TokenRow};
use relais_protocol::cluster::history::Stamp;
use relais_protocol::cluster::merge::{MergeRow, Merged, TombstoneId};
use relais_protocol::codec;
use relais_protocol::feature::Feature;
use relais_protocol::record::{Outcome, Refusal};
use std::ops::Bound::{Excluded, Unbounded};

/// The document of the cluster's state that keeps it closed without any token.
const WAS_CLOSED: &str = "was_closed";

impl Ledger {
    /// Returns all tokens that were not revoked.
    pub fn tokens(&self) -> impl Iterator<Item = &Token> {
        self.cluster.tokens.values().map(|row| &row.token)
    }

    /// Returns whether every request needs a token: the cluster has ever had one, or sign-on.
    #[must_use]
    pub fn needs_token(&self) -> bool {
        // A node without a replica gets the cluster's state in the form of settings.
        let has_state = |name: &str| self.state(name).is_some() || self.setting_row(name).is_some();
        self.tokens().any(|token| token.role != TokenRole::Join) || has_state(SIGN_ON) || has_state(WAS_CLOSED)
    }

    /// Returns whether a token with this id exists or was revoked.
    #[must_use]
    pub fn has_ever_had_token(&self, id: u64) -> bool {
        self.cluster.tokens.contains_key(&id) || self.tombstones.has_token(id)
    }

    pub(in crate::ledger) fn is_token_valid(&self, id: u64) -> bool {
        self.cluster.tokens.get(&id).is_some_and(|row| row.token.expires_at.is_none_or(|end| end > self.now()))
    }

    pub(in crate::ledger) fn create_token(&mut self, token: Token) -> Outcome {
        // Token ids are never reused, so this is a repeated record of a token that was revoked since.
        if self.tombstones.has_token(token.id) {
            return Outcome::Refused(Refusal::TokenUnknown);
        }
        let changed = self.stamp();
        self.store_token(TokenRow { token, changed });
        Outcome::Done
    }

    fn store_token(&mut self, row: TokenRow) {
        self.remove_token(row.token.id);
        if self.settings().requires_isolation {
            self.remember_limited_queues(queues_to_isolate(&row.token));
        }

        let (table, bytes) =
            self.old_token_row(&row).unwrap_or_else(|| (tables::TOKEN, codec::encode(codec::FORMAT, &row)));
        self.overlay.write(tables::key(table, &row.token.id.to_be_bytes()), Some(bytes));
        self.cluster.tokens.insert(row.token.id, row);
    }

    pub(in crate::ledger) fn revoke_token(&mut self, id: u64) -> Outcome {
        let is_for_api = self.cluster.tokens.get(&id).is_some_and(|row| row.token.role != TokenRole::Join);
        if !self.remove_token(id) {
            return Outcome::Refused(Refusal::TokenUnknown);
        }
        // Any revocation writes this, since the two sides of a split pair could each revoke one of the last two tokens.
        if is_for_api && self.entry_has(Feature::StaysClosed) && self.state(WAS_CLOSED).is_none() {
            self.change_document(DocumentChange::put(DocumentKind::State.named(WAS_CLOSED), "true".to_owned(), None));
        }
        self.add_tombstone(TombstoneId::Token(id));
        Outcome::Done
    }

    pub(in crate::ledger) fn remove_token(&mut self, id: u64) -> bool {
        for table in [tables::TOKEN, tables::LIMITED_TOKEN] {
            self.overlay.write(tables::key(table, &id.to_be_bytes()), None);
        }

        let Some(row) = self.cluster.tokens.remove(&id) else { return false };
        self.remember_limited_queues(queues_to_isolate(&row.token));
        true
    }

    /// Returns the table and the bytes of a token's row, if the entry must write it in the old form.
    fn old_token_row(&self, row: &TokenRow) -> Option<(u8, Vec<u8>)> {
        let old = row.in_old_form().filter(|_| !self.entry_has(Feature::AddedFields))?;
        Some((tables::LIMITED_TOKEN, codec::encode(codec::FORMAT, &old)))
    }

    pub(in crate::ledger) fn merge_token(&mut self, row: TokenRow, since: Stamp, merged: &mut Merged) {
        if self.tombstones.has_token(row.token.id) {
            return;
        }
        let own = self.cluster.tokens.get(&row.token.id);
        if own.is_some_and(|own| own.token == row.token) {
            return;
        }
        merged.conflicts += u32::from(own.is_some_and(|own| own.changed > since));
        let joined = own.map_or_else(|| row.clone(), |own| join_tokens(own, &row));
        if own != Some(&joined) {
            self.store_token(TokenRow { changed: self.stamp(), ..joined });
        }
    }

    pub(in crate::ledger) fn export_tokens(
        &self,
        since: Stamp,
        after: Option<&[u8]>,
        chunk: &mut ChunkBuilder,
    ) -> bool {
        let from = parse_key(after).map_or(Unbounded, |bytes| Excluded(u64::from_be_bytes(bytes)));
        let rows = self.cluster.tokens.range((from, Unbounded)).filter(|(_, row)| row.changed > since);
        rows.into_iter().all(|(id, row)| chunk.push(id.to_be_bytes().to_vec(), MergeRow::Token(row.clone())))
    }
}
