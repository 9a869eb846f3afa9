//! The settings of the cluster.

use super::isolation::queues_to_isolate;
use crate::ledger::Ledger;
use crate::ledger::merge::ChunkBuilder;
use crate::ledger::merge::join::join_settings;
use crate::rows::tables;
use relais_protocol::cluster::history::Stamp;
use relais_protocol::cluster::merge::{MergeRow, Merged};
use relais_protocol::cluster::settings::{SettingRow, Settings};
use relais_protocol::codec;
use relais_protocol::record::Outcome;

impl Ledger {
    /// Returns the settings of the cluster.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.cluster.typed_settings
    }

    pub(in crate::ledger) fn set_setting(&mut self, key: String, value: String) -> Outcome {
        let (changed, fields) = (self.stamp(), self.set_now(self.cluster.settings.get(&key).map(|row| &row.fields)));
        let changes_late = key == "alert_late";
        self.store_setting(SettingRow { key, value, changed, fields });
        if changes_late {
            self.update_late_times();
        }
        Outcome::Done
    }

    pub(in crate::ledger) fn store_setting(&mut self, row: SettingRow) {
        let key = tables::key(tables::SETTING, row.key.as_bytes());
        self.overlay.write(key, Some(codec::encode(codec::FORMAT, &row)));
        let required_isolation = self.settings().requires_isolation;
        self.cluster.settings.insert(row.key.clone(), row);
        self.update_typed_settings();

        if self.settings().requires_isolation && !required_isolation {
            let patterns = self.tokens().flat_map(queues_to_isolate).collect();
            self.remember_limited_queues(patterns);
        }
    }

    /// Parses the settings again. Settings that this release does not know are stored, but have no effect.
    pub(in crate::ledger) fn update_typed_settings(&mut self) {
        let stored = self.cluster.settings.values().map(|row| (row.key.as_str(), row.value.as_str()));
        self.cluster.typed_settings = Settings::of(stored);
        self.queues.set_aging(self.cluster.typed_settings.priority_aging_ms);
        self.nodes.set_pools(&self.cluster.typed_settings.resources);
        self.index_limited_queues();
        self.services.review_all();
    }

    pub(in crate::ledger) fn merge_setting(&mut self, row: SettingRow, since: Stamp, merged: &mut Merged) {
        let Some(own) = self.cluster.settings.get(&row.key) else {
            self.store_setting(SettingRow { changed: self.stamp(), ..row });
            return;
        };
        if own.value == row.value || own.changed == row.changed {
            return;
        }
        let joined = join_settings(own, &row);
        let is_news = joined != *own;
        // The cluster keeps some state of its own among the settings. Nobody needs to hear of that.
        if own.changed > since && Settings::KEYS.contains(&row.key.as_str()) {
            self.note_conflict(format_args!("setting `{}`", row.key), &joined.fields, merged);
        }
        if is_news {
            self.store_setting(SettingRow { changed: self.stamp(), ..joined });
        }
    }

    /// Returns a stored setting. At a node without a replica, the documents of the cluster's state are among them.
    #[must_use]
    pub fn setting_row(&self, key: &str) -> Option<&SettingRow> {
        self.cluster.settings.get(key)
    }

    pub(in crate::ledger) fn setting_rows(&self) -> impl Iterator<Item = &SettingRow> {
        self.cluster.settings.values()
    }

    /// Removes a row in which version 0.5.0 kept a document. The parsed settings don't depend on such rows.
    pub(in crate::ledger) fn take_old_setting(&mut self, key: &str) -> Option<SettingRow> {
        let row = self.cluster.settings.remove(key)?;
        self.overlay.write(tables::key(tables::SETTING, key.as_bytes()), None);
        Some(row)
    }

    pub(in crate::ledger) fn export_settings(
        &self,
        since: Stamp,
        after: Option<&[u8]>,
        chunk: &mut ChunkBuilder,
    ) -> bool {
        let rows =
            self.cluster.settings.iter().filter(|(key, row)| Some(key.as_bytes()) > after && row.changed > since);
        rows.into_iter().all(|(key, row)| chunk.push(key.as_bytes().to_vec(), MergeRow::Setting(row.clone())))
    }
}
