//! Which rules the cluster may use while its nodes are upgraded.
//!
//! A dispatcher that finds nodes of an earlier version stores which rules all nodes know. The cluster uses no newer ones
//! until the upgrade is finished. So it can go back, even when all nodes run the new version.
//!
//! The state is in the table of the settings, under names that nobody can set, because the earlier version reads it there.

use crate::ledger::Ledger;
use relais_protocol::feature::{Feature, OLDEST_PEER_RULES, RULES, rules_of, version_of};
use relais_protocol::nodes::node::{NodeRow, NodeState};
use relais_protocol::record::Record;
use relais_protocol::time::UnixMs;

/// The row with the newest rules that the cluster may use.
const RULES_KEY: &str = "upgrade_rules";
/// The row with the time since which all nodes know newer rules. It is a row of its own, so that a late change of it can't
/// undo the end of an upgrade.
const READY_KEY: &str = "upgrade_ready";
/// After this time with the new version on all nodes, an upgrade is finished, in ms.
const FINISH_AFTER_MS: u64 = 3_600_000;
/// After this time, in ms, a node that is offline is not expected to return with its journal: one week.
const AWAY_MAX_MS: u64 = 7 * 24 * 3_600_000;

fn is_away(row: &NodeRow) -> bool {
    matches!(row.node_state, NodeState::Left | NodeState::Offline)
}

fn setting(key: &str, value: String) -> Record {
    Record::Setting { key: key.to_owned(), value }
}

/// Returns the record that lets the cluster use these rules.
pub(super) fn allow_rules(rules: u16) -> Record {
    setting(RULES_KEY, rules.to_string())
}

impl Ledger {
    /// Returns the newest version of the rules that every node supports, and that the last upgrade allows. The dispatcher
    /// uses it for new entries. Offline nodes count, too: they return with their journal and apply the entries that they
    /// missed. Nodes that are away for longer start from a snapshot.
    #[must_use]
    pub fn rules(&self) -> u16 {
        let known = self.expected_rules(self.now()).map(|(_, rules)| rules).min();
        known.unwrap_or(RULES).min(self.allowed_rules().unwrap_or(RULES))
    }

    /// Returns the rules that a node must know to be part of the cluster, because entries have used them. After a start
    /// this is 0 until an entry is applied.
    #[must_use]
    pub fn required_rules(&self) -> u16 {
        self.cluster.applied_rules
    }

    /// Raises [`Ledger::required_rules`] after an entry. A new cluster or a restored one uses the newest rules before it
    /// knows the version of any node; such entries don't count.
    pub(in crate::ledger) fn note_applied_rules(&mut self, rules: u16) {
        if rules > self.cluster.applied_rules && self.nodes().any(|row| !row.facts.version.is_empty()) {
            self.cluster.applied_rules = rules.min(self.rules()).max(self.cluster.applied_rules);
        }
    }

    /// Returns whether the entry that is being applied may use a feature.
    pub(in crate::ledger) fn entry_has(&self, feature: Feature) -> bool {
        feature.is_in(self.cluster.entry_rules)
    }

    /// Returns whether an entry with these rules may have this record.
    #[must_use]
    pub fn allows(rules: u16, record: &Record) -> bool {
        record.feature().is_none_or(|feature| feature.is_in(rules))
    }

    /// Checks that the cluster may use a feature.
    ///
    /// # Errors
    /// See [`Ledger::check_rules`].
    pub fn check_feature(&self, feature: Feature, now: UnixMs) -> Result<(), String> {
        self.check_rules(feature.rules(), now)
    }

    /// Returns the rules that the last upgrade allows; `None` if there was none.
    fn allowed_rules(&self) -> Option<u16> {
        self.stored_rules().map(|rules| rules.max(OLDEST_PEER_RULES))
    }

    fn stored_rules(&self) -> Option<u16> {
        self.cluster.settings.get(RULES_KEY)?.value.parse().ok()
    }

    fn ready_since(&self) -> Option<UnixMs> {
        self.cluster.settings.get(READY_KEY)?.value.parse().ok().map(UnixMs)
    }

    /// Returns the record with which a new dispatcher begins the first upgrade, if there are nodes of an earlier version. It
    /// also ends the way back to a version that is older than [`OLDEST_PEER_RULES`].
    pub(crate) fn begin_upgrade(&self) -> Option<Record> {
        let is_stored = self.stored_rules().is_some_and(|rules| rules >= OLDEST_PEER_RULES);
        (!is_stored && self.rules() < RULES).then(|| allow_rules(self.rules()))
    }

    /// Returns the record that finishes the upgrade, if all running nodes know newer rules. The others may never return,
    /// and only a finished upgrade may be able to remove them. [`Ledger::check_rules`] still takes account of them.
    #[must_use]
    pub fn finish_upgrade(&self) -> Option<Record> {
        let allowed = self.allowed_rules()?;
        let known = self.nodes().filter(|row| !is_away(row)).map(|row| rules_of(&row.facts.version)).min()?;
        (known > allowed).then(|| allow_rules(known))
    }

    /// Returns when the upgrade finishes by itself, if all running nodes have the new version.
    #[must_use]
    pub fn upgrade_finishes_at(&self) -> Option<UnixMs> {
        self.finish_upgrade().and(self.ready_since()).map(|since| since.plus(FINISH_AFTER_MS))
    }

    /// Returns the record with the next step of the upgrade, if one is due.
    #[must_use]
    pub fn continue_upgrade(&self, now: UnixMs) -> Option<Record> {
        match (self.finish_upgrade(), self.ready_since()) {
            (None, None) => None,
            (None, Some(_)) => Some(setting(READY_KEY, String::new())),
            (Some(_), None) => Some(setting(READY_KEY, now.0.to_string())),
            (Some(finish), Some(since)) => (now.since(since) >= FINISH_AFTER_MS).then_some(finish),
        }
    }

    /// Returns the nodes that are there at `now` or may return with their journal, and the rules that each of them knows.
    ///
    /// A node that is older than [`OLDEST_PEER_RULES`] is rejected, and can only return with a later version. So the cluster
    /// never uses older rules, even before such a node has reported its new version after an upgrade with all nodes stopped.
    fn expected_rules(&self, now: UnixMs) -> impl Iterator<Item = (&NodeRow, u16)> {
        let expected = self.nodes().filter(move |row| !is_away(row) || now.since(row.since) < AWAY_MAX_MS);
        expected.map(|row| (row, rules_of(&row.facts.version).max(OLDEST_PEER_RULES)))
    }

    /// Checks that version `rules` may be used. This works on a node without a replica, too, which knows no ledger time:
    /// so the caller gives the time.
    ///
    /// # Errors
    /// A node does not know these rules, or the cluster may go back to a version that does not. The text says what to do.
    pub fn check_rules(&self, rules: u16, now: UnixMs) -> Result<(), String> {
        let old = self.expected_rules(now).filter(|(_, known)| *known < rules);
        let old: Vec<String> = old.map(|(row, _)| format!("`{}` ({})", row.name, row.facts.version)).collect();
        if !old.is_empty() {
            return Err(format!(
                "all nodes must run version {} or later; upgrade {}",
                version_of(rules),
                old.join(", ")
            ));
        }
        match self.allowed_rules() {
            Some(allowed) if allowed < rules => Err(format!(
                "the cluster can still roll back to version {}, which doesn't support this. The upgrade finishes once all \
                 nodes have run the new version for an hour; to finish it now, run `relais cluster upgrade --finish`",
                version_of(allowed)
            )),
            _ => Ok(()),
        }
    }
}
