//! Stores [silences](relais_protocol::alerts::silence), and finds those that hold back an alert.

use super::timing::DAY_MS;
use crate::ledger::Ledger;
use relais_protocol::access::document::{DocumentChange, DocumentKind};
use relais_protocol::alerts::alert::{Subject, from_text, to_text};
use relais_protocol::alerts::alert_state::AlertState;
use relais_protocol::alerts::silence::Silence;
use relais_protocol::feature::Feature;
use relais_protocol::record::Outcome;
use relais_protocol::time::UnixMs;

/// A silence that has ended is kept for so long, so that a merge does not bring back the one that it has lifted.
const KEPT_MS: u64 = 30 * DAY_MS;

impl Ledger {
    /// Returns all silences, also some that have ended.
    pub fn silences(&self) -> impl Iterator<Item = Silence> {
        self.documents(DocumentKind::Silence).filter_map(|(_, document)| from_text(&document.text))
    }

    /// Returns the end of the silences that hold back an alert, by the time of the last entry.
    #[must_use]
    pub fn silenced_until(&self, state: &AlertState) -> Option<UnixMs> {
        let of_targets = Silence::targets_of(state).filter_map(|target| self.end_of_silence(&target)).max();
        let of_nodes = || self.entry_has(Feature::MissingWork).then(|| self.end_of_node_silences(state))?;
        of_targets.or_else(of_nodes)
    }

    /// Returns when a target's silence ends, if it has one now.
    pub(super) fn end_of_silence(&self, target: &Subject) -> Option<UnixMs> {
        let (_, document) = self.document(&DocumentKind::Silence.named(&target.key()))?;
        from_text::<Silence>(&document.text).map(|silence| silence.until).filter(|until| *until > self.now())
    }

    pub(in crate::ledger) fn set_silence(&mut self, silence: &Silence) -> Outcome {
        let now = self.now();
        let is_old = |updated_at: UnixMs, text: &str| {
            from_text::<Silence>(text).is_none_or(|old| now.since(old.until.max(updated_at)) > KEPT_MS)
        };
        let old =
            self.documents(DocumentKind::Silence).filter(|(row, document)| is_old(row.updated_at, &document.text));
        for id in old.map(|(row, _)| row.id.clone()).collect::<Vec<_>>() {
            self.remove_document(&id);
        }

        self.store_silence(silence);
        self.release_held_alerts();
        Outcome::Done
    }

    pub(super) fn store_silence(&mut self, silence: &Silence) {
        let id = DocumentKind::Silence.named(&silence.target.key());
        self.change_document(DocumentChange::put(id, to_text(silence), None));
    }

    /// The next definition with the same name may be another team's.
    pub(in crate::ledger) fn lift_silence_of_deleted(&mut self, target: Subject) {
        if self.entry_has(Feature::TeamsApart) && self.document(&DocumentKind::Silence.named(&target.key())).is_some() {
            self.set_silence(&Silence { target, until: UnixMs(0), by: String::new(), note: String::new() });
        }
    }

    /// Makes the alerts due whose silence was lifted or shortened.
    pub(super) fn release_held_alerts(&mut self) {
        let now = self.now();
        let held = self
            .alerts()
            .filter(|state| state.told.held_until > now && self.silenced_until(state) < Some(state.told.held_until));
        for mut state in held.cloned().collect::<Vec<_>>() {
            state.told.held_until = now;
            self.store_alert(&state);
        }
    }
}
