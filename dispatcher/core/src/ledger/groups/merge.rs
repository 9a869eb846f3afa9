//! Exports and merges groups after a split.

use super::tasks::halt_reason;
use super::{Entry, Groups};
use crate::ledger::Ledger;
use crate::ledger::merge::join::join_groups;
use crate::ledger::merge::{Affected, ChunkBuilder, Findings, MergeOrder, Split};
use crate::rows::tables;
use relais_protocol::cluster::history::Stamp;
use relais_protocol::cluster::merge::MergeRow;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::group::{GroupId, GroupInputs, GroupRow, GroupSpec};
use relais_protocol::jobs::job::Cancel;
use relais_protocol::jobs::state::StateName;
use relais_protocol::workflows::workflow::CONTESTED;

impl Groups {
    /// Returns the groups that wait for the end of a merge.
    pub(in crate::ledger) fn healing(&self) -> Vec<GroupId> {
        self.rows().filter(|row| row.healing).map(|row| row.id).collect()
    }

    /// Returns the cancel for a member that arrives after its group was stopped.
    pub(in crate::ledger) fn cancel_of_member(&self, id: JobId, rules: u16) -> Option<Cancel> {
        let halt = self.entry_of(id)?.row.halt.as_ref()?;
        Some(Cancel { at: halt.wish.at, reason: halt_reason(halt).stored(rules) })
    }
}

impl Ledger {
    /// Merges a group from the other side of a split. Its members follow later.
    pub(in crate::ledger) fn merge_group(&mut self, mut row: GroupRow, split: Split) {
        let id = row.id;
        if split.order == MergeOrder::WorkFirst {
            match self.groups.row(id) {
                // The other side has not touched the group, and here retention has deleted it.
                None if row.changed <= split.since => return,
                None => {}
                Some(own) if !split.has_two_histories => {
                    row.halt = row.halt.or_else(|| own.halt.clone());
                    row.ended = own.ended;
                }
                Some(own) if own.ended.is_none() || row.ended.is_none() => self.review_members_later(id),
                Some(_) => {}
            }
        }

        let (changed, own) = (self.stamp(), self.groups.entries.get(&id));
        let mut entry = match own {
            Some(own) => {
                let joined = GroupRow {
                    changed: own.row.changed,
                    ..join_groups(&own.row, &row, split.order, self.rules_in_force())
                };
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

    fn review_members_later(&mut self, id: GroupId) {
        self.note_for_review(Affected::Group(id.as_job()), |findings| {
            findings.is_open_on_one_side = true;
            findings.next_member = 0;
        });
    }

    /// Treats the items of a step as open work on the side that has not reached the step.
    pub(in crate::ledger) fn reopen_new_group(&mut self, id: GroupId, since: Stamp) {
        let Some(entry) = self.groups.entries.get(&id) else { return };
        if entry.row.submit_stamp.0 <= since.0 || entry.failed() == 0 || entry.row.body_hash == CONTESTED {
            return;
        }

        self.groups.change(id, self.stamp(), |row| {
            row.healing = true;
            row.take_back_abort();
        });
        self.review_members_later(id);
    }

    /// Lets a group follow its merged members. Returns the findings to go on with, if the entry is full before that.
    pub(in crate::ledger) fn review_merged_group(
        &mut self,
        id: JobId,
        mut findings: Findings,
        since: Stamp,
    ) -> Option<Findings> {
        let group = GroupId::of(id);
        let row = self.groups.row(group)?;
        let members = if findings.is_open_on_one_side && row.halt.is_none() { row.made } else { 0 };

        // A side that fails fast gets to members for which the other side has no row yet.
        while findings.next_member < members {
            let member = group.member(findings.next_member);
            self.take_back_abort(member);
            findings.has_overruled_failure |= self.reopen_if_one_sided(member, since);
            findings.next_member += 1;
            if !self.use_transition() {
                return Some(findings);
            }
        }

        let entry = self.groups.entries.get(&group)?;
        if entry.in_states(&[StateName::Succeeded]) == u64::from(entry.row.count) && entry.row.body_hash != CONTESTED {
            self.groups.change(group, self.stamp(), GroupRow::take_back_abort);
        }
        self.finish_healing(group);

        let spec = self.group_spec(group)?.spec;
        if let Some(step) = spec.role().step() {
            self.note_for_review(Affected::Job(step.run.id), |_| {});
        }
        if findings.has_overruled_failure {
            self.review_completion(id);
            self.note_decided_dependents(id);
            if let Some(run) = spec.role().scheduled() {
                self.take_back_failure(run, id);
            }
        }
        None
    }

    /// A member that its worker stops anyway then counts as lost, and runs again.
    fn take_back_abort(&mut self, member: JobId) {
        let Some(mut job) = self.take_job(member) else { return };
        if job.state.is_terminal() || job.cancel.take_if(|cancel| cancel.follows_failure()).is_none() {
            return self.jobs.put_back(job);
        }
        job.changed = self.stamp();
        self.jobs.put(job);
    }

    /// Ends the merge of a group, after the last row has arrived.
    pub(in crate::ledger) fn finish_healing(&mut self, id: GroupId) {
        let Some(entry) = self.groups.entries.get(&id) else { return };
        let ended = entry.row.ended.filter(|_| entry.has_ended()).map(|(at, _)| (at, entry.final_state()));
        self.groups.change(id, self.stamp(), |row| {
            row.healing = false;
            row.ended = ended;
        });
        self.group_state_changed(id);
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
            let with_open_work = self.exports_open_work(since);
            let rows = self.groups.rows().filter(|row| row.changed > since || with_open_work && row.ended.is_none());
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
