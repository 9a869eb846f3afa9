//! Job groups: many jobs that are created by one submit.
//!
//! ```text
//!   members of a group   0 ········ made ········ count
//!                        └─ rows ─┘└─ no rows yet ┘
//! ```
//!
//! The members are created in small steps. A group of a million jobs begins as one small row and a template. A limited
//! number of members (the window) waits in the queue, and more are created as those start. Each member has the journal
//! position and the time of its group's submit. So it keeps its place in the scheduling order, no matter when it is
//! created.
//!
//! The number of members by state is an index over the rows of the members. The row of the group changes only when
//! members are created, when the group is stopped, and when it ends. The next step of a group follows from that row and
//! the index alone: see [`tasks`]. Each entry handles a limited number of members. If more are left, the next `Tick`
//! continues.
//!
//! No member is created twice: indexes below `made` are never used again, and neither are ids that have a row or a
//! tombstone. Members are not deleted before their group has ended.

mod dependencies;
mod every_node;
mod merge;
mod submit;
mod tasks;
mod view;

pub use every_node::NodeOutcome;
pub use view::GroupView;

use crate::ledger::LoadError;
use crate::ledger::cluster::ClockError;
use crate::ledger::jobs::KEY_KEPT_MS;
use crate::rows::{Overlay, Rows, tables};
use dependencies::Dependencies;
use relais_protocol::cluster::history::Stamp;
use relais_protocol::codec;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::group::{GroupId, GroupRow, MEMBERS_MAX};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::{JobSpec, Origin};
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::Outcome;
use relais_protocol::time::UnixMs;
use relais_protocol::workflows::workflow::CONTESTED;
use std::collections::{BTreeMap, BTreeSet};

/// The approximate size of a group's row, in bytes.
const ROW_BYTES: usize = 250;
/// How long a group is kept that ended before it had any members, in ms.
const EMPTY_GROUP_KEPT_MS: u64 = 24 * 3_600_000;

/// The number of members by state, in the order of [`StateName::ALL`].
type Counts = [u64; StateName::ALL.len()];

/// A group and the index over its members.
#[derive(Clone, Debug)]
struct Entry {
    row: GroupRow,
    counts: Counts,
    /// The members that have not ended.
    unfinished: BTreeSet<JobId>,
}

/// An `on_complete` job that must be submitted in the current entry.
#[derive(Debug)]
struct Completion {
    of: JobId,
    state: StateName,
    spec: Box<JobSpec>,
}

/// All groups.
#[derive(Default)]
pub(in crate::ledger) struct Groups {
    entries: BTreeMap<GroupId, Entry>,
    changed: BTreeSet<GroupId>,
    /// The groups with a pending task.
    due: BTreeSet<GroupId>,
    completions: Vec<Completion>,
    dependencies: Dependencies,
}

impl Entry {
    fn new(row: GroupRow) -> Self {
        Self { row, counts: Counts::default(), unfinished: BTreeSet::new() }
    }

    fn in_states(&self, states: &[StateName]) -> u64 {
        states.iter().map(|state| self.counts[*state as usize]).sum()
    }

    /// Returns the number of members that have a row.
    fn existing(&self) -> u64 {
        self.counts.iter().sum()
    }

    fn failed(&self) -> u64 {
        self.in_states(&[StateName::Failed, StateName::Expired])
    }

    fn waiting(&self) -> u64 {
        self.in_states(&[StateName::Blocked, StateName::Scheduled, StateName::Queued])
    }

    /// Returns the number of members that are still to be created.
    fn remaining(&self) -> u32 {
        if self.row.halt.is_some() { 0 } else { self.row.count - self.row.made }
    }

    fn add_member(&mut self, id: JobId, state: StateName) {
        self.counts[state as usize] += 1;
        if !state.is_terminal() {
            self.unfinished.insert(id);
        }
    }

    fn remove_member(&mut self, id: JobId, state: StateName) {
        let count = &mut self.counts[state as usize];
        *count = count.saturating_sub(1);
        self.unfinished.remove(&id);
    }

    /// Returns the final state of the group. All members must have ended.
    fn final_state(&self) -> StateName {
        let all_well = self.in_states(&[StateName::Succeeded]) == u64::from(self.row.count);
        match &self.row.halt {
            Some(halt) if halt.aborted => StateName::Failed,
            Some(_) if !all_well => StateName::Cancelled,
            _ if self.failed() > 0 => StateName::Failed,
            _ if self.in_states(&[StateName::Cancelled]) > 0 => StateName::Cancelled,
            _ => StateName::Succeeded,
        }
    }
}

