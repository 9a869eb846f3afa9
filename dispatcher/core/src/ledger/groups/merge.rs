//! Exports and merges groups after a split.

use super::Entry;
use crate::ledger::Ledger;
use crate::ledger::merge::ChunkBuilder;
use crate::ledger::merge::join::join_groups;
use crate::rows::tables;
use relais_protocol::group::{GroupInputs, GroupRow, GroupSpec};
use relais_protocol::history::Stamp;
use relais_protocol::merge::MergeRow;

impl Ledger {
    /// Merges a group from the other side of a split. Its members follow later.
    pub(in crate::ledger) fn merge_group(&mut self, row: GroupRow) {
        let id = row.id;
        let (changed, own) = (self.stamp(), self.groups.entries.get(&id));
        let mut entry = match own {
            Some(own) => {
                let joined = GroupRow { changed: own.row.changed, ..join_groups(&own.row, &row) };
                if joined == own.row {
                    return;
                }
                Entry { row: joined, ..own.clone() }
            }
            None => {
                let mut entry = Entry::new(row);
                self.jobs.oldest_first(&self.overlay, id.as_job(), id.last(), |job| {
                    entry.add_member(job.id, job.state.name());
                    true
                });
                entry
            }
        };
        entry.row.changed = changed;
        entry.row.healing = true;
        self.groups.insert(entry);
        self.group_state_changed(id);
    }

    /// Ends the merge of all groups, after the last row has arrived.
    pub(in crate::ledger) fn finish_healing(&mut self) {
        let healing = self.groups.rows().filter(|row| row.healing).map(|row| row.id);
        let stamp = self.stamp();
        for id in healing.collect::<Vec<_>>() {
            let Some(entry) = self.groups.entries.get(&id) else { continue };
            let ended = entry.row.ended.filter(|_| entry.has_ended()).map(|(at, _)| (at, entry.final_state()));
            self.groups.change(id, stamp, |row| {
                row.healing = false;
                row.ended = ended;
            });
            self.group_state_changed(id);
        }
    }

    pub(in crate::ledger) fn export_groups(
        &self,
        table: u8,
        since: Stamp,
        after: Option<&[u8]>,
        chunk: &mut ChunkBuilder,
    ) -> bool {
        let mut is_complete = true;
        let mut from = tables::key(table, after.unwrap_or_default());
        if after.is_some() {
            from.push(0);
        }
        let mut push = |key: &[u8], row: Option<MergeRow>| {
            is_complete = row.is_none_or(|row| chunk.push(key.to_vec(), row));
            is_complete
        };
        if table == tables::GROUP {
            // Use the rows in memory: the stored ones may be outdated.
            let rows = self.groups.rows().filter(|row| row.changed > since);
            for row in rows {
                let key = row.id.as_job().0.to_be_bytes();
                let is_next = after.is_none_or(|after| key.as_slice() > after);
                if is_next && !push(&key, Some(MergeRow::Group(Box::new(row.clone())))) {
                    break;
                }
            }
            return is_complete;
        }
        // The other side may have removed a group that has changed here, so it gets the old template, too.
        let is_needed = |id, submit_stamp| submit_stamp > since || self.groups.has_changed_since(id, since);
        self.overlay.scan(&from, &[table + 1], false, |full_key, row| {
            let row = if table == tables::GROUP_SPEC {
                let row = tables::decode_row::<GroupSpec>(full_key, row)
                    .ok()
                    .filter(|row| is_needed(row.id, row.submit_stamp));
                row.map(|row| MergeRow::GroupSpec(Box::new(row)))
            } else {
                let row = tables::decode_row::<GroupInputs>(full_key, row)
                    .ok()
                    .filter(|row| is_needed(row.id, row.submit_stamp));
                row.map(MergeRow::GroupInputs)
            };
            push(&full_key[1..], row)
        });
        is_complete
    }
}