impl Groups {
    /// Loads the groups. Their members are added when the jobs are loaded.
    pub(in crate::ledger) fn load(rows: &dyn Rows) -> Result<Self, LoadError> {
        let rows = tables::load_table(rows, tables::GROUP, |row: &GroupRow| row.id)?;
        Ok(Self { entries: rows.into_iter().map(|(id, row)| (id, Entry::new(row))).collect(), ..Self::default() })
    }

    /// Finds the groups with a pending task. All members must be loaded before.
    pub(in crate::ledger) fn find_due(&mut self) {
        self.completions.clear();
        self.due =
            self.entries.values().filter(|entry| entry.next_task().is_some()).map(|entry| entry.row.id).collect();
    }

    pub(in crate::ledger) fn write_changed(&mut self, overlay: &mut Overlay) {
        for id in std::mem::take(&mut self.changed) {
            let row = self.entries.get(&id).map(|entry| codec::encode(codec::FORMAT, &entry.row));
            overlay.write(row_key(id), row);
        }
    }

    pub(in crate::ledger) fn changed_bytes(&self) -> usize {
        self.changed.len() * ROW_BYTES
    }

    /// Returns the rows of all groups, by id.
    fn rows(&self) -> impl Iterator<Item = &GroupRow> {
        self.entries.values().map(|entry| &entry.row)
    }

    fn has_changed_since(&self, id: GroupId, since: Stamp) -> bool {
        self.entries.get(&id).is_some_and(|entry| entry.row.changed > since)
    }

    /// Returns whether a group has a pending task.
    pub(in crate::ledger) fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Returns the answer to a repeated submit of the group with this id, if there is one.
    pub(in crate::ledger) fn find_submitted(&self, id: JobId) -> Option<Outcome> {
        let row = &self.entries.get(&GroupId::of(id)).filter(|entry| entry.row.id.as_job() == id)?.row;
        Some(Outcome::Grouped { id: row.id, count: row.count, deduplicated: true })
    }

    /// Returns the row of a group.
    pub(in crate::ledger) fn row(&self, id: GroupId) -> Option<&GroupRow> {
        self.entries.get(&id).map(|entry| &entry.row)
    }

    /// Returns the state of the group with this id, if there is one. Until it has ended, it counts as running.
    fn state(&self, id: JobId) -> Option<StateName> {
        state_of_group(&self.entries, id)
    }

    /// Returns the group of which this job is a member.
    pub(in crate::ledger) fn group_of(&self, id: JobId) -> Option<GroupId> {
        self.entry_of(id).map(|entry| entry.row.id)
    }

    pub(in crate::ledger) fn unfinished_members(&self, id: GroupId) -> Vec<JobId> {
        self.entries.get(&id).into_iter().flat_map(|entry| entry.unfinished.iter().copied()).collect()
    }

    /// Returns whether the current entry will submit the `on_complete` job of this job or group.
    pub(in crate::ledger) fn will_complete(&self, id: JobId) -> bool {
        self.completions.iter().any(|completion| completion.of == id)
    }

    fn entry_of(&self, id: JobId) -> Option<&Entry> {
        let group = GroupId::of(id);
        let index = group.index_of(id)?;
        self.entries.get(&group).filter(|entry| index < entry.row.count)
    }

    /// Counts a job in its new state if it is a member of a group.
    pub(in crate::ledger) fn add_member(&mut self, id: JobId, state: StateName) {
        if let Some(group) = self.entry_of(id).map(|entry| entry.row.id) {
            self.update(group, |entry| entry.add_member(id, state));
        }
    }

    /// Stops counting a job in its old state if it is a member of a group.
    pub(in crate::ledger) fn remove_member(&mut self, id: JobId, state: StateName) {
        if let Some(group) = self.entry_of(id).map(|entry| entry.row.id) {
            self.update(group, |entry| entry.remove_member(id, state));
        }
    }

    /// Changes an entry, and updates whether the group has a pending task.
    fn update(&mut self, id: GroupId, change: impl FnOnce(&mut Entry)) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        change(entry);
        if entry.next_task().is_some() {
            self.due.insert(id);
        } else {
            self.due.remove(&id);
        }
    }

    /// Changes the row of a group. `stamp` marks the row as changed.
    fn change(&mut self, id: GroupId, stamp: Stamp, change: impl FnOnce(&mut GroupRow)) {
        self.changed.insert(id);
        self.update(id, |entry| {
            change(&mut entry.row);
            entry.row.changed = stamp;
        });
    }

    /// Marks the group of a step as [`CONTESTED`].
    pub(in crate::ledger) fn contest(&mut self, id: GroupId, stamp: Stamp) {
        self.change(id, stamp, |row| row.body_hash = CONTESTED);
    }

    /// Corrects the times of groups after the clock was ahead.
    pub(in crate::ledger) fn correct_times(&mut self, error: ClockError, stamp: Stamp) {
        let wrong = self.rows().filter(|row| latest_time(row) >= error.since).map(|row| row.id);
        for id in wrong.collect::<Vec<_>>() {
            self.change(id, stamp, |row| error.correct_group(row));
        }
    }

    fn insert(&mut self, entry: Entry) {
        let id = entry.row.id;
        self.changed.insert(id);
        self.entries.insert(id, entry);
        self.update(id, |_| {});
    }

    /// Marks the group of a merged job as incomplete. Its tasks wait until all rows of the merge are there.
    pub(in crate::ledger) fn mark_healing(&mut self, id: JobId, stamp: Stamp) {
        if let Some(group) = self.entry_of(id).filter(|entry| !entry.row.healing).map(|entry| entry.row.id) {
            self.change(group, stamp, |row| row.healing = true);
        }
    }

    /// Returns the group for which the rules of 0.6.0 keep a member: it has not ended, or its idempotency key is still valid.
    pub(in crate::ledger) fn retaining_group(&self, id: JobId, now: UnixMs) -> Option<GroupId> {
        let row = &self.entry_of(id)?.row;
        let has_key = row.keyed && row.created_at.plus(KEY_KEPT_MS) > now;
        (row.ended.is_none() || has_key).then_some(row.id)
    }

    /// Returns the group of a member if that has not ended.
    pub(in crate::ledger) fn open_group(&self, id: JobId) -> Option<GroupId> {
        let row = &self.entry_of(id)?.row;
        row.ended.is_none().then_some(row.id)
    }

    /// Returns the time from which the retention of an ended job counts. For members, this is the end of the group.
    pub(in crate::ledger) fn retention_start(&self, job: &Job) -> Option<UnixMs> {
        let group = self.entry_of(job.id).and_then(|entry| entry.row.ended);
        group.map(|(at, _)| at).or(job.finished_at)
    }

    /// Schedules the `on_complete` job of an ended job. Only the first end of a job counts.
    pub(in crate::ledger) fn job_ended(&mut self, job: &Job) {
        let options = job.spec.options();
        let is_member = matches!(options.origin, Some(Origin::Member { .. }));
        // A failure can follow an earlier cancellation. The follow-up's id still allows only one submission.
        let may_be_due = |spec: &JobSpec| job.rerun == 0 || spec.fields.only_on_failure().is_some();
        if let Some(spec) = options.on_complete.as_ref().filter(|spec| may_be_due(spec) && !is_member) {
            self.completions.push(Completion { of: job.id, state: job.state.name(), spec: spec.clone() });
        }
    }

    /// Removes groups that ended long ago without any members.
    pub(in crate::ledger) fn remove_empty(&mut self, now: UnixMs) {
        let is_over = |at: UnixMs| now.since(at) > EMPTY_GROUP_KEPT_MS;
        let over = self.entries.values().filter(|entry| {
            entry.existing() == 0 && entry.row.made == 0 && entry.row.ended.is_some_and(|(at, _)| is_over(at))
        });
        for id in over.map(|entry| entry.row.id).collect::<Vec<_>>() {
            self.change(id, (Default::default(), Default::default()), |row| row.made = row.count);
        }
    }
}

fn latest_time(row: &GroupRow) -> UnixMs {
    let halted = row.halt.as_ref().map(|halt| halt.wish.at);
    [halted, row.ended.map(|(at, _)| at)].into_iter().flatten().fold(row.created_at, UnixMs::max)
}

fn row_key(id: GroupId) -> Vec<u8> {
    tables::key(tables::GROUP, &id.as_job().0.to_be_bytes())
}

fn spec_key(id: GroupId) -> Vec<u8> {
    tables::key(tables::GROUP_SPEC, &id.as_job().0.to_be_bytes())
}

fn inputs_key(id: GroupId, first: u32) -> Vec<u8> {
    tables::key(tables::GROUP_INPUTS, &[id.as_job().0.to_be_bytes().as_slice(), &first.to_be_bytes()].concat())
}

const _: () = assert!(MEMBERS_MAX < 1 << 20, "the ids of a group's members must not overlap with the next group");

/// Borrows only the entries, so that the dependencies can change meanwhile.
fn state_of_group(entries: &BTreeMap<GroupId, Entry>, id: JobId) -> Option<StateName> {
    let group = Some(GroupId::of(id)).filter(|group| group.as_job() == id)?;
    Some(entries.get(&group)?.row.ended.map_or(StateName::Running, |(_, state)| state))
}
